//! Which build of metlog a stage tests.
use crate::arguments::Arguments;
use crate::command::run;
use crate::paths::target;
use crate::stages::{Stage, Tier};
use crate::workspace::{cargo, checks_binaries, content_hashes};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Build {
    /// The stage tests the source, and needs no binary.
    Source,
    /// The build that the Rust tests use.
    Development,
    /// As fast as a release, but rebuilt in minutes.
    Checks,
    /// The binary that `--binary` names.
    Given(PathBuf),
}

impl Build {
    pub(super) fn new(stage: &Stage, arguments: &Arguments) -> Result<Build, String> {
        if !stage.needs_binary() {
            return Ok(Build::Source);
        }
        Ok(match arguments.file("--binary")? {
            Some(binary) => Build::Given(binary),
            None if stage.tier == Tier::Full || arguments.has("--full") => Build::Checks,
            None => Build::Development,
        })
    }

    /// Where `metlog` is once it is compiled.
    pub(super) fn binary(&self) -> PathBuf {
        match self {
            Build::Source => PathBuf::new(),
            Build::Development => target().join("debug/metlog"),
            Build::Checks => target().join("checks/metlog"),
            Build::Given(binary) => binary.clone(),
        }
    }

    /// Compiles `metlog` and `metlog-agent`, and returns the path of the first.
    pub(super) fn compile(&self) -> Result<PathBuf, String> {
        match self {
            Build::Source | Build::Given(_) => (),
            Build::Development => run(&mut cargo(&["build", "--locked"]))?,
            Build::Checks => return checks_binaries(),
        }
        Ok(self.binary())
    }

    /// Identifies the build of a given source. A binary from `--binary` may be of any source, so its content counts.
    pub(super) fn name(&self) -> Result<String, String> {
        Ok(match self {
            Build::Source => "source".to_owned(),
            Build::Development => "dev".to_owned(),
            Build::Checks => "checks".to_owned(),
            Build::Given(binary) => {
                let mut programs = vec![binary.clone(), binary.with_file_name("metlog-agent")];
                programs.retain(|program| program.exists());
                content_hashes(&programs)?.iter().map(|hash| format!("{hash:.12}")).collect()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::STAGES;

    fn stages_on(build: &Build, words: &[&str]) -> Vec<&'static str> {
        let arguments = Arguments::parse(words.iter().map(|word| (*word).to_owned()), &["--full"]).unwrap();
        STAGES.iter().filter(|it| Build::new(it, &arguments).unwrap() == *build).map(|it| it.name).collect()
    }

    #[test]
    fn only_the_full_tier_waits_for_an_optimised_build() {
        assert!(stages_on(&Build::Checks, &[]).contains(&"deploy"));
        assert_eq!(stages_on(&Build::Development, &["--full"]), [""; 0]);
        assert!(stages_on(&Build::Checks, &["--full"]).contains(&"page"));
        assert!(stages_on(&Build::Development, &[]).contains(&"page"));
    }
}

//! The stored results of stages: a file for each stage and fingerprint, with a line such as `passed 312`.
//! A fingerprint is the hash of the whole tree, followed by the name of the build.
use crate::TaskResult;
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed,
    /// The stage could check nothing on this machine, which is neither a failure nor a proof.
    Skipped,
}

impl Verdict {
    const ALL: [Verdict; 3] = [Verdict::Passed, Verdict::Failed, Verdict::Skipped];

    pub(super) fn word(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Failed => "failed",
            Verdict::Skipped => "skipped",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub verdict: Verdict,
    pub seconds: u64,
}

pub(super) struct Records {
    pub directory: PathBuf,
}

impl Records {
    /// The last result with these inputs. A damaged file counts as none, so that the stage runs again.
    pub(super) fn get(&self, stage: &str, fingerprint: &str) -> Option<Record> {
        let line = std::fs::read_to_string(self.directory.join(stage).join(fingerprint)).ok()?;
        let (word, seconds) = line.strip_suffix('\n')?.split_once(' ')?;
        let verdict = Verdict::ALL.into_iter().find(|verdict| verdict.word() == word)?;
        Some(Record { verdict, seconds: seconds.parse().ok()? })
    }

    pub(super) fn put(&self, stage: &str, fingerprint: &str, record: Record) -> TaskResult {
        let directory = self.directory.join(stage);
        let line = format!("{} {}\n", record.verdict.word(), record.seconds);
        std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::write(directory.join(fingerprint), line))
            .map_err(|error| format!("{}: {error}", directory.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_whole_result_with_the_same_inputs_counts() {
        let records = Records { directory: std::env::temp_dir().join(format!("xtask-records-{}", std::process::id())) };
        for verdict in Verdict::ALL {
            let record = Record { verdict, seconds: 312 };
            records.put("page", "a", record).unwrap();
            assert_eq!(records.get("page", "a"), Some(record));
        }
        assert_eq!(records.get("page", "b"), None);
        assert_eq!(records.get("rust", "a"), None);
        std::fs::write(records.directory.join("page/a"), "passed 3").unwrap();
        assert_eq!(records.get("page", "a"), None);
        std::fs::remove_dir_all(records.directory).unwrap();
    }
}

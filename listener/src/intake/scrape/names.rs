//! Which metrics of a page are kept, by their names.
//!
//! A pattern is a glob. Other collectors take a regular expression, such as `node_.*`, which as a glob would match
//! nothing. So a pattern that looks like a regular expression matches both as a regular expression and as a glob. The
//! glob is still needed, since `http.server.*` may be meant as a glob.
use crate::config::ScrapeJob;
use metlog_logs::files::Pattern;
use regex::Regex;

/// The `keep` and `drop` patterns of a job.
#[derive(Debug)]
pub(super) struct Names {
    keep: Vec<Name>,
    drop: Vec<Name>,
}

#[derive(Debug)]
struct Name {
    glob: Pattern,
    regex: Option<Regex>,
}

/// Compiles a pattern of [`ScrapeJob::keep`] or [`ScrapeJob::drop`] as a regular expression that matches whole names;
/// `None` if the pattern does not look like a regular expression.
///
/// # Errors
/// If the pattern looks like a regular expression, but is invalid.
pub fn as_regex(pattern: &str) -> Result<Option<Regex>, regex::Error> {
    let has_operator = pattern.contains(['|', '(', ')', '^', '$', '\\', '+', '{']);
    // A glob may begin with a star, as in `*.http.*`, which no regular expression does.
    let has_dot = (pattern.contains(".*") || pattern.contains(".?")) && !pattern.starts_with(['*', '?']);
    if !has_operator && !has_dot {
        return Ok(None);
    }
    let mut regex = String::new();
    for character in pattern.chars() {
        // In `go_*|process_*`, a star means any text. After `.`, `[a-z]` or `\w`, a star repeats that character class.
        let follows_class = regex.ends_with(['.', ']', '\\']) || regex.chars().nth_back(1) == Some('\\');
        if character == '*' && !follows_class {
            regex.push('.');
        }
        regex.push(character);
    }
    Regex::new(&format!("^(?:{regex})$")).map(Some)
}

impl Names {
    pub(super) fn new(job: &ScrapeJob) -> Names {
        let name = |glob: &Pattern| Name { glob: glob.clone(), regex: as_regex(glob.as_str()).ok().flatten() };
        Names { keep: job.keep.iter().map(name).collect(), drop: job.drop.iter().map(name).collect() }
    }

    pub(super) fn keeps(&self, name: &str) -> bool {
        let matches = |pattern: &Name| {
            pattern.glob.matches(name) || pattern.regex.as_ref().is_some_and(|regex| regex.is_match(name))
        };
        (self.keep.is_empty() || self.keep.iter().any(matches)) && !self.drop.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_glob_or_a_regular_expression() {
        let all = ["node_load1", "my_node_a", "go_threads", "http.server.time"];
        for (pattern, expected) in [
            ("node_*", "node_load1"),
            ("node_.*", "node_load1"),
            ("node_load\\d|go_.+", "node_load1 go_threads"),
            ("^(node|go)_[a-z]+$", "go_threads"),
            ("go_*|*_load1", "node_load1 go_threads"),
            ("(node|go)_*", "node_load1 go_threads"),
            ("go_\\w*", "go_threads"),
            ("*.server.*", "http.server.time"),
            ("node", ""),
        ] {
            let patterns = vec![Pattern::new(pattern).unwrap()];
            let keeping = Names::new(&ScrapeJob { keep: patterns.clone(), ..ScrapeJob::default() });
            let dropping = Names::new(&ScrapeJob { drop: patterns, ..ScrapeJob::default() });
            assert_eq!(Vec::from_iter(all.into_iter().filter(|name| keeping.keeps(name))).join(" "), expected);
            assert!(all.iter().all(|name| keeping.keeps(name) != dropping.keeps(name)));
        }
    }
}

//! Habits that the code still has, but must not gain more of. Each has a limit, which a change may only lower.
use super::{Source, cycles, is_test, without_tests};
use std::collections::BTreeMap;
use std::path::Path;

/// rustfmt's width. It cannot wrap comments, strings or the contents of macros.
const LINE_CHARACTERS_MAX: usize = 120;

struct Habit {
    what: &'static str,
    advice: &'static str,
    limit: usize,
    /// The file of each occurrence.
    find: fn(&[Source]) -> Vec<&Path>,
}

const HABITS: [Habit; 4] = [
    Habit {
        what: "results whose error is a String",
        advice: "give the error a type",
        limit: 68,
        find: |sources| lines(sources, has_string_error),
    },
    Habit {
        what: "uses of #[doc(hidden)]",
        advice: "make the item private, or document it",
        limit: 101,
        find: |sources| lines(sources, |line| line.trim() == "#[doc(hidden)]"),
    },
    Habit {
        what: "lines of more than 120 characters",
        advice: "wrap the line",
        limit: 566,
        find: |sources| lines(sources, |line| line.chars().count() > LINE_CHARACTERS_MAX),
    },
    Habit {
        what: "import cycles between the files of a directory",
        advice: "move what both files need into a third",
        limit: 49,
        find: cycles::between_files,
    },
];

pub fn check(sources: &[Source], breaches: &mut Vec<String>) {
    breaches.extend(HABITS.iter().filter_map(|habit| breach(habit, sources)));
}

fn breach(habit: &Habit, sources: &[Source]) -> Option<String> {
    let Habit { what, advice, limit, find } = habit;
    let found = find(sources);
    let count = found.len();
    if count < *limit {
        // Otherwise the next change could use up what this one has gained.
        return Some(format!("only {count} {what}: lower their limit in {}", file!()));
    }
    let mut by_directory = BTreeMap::new();
    for directory in found.iter().filter_map(|file| file.iter().next()) {
        *by_directory.entry(directory).or_insert(0) += 1;
    }
    (count > *limit).then(|| format!("{count} {what}, at most {limit}: {advice}. By directory: {by_directory:?}"))
}

/// Leaves out tests, and this program, whose errors are only ever printed.
fn lines(sources: &[Source], is_match: fn(&str) -> bool) -> Vec<&Path> {
    let mut found = Vec::new();
    for (file, text) in sources.iter().filter(|(file, _)| !is_test(file) && !file.starts_with("xtask")) {
        found.extend(without_tests(text).lines().filter(|line| is_match(line)).map(|_| file.as_path()));
    }
    found
}

/// Whether the last parameter of a `Result<…>` is `String`, which `Result<Map<String, String>, Error>`'s is not.
fn has_string_error(line: &str) -> bool {
    line.split("Result<").skip(1).any(|parameters| {
        let mut depth = 1;
        let end = parameters.find(|character| {
            depth += i32::from(character == '<') - i32::from(character == '>');
            depth == 0
        });
        end.is_some_and(|end| parameters[..end].ends_with(", String"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_error_type_counts() {
        assert!(has_string_error("fn f() -> Result<Vec<(u8, String)>, String> {"));
        assert!(!has_string_error("fn f() -> Result<BTreeMap<String, String>, Error> {"));
        assert!(!has_string_error("fn f() -> io::Result<String> {"));
    }

    #[test]
    fn more_than_the_limit_is_a_breach_and_so_is_a_limit_that_could_be_lower() {
        let code = "#[doc(hidden)]\npub mod a;\n";
        let sources = ["x/src/lib.rs", "x/src/tests.rs"].map(|file| (file.into(), code.to_owned()));
        let with_limit = |limit: usize| breach(&Habit { limit, ..HABITS[1] }, &sources);
        assert!(with_limit(0).unwrap().starts_with("1 uses of #[doc(hidden)], at most 0"));
        assert_eq!(with_limit(1), None);
        assert!(with_limit(2).unwrap().contains("lower their limit"));
    }
}

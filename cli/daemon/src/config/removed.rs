//! The keys that an earlier release read, and what the error about each of them says.
use metlog_document::Problem;

/// Each key's path without array indices, and what holds now.
const REMOVED: [(&str, &str); 3] = [
    ("fleet.send_token", "the token is never sent"),
    ("privacy.hosts_have_rules", "a gateway never hashes a value that its host has hashed"),
    ("rules[].sees_syslog_text", "a rule always sees the whole row"),
];

/// If the problem concerns a removed key, says so instead of calling the key unknown.
pub(super) fn explain(problem: &mut Problem) {
    let path = problem.key.replace(|character: char| character.is_ascii_digit(), "");
    if let Some((_, now)) = REMOVED.iter().find(|(removed, _)| *removed == path) {
        problem.message = format!("is no longer a setting, because {now}: remove this line");
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::problems;

    #[test]
    fn a_removed_key_gets_an_error_that_says_to_remove_its_line() {
        let rule = "[[rules]]\nwhere = 'a'\ndrop = true\n";
        for value in ["true", "false"] {
            for (text, key) in [
                (format!("[fleet]\nsend_token = {value}\n"), "fleet.send_token"),
                (format!("[privacy]\nhosts_have_rules = {value}\n"), "privacy.hosts_have_rules"),
                (format!("{rule}{rule}sees_syslog_text = {value}\n"), "rules[1].sees_syslog_text"),
            ] {
                let problems = problems(&text);
                assert_eq!(problems.lines().count(), 1, "{problems}");
                assert!(problems.contains(&format!("{key}: is no longer a setting")), "{problems}");
                assert!(problems.ends_with("remove this line"), "{problems}");
            }
        }
    }

    #[test]
    fn the_same_name_in_another_section_is_unknown() {
        assert!(problems("[listener]\nsend_token = true\n").contains("unknown key"));
    }
}

//! The rule that each value has its own `let`: a tuple on the left unpacks a tuple that exists.
use std::path::Path;

/// Reports each `let (a, b) = (x, y);` in formatted code. With `else`, the tuple is a joint match, which is allowed.
pub fn check(file: &Path, text: &str, breaches: &mut Vec<String>) {
    for (at, _) in text.match_indices("let (") {
        let before = text[..at].rsplit('\n').next().unwrap_or_default();
        if matches!(before.trim(), "" | "@") && binds_a_literal_tuple(&text[at + "let ".len()..]) {
            let line = text[..at].matches('\n').count() + 1;
            breaches.push(format!("{}:{line}: give each value its own `let`", file.display()));
        }
    }
}

fn binds_a_literal_tuple(statement: &str) -> bool {
    let Some((_, value)) = statement.split_once('=') else { return false };
    let value = value.trim_start();
    if !value.starts_with('(') {
        return value.starts_with("Default::default();");
    }
    let mut depth = 0;
    let mut has_comma = false;
    let mut is_in_string = false;
    let mut characters = value.char_indices();
    while let Some((at, character)) = characters.next() {
        let is_character_literal = value[..at].ends_with('\'') && value[at..].chars().nth(1) == Some('\'');
        match character {
            '\\' => _ = characters.next(),
            _ if is_character_literal && !is_in_string => (),
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => (),
            '(' | '[' | '{' => depth += 1,
            ')' if depth == 1 => return has_comma && value[at..].starts_with(");"),
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 1 => has_comma = true,
            _ => (),
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_reported(statement: &str) -> bool {
        let mut breaches = Vec::new();
        check(Path::new("a.rs"), statement, &mut breaches);
        !breaches.is_empty()
    }

    #[test]
    fn reports_tuples_that_only_save_lines() {
        assert!(is_reported("    let (a, b) = (f(1, 2), \")\");"));
        assert!(is_reported("    let (a, b): (u8, char) =\n        (1, ')');"));
        assert!(is_reported("    let (a, b) = Default::default();"));
    }

    #[test]
    fn allows_unpacking_and_joint_matches() {
        assert!(!is_reported("    let (a, b) = text.split_at(1);"));
        assert!(!is_reported("    let (a, b) = (self.make)(1, 2);"));
        assert!(!is_reported("    let (Some(a), Some(b)) = (x, y) else { return };"));
        assert!(!is_reported("    if let (0, 0) = (x, y) {}"));
    }
}

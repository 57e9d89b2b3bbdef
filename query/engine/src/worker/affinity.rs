//! Which queries a worker has run lately. Each worker has its own caches, so a repeated query should go to the same one.
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};

const REMEMBERED: usize = 64;

/// A query without its digits, so that it stays the same while its time range moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Template(u64);

impl Template {
    pub(crate) fn of(sql: &str) -> Template {
        let mut hasher = DefaultHasher::new();
        sql.split(|c: char| c.is_ascii_digit()).for_each(|part| hasher.write(part.as_bytes()));
        Template(hasher.finish())
    }
}

/// The templates of a worker's latest queries, newest first.
#[derive(Debug, Default)]
pub(crate) struct Recent(VecDeque<Template>);

impl Recent {
    pub(crate) fn contains(&self, template: Template) -> bool {
        self.0.contains(&template)
    }

    pub(crate) fn note(&mut self, template: Template) {
        self.0.retain(|known| *known != template);
        self.0.push_front(template);
        self.0.truncate(REMEMBERED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_recognised_with_other_times_until_it_is_displaced() {
        let mut recent = Recent::default();
        recent.note(Template::of("select a where t > '10:00'"));
        let later = Template::of("select a where t > '10:05'");
        assert!(recent.contains(later) && !recent.contains(Template::of("select b where t > '10:00'")));
        (0..REMEMBERED).for_each(|n| recent.note(Template::of(&"x".repeat(n))));
        assert!(!recent.contains(later));
    }
}

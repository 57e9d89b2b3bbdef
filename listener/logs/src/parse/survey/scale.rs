//! Decides what levels mean that are numbers, where a line's keys do not show its logger.
use crate::parse::plan::Choice;
use crate::parse::read::Observed;
use crate::parse::severity::Scale;

/// `None` if the messages have no such numbers, or they fit no scale.
pub fn decide(messages: &[Observed]) -> Option<Choice<Scale>> {
    let numbers = Vec::from_iter(messages.iter().filter_map(|it| it.number).filter(|it| it.is_open).map(|it| it.value));
    let count = |wanted: i32| numbers.iter().filter(|number| **number == wanted).count();
    let has = |wanted: i32| count(wanted) > 0;
    let all = |fits: fn(i32) -> bool| numbers.iter().copied().all(fits);
    // Most lines of most logs are information, and hardly any is an emergency.
    let (value, is_certain) = match () {
        () if numbers.is_empty() => return None,
        () if all(|it| matches!(it, -8 | -4 | 0 | 4 | 8 | 12)) && !all(|it| it == 4) => {
            (Scale::Slog, has(-4) || has(8))
        }
        () if all(|it| (-1..=5).contains(&it)) && (has(-1) || count(0) * 3 >= numbers.len()) => (Scale::Zap, has(-1)),
        () if all(|it| (0..=7).contains(&it)) => (Scale::Syslog, has(6) || has(7)),
        () if all(|it| (1..=24).contains(&it)) && (has(9) || has(13) || has(17)) => (Scale::OpenTelemetry, has(9)),
        () if all(|it| (0..=50).contains(&it)) && count(20) > 0 && count(20) >= count(30) => (Scale::Python, false),
        () if all(|it| (10..100).contains(&it)) => (Scale::Pino, has(60)),
        () if all(|it| (100..=600).contains(&it) && it % 50 == 0) => (Scale::Monolog, has(250) || has(550)),
        () => return None,
    };
    Some(Choice { value, is_guess: !is_certain })
}

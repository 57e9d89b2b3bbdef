//! Infers the scale of numeric levels from the numbers in a sample, for lines whose keys do not reveal the logging
//! library. For example, the levels -4, 0 and 8 are those of Go's slog.
use crate::parse::plan::Choice;
use crate::parse::read::Observed;
use crate::parse::severity::Scale;

/// Chooses the scale. The `earlier` choice is kept unless it cannot read these messages' levels, or the levels prove
/// another scale.
pub(super) fn decide(earlier: Option<Choice<Scale>>, messages: &[Observed]) -> Option<Choice<Scale>> {
    let undecided = messages.iter().filter_map(|message| message.number).filter(|number| number.scale_is_undecided);
    let numbers = Vec::from_iter(undecided.map(|number| number.value));
    let Some(found) = infer(&numbers) else { return earlier };
    let fits = |earlier: &Choice<Scale>| numbers.iter().all(|number| earlier.value.read(*number).is_some());
    let keeps_earlier = found.is_guess && earlier.as_ref().is_some_and(fits);
    if keeps_earlier { earlier } else { Some(found) }
}

/// The likeliest scale of these numbers. Returns `None` if there are none, or no scale fits.
fn infer(numbers: &[i32]) -> Option<Choice<Scale>> {
    let count = |wanted: i32| numbers.iter().filter(|number| **number == wanted).count();
    let has = |wanted: i32| count(wanted) > 0;
    let all = |fits: fn(i32) -> bool| numbers.iter().copied().all(fits);
    if numbers.is_empty() {
        return None;
    }
    // The first scale that fits is taken, and is certain if some number is typical of that scale alone. The guesses
    // assume that most lines of a log are informational, and that emergencies are very rare.
    //
    //   scale           debug  info  warning  error
    //   slog              -4     0      4       8
    //   zap               -1     0      1       2
    //   syslog             7     6      4       3
    //   OpenTelemetry      5     9     13      17
    //   Python            10    20     30      40
    //   pino              20    30     40      50
    //   Monolog          100   200    300     400
    let (value, is_certain) = if all(|n| matches!(n, -8 | -4 | 0 | 4 | 8 | 12)) && !all(|n| n == 4) {
        (Scale::Slog, has(-4) || has(8))
    } else if all(|n| (-1..=5).contains(&n)) && (has(-1) || count(0) * 3 >= numbers.len()) {
        (Scale::Zap, has(-1))
    } else if all(|n| (0..=7).contains(&n)) {
        (Scale::Syslog, has(6) || has(7))
    } else if all(|n| (1..=24).contains(&n)) && (has(9) || has(13) || has(17)) {
        (Scale::OpenTelemetry, has(9))
    } else if all(|n| (0..=50).contains(&n)) && has(20) && count(20) >= count(30) {
        (Scale::Python, false)
    } else if all(|n| (10..100).contains(&n)) {
        (Scale::Pino, has(60))
    } else if all(|n| (100..=600).contains(&n) && n % 50 == 0) {
        (Scale::Monolog, has(250) || has(550))
    } else {
        return None;
    };
    Some(Choice { value, is_guess: !is_certain })
}

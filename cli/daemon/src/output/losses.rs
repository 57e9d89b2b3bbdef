//! Puts recent losses into words, for `metlog status`.
use super::plural::{counted, grouped};
use metlog_model::losses::{Finding, Kind, Loss};

/// The kinds of loss that fail the command, by where they happen.
const PLACES: [(&str, &[Kind]); 3] = [
    ("in transit", &[Kind::Lost, Kind::DroppedByClients, Kind::DroppedByKernel]),
    ("in requests", &[Kind::TooLarge, Kind::Refused]),
    ("in the listener", &[Kind::UnknownPod, Kind::Dropped, Kind::NoRoom, Kind::Missing, Kind::SetAside]),
];

/// Says where how much was lost, such as `in transit: 3 lost`. Returns `None` if no loss fails the command.
pub fn places(lost: &[Loss]) -> Option<String> {
    let sum = |kind: &Kind| {
        let sum = lost.iter().copied().filter(|loss| loss.kind == *kind).reduce(Loss::plus)?;
        Some(format!("{} {}", grouped(sum.count), kind.name()))
    };
    let mut places = Vec::new();
    for (place, kinds) in PLACES {
        let counts = Vec::from_iter(kinds.iter().filter_map(sum));
        if !counts.is_empty() {
            places.push(format!("{place}: {}", counts.join(", ")));
        }
    }
    (!places.is_empty()).then(|| places.join("; and "))
}

/// The sign before a loss's line: that of a problem, a doubt or a warning.
pub fn sign(loss: &Loss) -> char {
    match loss.kind.finding() {
        Finding::Loss => '!',
        Finding::Doubt => '?',
        Finding::Stranger => '-',
    }
}

/// Says what was lost, and when.
pub fn describe(loss: &Loss) -> String {
    let (unit, what) = loss.kind.words();
    format!("{} {what} ({})", counted(loss.count, unit), loss.when())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_certain_loss_fails_the_status() {
        for kind in Kind::ALL {
            let fails = places(&[Loss { kind, count: 1, last_at: None }]).is_some();
            assert_eq!(fails, kind.finding() == Finding::Loss, "{kind:?}");
        }
    }
}

//! Says which of a ledger's counts are losses, and which losses are *recent*: less than a day old. The totals never
//! fall back to zero, so only recent losses fail `metlog status` and mark the overview.
use crate::fleet::{FleetStatus, State};
use crate::status::Ledger;
use crate::time::{DAY, rfc3339};

pub use crate::status::Run;

/// The reasons for rejecting a valid value that finds no room. They stay among the rejections, where programs look for
/// them.
const NO_ROOM: [&str; 3] = ["too_many_series", "too_many_tags", "window_full"];
/// The reason for skipping the log of a pod that Kubernetes does not know.
pub const UNKNOWN_POD: &str = "unknown_pod";
/// The reasons for refusing a request that shows by its token or its content type that a real sender has made it.
const OF_SENDERS: [&str; 3] = ["expired_token", "wrong_logger", "misdirected"];
/// The reasons for refusing a request that anybody who reaches the port can make.
const OF_STRANGERS: [&str; 5] = ["wrong_path", "wrong_content", "no_token", "wrong_token", "wrong_origin"];

/// What a count of some [`Kind`] proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// Data was lost.
    Loss,
    /// The listener cannot know whether data was lost, so it must claim neither.
    Doubt,
    /// Nothing of the listener's own senders was lost, unless one of them is misconfigured.
    Stranger,
}

/// A way in which data fails, or may fail, to reach the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// [`Ledger::lost`].
    Lost,
    /// [`Ledger::dropped_by_clients`].
    DroppedByClients,
    /// [`Ledger::dropped_by_kernel`].
    DroppedByKernel,
    /// [`Ledger::dropped`].
    Dropped,
    /// Valid values that were rejected at a limit, such as that of series.
    NoRoom,
    /// Messages in logs that were skipped, because their pod's annotations cannot be found.
    UnknownPod,
    /// [`Ledger::missing`].
    Missing,
    /// The rest of [`Ledger::set_aside`], which `metlog recover` may still store.
    SetAside,
    /// Requests and messages that were rejected for their size, so that sending them again cannot help.
    TooLarge,
    /// Senders' requests that were unreadable, misdirected or not allowed, so that sending them again cannot help.
    Refused,
    /// Requests without a valid token, for a path that does not exist, or with content such as a form.
    Strangers,
    /// [`Ledger::unknown`].
    Unknown,
    /// Restarts that closed a socket to which datagrams without sequence numbers were being sent. Only their [`Run`]
    /// counts them.
    Restarts,
}

impl Kind {
    /// All kinds, in the order of the data's way.
    pub const ALL: [Kind; 13] = [
        Kind::Lost,
        Kind::DroppedByClients,
        Kind::DroppedByKernel,
        Kind::TooLarge,
        Kind::Refused,
        Kind::UnknownPod,
        Kind::Dropped,
        Kind::NoRoom,
        Kind::Missing,
        Kind::SetAside,
        Kind::Unknown,
        Kind::Restarts,
        Kind::Strangers,
    ];

    /// What a count of this kind proves.
    pub const fn finding(self) -> Finding {
        match self {
            Kind::Unknown | Kind::Restarts => Finding::Doubt,
            Kind::Strangers => Finding::Stranger,
            _ => Finding::Loss,
        }
    }

    /// The kind's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Lost => "lost",
            Kind::DroppedByClients => "dropped_by_clients",
            Kind::DroppedByKernel => "dropped_by_kernel",
            Kind::Dropped => "dropped",
            Kind::NoRoom => "no_room",
            Kind::UnknownPod => UNKNOWN_POD,
            Kind::Missing => "missing",
            Kind::SetAside => "set_aside",
            Kind::TooLarge => "too_large",
            Kind::Refused => "refused",
            Kind::Strangers => "strangers",
            Kind::Unknown => "unknown",
            Kind::Restarts => "restarts",
        }
    }

    /// The kind of loss that a reason for rejection stands for; `None` if a single message was invalid.
    pub(crate) fn from_reason(reason: &str) -> Option<Kind> {
        if NO_ROOM.contains(&reason) {
            return Some(Kind::NoRoom);
        }
        if reason == UNKNOWN_POD {
            return Some(Kind::UnknownPod);
        }
        if reason.contains("too_long") || reason.contains("too_large") {
            return Some(Kind::TooLarge);
        }
        if OF_STRANGERS.contains(&reason) {
            return Some(Kind::Strangers);
        }
        // Each protocol has its own reason for an unreadable request. That of the privacy rules is about one message.
        let is_unreadable = reason.ends_with("_unreadable") && reason != "privacy_unreadable";
        (is_unreadable || OF_SENDERS.contains(&reason)).then_some(Kind::Refused)
    }

    /// A ledger's whole count of this kind.
    pub fn total(self, ledger: &Ledger) -> u64 {
        match self {
            Kind::Lost => ledger.lost,
            Kind::DroppedByClients => ledger.dropped_by_clients,
            Kind::DroppedByKernel => ledger.dropped_by_kernel,
            Kind::Dropped => ledger.dropped,
            Kind::Missing => ledger.missing,
            Kind::SetAside => ledger.set_aside.saturating_sub(ledger.missing),
            Kind::Unknown => ledger.unknown,
            Kind::Restarts => 0,
            Kind::NoRoom | Kind::UnknownPod | Kind::TooLarge | Kind::Refused | Kind::Strangers => {
                let of_kind =
                    ledger.rejected_by_reason.iter().filter(|(reason, _)| Kind::from_reason(reason) == Some(self));
                of_kind.fold(0, |sum, (_, count)| sum.saturating_add(*count))
            }
        }
    }

    /// True if a ledger shows such a loss, of any age.
    pub fn has_happened(self, ledger: &Ledger) -> bool {
        // Only their run tells of restarts.
        self.total(ledger) > 0 || ledger.recent_losses.contains_key(self.name())
    }

    /// What is counted, in the singular, and what happened to it.
    pub const fn words(self) -> (&'static str, &'static str) {
        match self {
            Kind::Lost => ("datagram", "never arrived, according to sequence numbers"),
            Kind::DroppedByClients => ("message", "dropped by clients before sending"),
            Kind::DroppedByKernel => ("datagram", "overflowed a receive buffer"),
            Kind::Dropped => ("message", "dropped for lack of journal space or memory"),
            Kind::NoRoom => ("valid value", "found no room among the metrics' series"),
            Kind::UnknownPod => ("message", "skipped in the logs of pods that the API of Kubernetes does not know"),
            Kind::Missing => ("message", "went missing, because journal files are gone"),
            Kind::SetAside => ("message", "set aside for inspection; run `metlog recover` to retry"),
            Kind::TooLarge => ("request", "refused as too large, which senders do not repeat; send less at a time"),
            Kind::Refused => {
                ("request", "refused as unreadable, misdirected or not allowed, which senders do not repeat")
            }
            Kind::Strangers => ("request", "refused for a wrong path, content, token or origin, as a stranger's"),
            Kind::Unknown => (
                "datagram",
                "sent before this listener first heard their senders: unknown whether lost, or received by another",
            ),
            Kind::Restarts => (
                "restart",
                "under traffic without sequence numbers, such as statsd's: unknown how much was sent meanwhile",
            ),
        }
    }
}

/// A recent loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// How the data was lost.
    pub kind: Kind,
    /// How much was lost.
    pub count: u64,
    /// As in [`Run`]; `None` if the listener's release keeps no such time, so that the loss may be of any age.
    pub last_at: Option<i64>,
}

impl Loss {
    /// Adds another listener's loss of the same kind.
    #[must_use]
    pub fn plus(self, other: Loss) -> Loss {
        let last_at = self.last_at.zip(other.last_at).map(|(a, b)| a.max(b));
        Loss { kind: self.kind, count: self.count.saturating_add(other.count), last_at }
    }

    /// Says when the loss happened, as a clause that follows its description.
    pub fn when(&self) -> String {
        match self.last_at {
            // The first 19 characters are the time to the second.
            Some(at) => format!("last at {:.19}Z", rfc3339(at)),
            None => "at an unknown time: a listener of an earlier release does not say when".to_owned(),
        }
    }
}

/// True if a loss at `at` is still recent at `now`. Both are in µs since 1970 UTC.
pub fn is_recent(at: i64, now: i64) -> bool {
    now.saturating_sub(at) < DAY
}

/// The losses that were recent when a listener reported this ledger, by the listener's own clock.
pub fn recent(ledger: &Ledger) -> Vec<Loss> {
    let loss = |kind: Kind| match ledger.recent_losses.get(kind.name()) {
        // An earlier release has strangers' requests in this run too.
        Some(run) if kind == Kind::Refused => {
            Loss { kind, count: run.count.min(kind.total(ledger)), last_at: Some(run.last_at) }
        }
        Some(run) => Loss { kind, count: run.count, last_at: Some(run.last_at) },
        None => Loss { kind, count: kind.total(ledger), last_at: None },
    };
    Kind::ALL.into_iter().map(loss).filter(|loss| loss.count > 0).collect()
}

/// Says why clients have dropped messages, such as `3 too large, 1 invalid`; `None` if none has.
pub fn causes_of_drops(ledger: &Ledger) -> Option<String> {
    let describe = |(cause, count): (&String, &u64)| match cause.as_str() {
        "queue_full" => format!("{count} for a full queue"),
        "too_large" => format!("{count} too large for a datagram"),
        "invalid" => format!("{count} invalid"),
        "refused" => format!("{count} refused by statsd's socket"),
        _ => format!("{count} for a cause that was not reported"),
    };
    let causes = Vec::from_iter(ledger.dropped_by_clients_by_reason.iter().map(describe));
    (!causes.is_empty()).then(|| causes.join(", "))
}

/// The recent losses of a fleet, each with its listener's name. `now` is in µs since 1970 UTC.
pub fn recent_in_fleet(fleet: &FleetStatus, now: i64) -> Vec<(&str, Loss)> {
    let mut losses = Vec::new();
    for row in &fleet.listeners {
        // Only a listener that is up has just reported. The other reports age, and have no loss later than themselves.
        let lasts = |loss: &Loss| row.state == State::Up || is_recent(loss.last_at.unwrap_or(row.last_contact), now);
        losses.extend(recent(&row.report.ledger).into_iter().filter(lasts).map(|loss| (row.name.as_str(), loss)));
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::{ListenerRow, Report};
    use crate::time::HOUR;
    use serde_json::json;

    fn ledger(document: serde_json::Value) -> Ledger {
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn runs_have_their_own_field_and_are_no_rejections() {
        let runs = json!({"lost": {"count": 2, "last_at": 7}, "of_a_later_release": {"count": 0, "last_at": 1}});
        let dated = ledger(json!({"lost": 5, "rejected_by_reason": {"not_json": 1}, "recent_losses": runs}));
        assert_eq!(recent(&dated), [Loss { kind: Kind::Lost, count: 2, last_at: Some(7) }]);
        assert_eq!(json!(dated)["recent_losses"], runs);
        assert_eq!(json!(dated)["rejected_by_reason"], json!({"not_json": 1}));
        let mut sum = Ledger::default();
        sum.add(&dated);
        assert_eq!(sum, ledger(json!({"lost": 5, "rejected_by_reason": {"not_json": 1}})));
    }

    #[test]
    fn rejections_at_a_limit_are_losses() {
        let reasons = json!({"too_many_series": 1, "window_full": 2, "otlp_too_long": 4, "not_json": 8, "loki_unreadable": 32, "wrong_path": 64, "privacy_unreadable": 128, "unknown_pod": 256});
        let found = recent(&ledger(json!({"rejected_by_reason": reasons, "filtered_by_rule": {"too_long": 16}})));
        let counts = Vec::from_iter(found.iter().map(|loss| (loss.kind, loss.count)));
        assert_eq!(
            counts,
            [
                (Kind::TooLarge, 4),
                (Kind::Refused, 32),
                (Kind::UnknownPod, 256),
                (Kind::NoRoom, 3),
                (Kind::Strangers, 64)
            ]
        );
    }

    #[test]
    fn strangers_at_a_listener_of_an_earlier_release_are_no_loss() {
        let runs = json!({"refused": {"count": 5, "last_at": 7}});
        let found = recent(&ledger(json!({"rejected_by_reason": {"no_token": 5}, "recent_losses": runs})));
        assert_eq!(Vec::from_iter(found.iter().map(|loss| loss.kind)), [Kind::Strangers]);
    }

    #[test]
    fn a_fleet_forgets_a_loss_after_a_day_unless_it_may_be_newer() {
        let now = 10 * DAY;
        let dated = |count: u64, age: i64| json!({"lost": 9, "recent_losses": {"lost": {"count": count, "last_at": now - age}}});
        let undated = || json!({"lost": 9});
        for (state, silent_for, document, expected) in [
            (State::Up, 0, dated(2, HOUR), Some(2)),
            (State::Up, 0, dated(0, 2 * DAY), None),
            (State::Stopped, HOUR, dated(2, 23 * HOUR), Some(2)),
            (State::Stopped, 2 * HOUR, dated(2, 25 * HOUR), None),
            (State::Up, 0, undated(), Some(9)),
            (State::Stopped, 23 * HOUR, undated(), Some(9)),
            (State::Stopped, 25 * HOUR, undated(), None),
        ] {
            let report = Report { ledger: ledger(document.clone()), ..Report::default() };
            let row = ListenerRow { state, last_contact: now - silent_for, report, ..ListenerRow::default() };
            let fleet = FleetStatus::new(vec![row], None);
            let count = recent_in_fleet(&fleet, now).first().map(|(_, loss)| loss.count);
            assert_eq!(count, expected, "{state:?} {silent_for} {document}");
        }
    }
}

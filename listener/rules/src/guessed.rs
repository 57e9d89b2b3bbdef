//! Judges each line that was only guessed to continue a message as a message of its own. Such a line neither leaves
//! with the message, nor takes the message along:
//!
//! ```text
//! 12:00:01 INFO GET /health 200        a rule drops this line
//! charge failed                        kept
//! 12:00:02 INFO order paid             kept
//! GET /health took 3 ms                the same rule drops this line
//! ```
use super::Rules;
use super::actions::{Drops, Verdict};
use super::joined::{failure_in, forget_former_lines, is_or_has_failure, severity_of_rest, without_own_fields};
use metlog_filter::row::Row;
use metlog_filter::service;
use metlog_logs::parse::{GUESSED_FIELD, separate_messages};
use metlog_model::wire::Message;

impl Rules {
    /// Judges the message in a row and each of its guessed lines separately, and makes one row of what no rule drops.
    /// Returns `None` if nothing was guessed, and if nothing is left, the verdict on the last line.
    pub(super) fn evaluate_apart<'r: 'a, 'a>(&'r self, row: &Row<'a>) -> Option<Verdict<'r>> {
        let messages = separate_messages(row.payload, row.field(GUESSED_FIELD));
        if messages.len() == 1 {
            return None;
        }

        let of_guess = without_own_fields(row);
        let mut kept = Vec::new();
        let mut dropped = None;
        // The severity of the row that remains. The message's own holds only if its first line remains.
        let mut own_severity = None;
        let mut has_failure = false;
        let mut has_only_guesses = false;
        for (index, &payload) in messages.iter().enumerate() {
            let is_failure = index > 0 && is_or_has_failure(payload);
            let mut alone = match index {
                0 => Row { payload, ..row.clone() },
                _ => Row { payload, severity: severity_of_rest(row, is_failure), ..of_guess.clone() },
            };
            let mut drops = Drops::SpareFailure;
            let verdict = self.apply_in_order(&mut alone, &mut drops, |_| ());
            if matches!(verdict, Verdict::Dropped(_)) {
                dropped = Some(verdict);
                has_only_guesses |= index == 0;
            } else if drops == Drops::CutDown {
                kept.push(failure_in(payload).unwrap_or(alone.payload));
                has_failure = true;
            } else {
                kept.push(payload);
                has_failure |= is_failure;
                own_severity = own_severity.or((index == 0).then_some(row.severity));
            }
        }
        if kept.is_empty() {
            return dropped;
        }

        let severity = own_severity.unwrap_or_else(|| severity_of_rest(row, has_failure));
        let mut rest = Row { payload: "", severity, ..row.clone() };
        forget_former_lines(&mut rest);
        // The own fields are those of the dropped message. Without shared fields, they are also those of its file.
        if has_only_guesses && !rest.shared.is_empty() {
            rest.own.retain(|(key, _)| *key == service::FIELD);
        }
        let message = Message { payload: kept.join("\n"), ..rest.to_message() };
        let mut rest = Row { received_at: row.received_at, constants: row.constants, ..Row::from_message(&message) };
        Some(match self.apply_in_order(&mut rest, &mut Drops::Nothing, |_| ()) {
            Verdict::Unchanged | Verdict::Changed => Verdict::Covered(Box::new(rest.to_message())),
            verdict => verdict,
        })
    }
}

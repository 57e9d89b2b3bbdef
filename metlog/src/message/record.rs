//! Sends the log records of the `log` and `tracing` crates, and shortens a record that exceeds a datagram.
//!
//! Shortening has two steps. Take a record with the fields `items[0]` to `items[9999]`, a long `stack`, and `user`:
//!
//! 1. Fields are selected until they fill half of the datagram. Top-level keys take turns, so the order is `items[0]`,
//!    `stack`, `user`, `items[1]`, `items[2]` and so on.
//! 2. The longest values, including the payload, are all cut to the greatest length at which everything fits.
use super::{Fields, MessageBuilder};
use crate::emitter::VERSION;
use crate::scope::{self, SharedFields};
use metlog_wire::limits::NAME_BYTES_MAX;
use metlog_wire::short::truncated;
use std::borrow::Cow;
use std::collections::HashMap;

const SERVICE: &str = "service.name";
/// The field that marks a shortened record.
const TRUNCATED: &str = "metlog.truncated";
/// The fields that are always kept whole, because a truncated name or ID would identify something else.
const NEVER_TRUNCATED: [&str; 4] = [SERVICE, VERSION, "trace_id", "span_id"];
/// Room kept in a datagram for the timestamp, trace IDs and lengths.
const RESERVED_BYTES: usize = 96;
/// The most bytes that a string's length takes on the wire.
const LENGTH_BYTES: usize = 3;
/// When fields are selected, each is assumed to need up to this many bytes of its value. A field for which there is not
/// that much room is left out, instead of being cut to a useless stub.
const VALUE_BYTES_MIN: usize = 256;
const ELLIPSIS: &str = "…";

type Field<'a> = (&'a str, &'a str);

impl MessageBuilder<'_> {
    /// Sends a log record, which must arrive whatever its size. The record's logger is a module's name, so the client's
    /// logger is added as the field `service.name`.
    pub(crate) fn send_record(mut self) {
        let Some(emitter) = self.emitter else { return };
        let settings = &emitter.settings;
        let service = settings.logger.as_str();
        let names_service = self.logger == Some(service) || self.fields.iter().any(|(name, _)| name == SERVICE);
        if !service.is_empty() && !names_service {
            self = self.field(SERVICE, service);
        }
        self.logger = self.logger.map(|logger| truncated(logger, NAME_BYTES_MAX));
        // `room` is what the largest datagram leaves for the payload and the fields, after its header, the message's
        // logger and type, the field with the service's version, and the shared fields.
        let name_bytes = self.logger.map_or(0, str::len) + self.r#type.unwrap_or(&settings.r#type).len();
        let of_scope = scope::current();
        let shared = of_scope.as_deref().into_iter().chain([&settings.fields]).flat_map(SharedFields::iter);
        let shared_bytes: usize = shared.map(field_size).sum();
        let overhead = RESERVED_BYTES + name_bytes + shared_bytes + field_size((VERSION, &settings.service_version));
        let datagram_bytes = settings.long_datagram_bytes.unwrap_or(settings.datagram_bytes);
        let room = datagram_bytes.saturating_sub(settings.header_bytes() + overhead);
        if size(self.payload) + self.fields.iter().map(field_size).sum::<usize>() <= room {
            self.send();
        } else {
            self.send_shortened(room);
        }
    }

    /// Leaves out fields, and cuts the longest values, so that payload and fields take at most `room` bytes.
    #[cold]
    fn send_shortened(&self, room: usize) {
        // A value that is too long to be a real name or ID is cut like any other.
        let is_never_truncated =
            |(name, value): &Field<'_>| NEVER_TRUNCATED.contains(name) && value.len() <= 2 * VALUE_BYTES_MIN;
        let (mut intact, others): (Vec<_>, Vec<_>) = self.fields.iter().partition(is_never_truncated);
        intact.push((TRUNCATED, "true"));
        let room = room.saturating_sub(intact.iter().copied().map(field_size).sum());
        // Step 1: select the fields that stay. Their names are not cut, so only the remaining room is for values.
        let kept = select_fields(others, room / 2);
        let room = room.saturating_sub(kept.iter().map(|(name, _)| size(name)).sum());
        // Step 2: cut the payload and the values to one common limit.
        let sizes = kept.iter().map(|(_, value)| size(value)).chain([size(self.payload)]).collect();
        let limit = size_limit(sizes, room);
        let payload = truncate(self.payload, limit);
        let mut message = MessageBuilder { payload: &payload, fields: Fields::default(), ..*self };
        for (name, value) in kept {
            message = message.field(name, truncate(value, limit));
        }
        for (name, value) in intact {
            message = message.field(name, value);
        }
        message.send();
    }
}

impl Fields<'_> {
    fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        (0..self.len()).map(|index| self.get(index))
    }
}

/// The most bytes that a string takes on the wire, with its length.
fn size(text: &str) -> usize {
    text.len() + LENGTH_BYTES
}

fn field_size((name, value): Field<'_>) -> usize {
    size(name) + size(value)
}

/// Selects the fields that fit in `room` bytes once their values are cut, and keeps their order. Top-level keys take
/// turns, so that the items of one long list do not displace all other fields.
fn select_fields(fields: Vec<Field<'_>>, mut room: usize) -> Vec<Field<'_>> {
    // In a small datagram, a value is assumed to need at most a quarter of the room.
    let value_bytes = VALUE_BYTES_MIN.min(room / 4);
    let mut seen: HashMap<&str, usize> = HashMap::new();
    // A field's rank is the number of earlier fields with the same top-level key: `items[2]` has the rank 2.
    let mut ranks = Vec::with_capacity(fields.len());
    for (name, _) in &fields {
        let top_level_key = name.split(['.', '[']).next().unwrap_or(name);
        let rank = seen.entry(top_level_key).or_default();
        ranks.push(*rank);
        *rank += 1;
    }
    let mut order = Vec::from_iter(0..fields.len());
    order.sort_by_key(|index| ranks[*index]);
    let mut kept = Vec::new();
    for index in order {
        let (name, value) = fields[index];
        if let Some(remaining) = room.checked_sub(size(name) + size(value).min(value_bytes)) {
            room = remaining;
            kept.push(index);
        }
    }
    kept.sort_unstable();
    kept.into_iter().map(|index| fields[index]).collect()
}

/// The greatest size to which values must be cut so that all of them fit in `room` bytes; `usize::MAX` if none needs
/// cutting. For the sizes 10, 100 and 200 and a room of 110, the result is 50.
fn size_limit(mut sizes: Vec<usize>, mut room: usize) -> usize {
    sizes.sort_unstable();
    // From the smallest value up: a value within an equal share of the remaining room stays whole.
    for (index, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - index);
        if *size > share {
            return share;
        }
        room -= size;
    }
    usize::MAX
}

/// Cuts a text, and ends it with an ellipsis, if its [`size`] on the wire exceeds `limit`.
fn truncate(text: &str, limit: usize) -> Cow<'_, str> {
    if size(text) <= limit {
        return text.into();
    }
    let kept = truncated(text, limit.saturating_sub(size(ELLIPSIS)));
    format!("{kept}{ELLIPSIS}").into()
}

#[cfg(test)]
mod tests {
    use super::TRUNCATED;
    use crate::{Captured, Client, Config, Destination};

    fn capturing(config: Config) -> (Client, Captured) {
        let (destination, captured) = Destination::capture();
        (Client::new(config.logger("shop").destination(destination).statsd(false)).unwrap(), captured)
    }

    fn has(message: &crate::Message, name: &str, value: &str) -> bool {
        message.fields.contains(&(name.to_owned(), value.to_owned()))
    }

    #[test]
    fn a_wide_record_keeps_its_other_fields_and_is_marked() {
        let (client, captured) = capturing(Config::for_tests());
        let names = Vec::from_iter((0..10_000).map(|n| format!("items[{n}]")));
        let stack = "s".repeat(5_000);
        let wide = names.iter().fold(client.message("failed"), |message, name| message.field(name, 1));
        wide.field("stack", &stack).field("user", 25).send_record();
        client.message("short").logger(&"m".repeat(300)).send_record();
        assert!(client.flush());
        let [wide, short] = captured.messages().try_into().unwrap();
        assert_eq!(wide.payload, "failed");
        for (name, value) in [("items[0]", "1"), ("stack", &stack), ("user", "25"), (TRUNCATED, "true")] {
            assert!(has(&wide, name, value), "{name}");
        }
        assert_eq!((short.logger.len(), has(&short, TRUNCATED, "true")), (255, false));
    }

    #[test]
    fn no_record_is_too_large() {
        let texts = Vec::from_iter(["a", "€"].iter().flat_map(|it| [0, 50, 300, 70_000].map(|count| it.repeat(count))));
        let base = || Config::for_tests().hostname("web1").service_version("1.5");
        for config in [base(), base().datagram_bytes(512), base().key("web", "secret").field("env", "e".repeat(900))] {
            let (client, captured) = capturing(config);
            let _span = client.span("request");
            let _scope = crate::scope([("job", "j".repeat(30))]);
            for (index, payload) in texts.iter().enumerate() {
                for count in [0, 1, 3, 30] {
                    let pairs = texts.iter().cycle().skip(index).zip(texts.iter().rev().cycle()).take(count);
                    let message = client.message(payload).logger("shop::cart");
                    pairs.fold(message, |message, (name, value)| message.field(name, value)).send_record();
                }
                assert!(client.flush());
            }
            let messages = captured.messages();
            assert_eq!(messages.len(), texts.len() * 4);
            assert!(messages.iter().all(|message| has(message, "service.name", "shop")));
        }
    }
}

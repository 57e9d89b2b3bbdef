//! The facts about a message that only the listener knows: the time, the time zone and the sending host. A journal
//! that holds unparsed syslog messages has these facts in front of each.
//!
//! The encoding is a marker byte, the time as a little-endian `i64`, then the zone and the host, each after a length
//! byte.
use metlog_wire::limits::NAME_BYTES_MAX;

/// The first byte of an encoded arrival. Neither UTF-8 text nor a datagram of another format starts with this byte.
const MARKER: u8 = 0xF6;

/// When and from which host a message arrived, and the time zone in which to read its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival<'a> {
    /// The time of arrival, in µs since 1970 UTC.
    pub time: i64,
    /// The time zone for timestamps that do not name one; see [`Arrival::is_zone`].
    pub zone: &'a str,
    /// The sender's address or name.
    pub host: &'a str,
}

impl<'a> Arrival<'a> {
    /// True for an offset such as `+02:00`, and for a name of the IANA database such as `Europe/Berlin`.
    pub fn is_zone(zone: &str) -> bool {
        zone.parse::<arrow::array::timezone::Tz>().is_ok()
    }

    /// Appends a datagram to `out`: the encoded arrival, followed by the message.
    pub fn write(&self, message: &[u8], out: &mut Vec<u8>) {
        out.push(MARKER);
        out.extend_from_slice(&self.time.to_le_bytes());
        for text in [self.zone, self.host] {
            let text = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];
            out.push(text.len() as u8);
            out.extend_from_slice(text.as_bytes());
        }
        out.extend_from_slice(message);
    }

    pub(super) fn is_at_start_of(datagram: &[u8]) -> bool {
        datagram.first() == Some(&MARKER)
    }

    /// Splits a datagram into its arrival and its message.
    pub(super) fn read(datagram: &'a [u8]) -> Option<(Arrival<'a>, &'a [u8])> {
        let (time, rest) = datagram.strip_prefix(&[MARKER])?.split_first_chunk()?;
        let (zone, rest) = split_text(rest)?;
        let (host, message) = split_text(rest)?;
        let time = i64::from_le_bytes(*time);
        if !super::decoded::in_range(time) {
            return None;
        }
        Some((Arrival { time, zone, host }, message))
    }
}

/// Splits a length byte and its UTF-8 text off the front of `bytes`.
#[inline]
fn split_text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first()?;
    let (text, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((metlog_wire::short::utf8(text).ok()?, rest))
}

//! Time zones: their names, their offsets, and which one this host has.
use super::offset;
use chrono::{DateTime, FixedOffset, Local, Offset, TimeZone, Utc};
use chrono_tz::Tz;
use metlog_model::time::DAY;
use std::fmt;
use std::str::FromStr;

/// A time zone. The default is UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Zone {
    /// A constant offset.
    Fixed(FixedOffset),
    /// A zone of the IANA database, with its daylight saving time.
    Named(Tz),
    /// The rules of this host, if they have no name: `TZ` spells them out, or `/etc/localtime` is a copy.
    System,
}

impl Default for Zone {
    fn default() -> Zone {
        Zone::Fixed(Utc.fix())
    }
}

impl Zone {
    /// The zone in which the programs of this host write local times.
    pub fn from_host() -> Zone {
        let now = Utc::now().timestamp_micros();
        let named = match std::env::var("TZ") {
            Ok(name) => name.trim_start_matches(':').parse().ok(),
            // In a container, the host's file may be mounted over the one that the name leads to.
            Err(_) => (iana_time_zone::get_timezone().ok())
                .and_then(|name| name.parse().ok())
                .filter(|zone| Zone::Named(*zone).east_at(now) == Zone::System.east_at(now)),
        };
        let zone = named.map_or(Zone::System, Zone::Named);

        // UTC has many names, and is also what a host without any zone has. Each season is tried.
        let is_utc = (0..4).all(|season| zone.east_at(now + season * 91 * DAY) == 0);
        if is_utc { Zone::default() } else { zone }
    }

    /// How many seconds the zone is east of UTC at a time in µs since 1970.
    pub(crate) fn east_at(self, time: i64) -> i32 {
        let time = DateTime::from_timestamp_micros(time).unwrap_or_default().naive_utc();
        match self {
            Zone::Fixed(offset) => offset.local_minus_utc(),
            Zone::Named(zone) => zone.offset_from_utc_datetime(&time).fix().local_minus_utc(),
            Zone::System => Local.offset_from_utc_datetime(&time).local_minus_utc(),
        }
    }
}

/// Writes the zone as a setting would name it. Rules without a name give their current offset.
impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if *self == Zone::default() => f.write_str("UTC"),
            Zone::Fixed(offset) => write!(f, "{offset}"),
            Zone::Named(zone) => f.write_str(zone.name()),
            Zone::System => write!(f, "{}", Local::now().offset()),
        }
    }
}

/// The error for a text that names no [`Zone`].
#[derive(Debug, thiserror::Error)]
#[error("expected utc, an offset such as +02:00, or a name such as Europe/Berlin")]
pub struct UnknownZone;

impl FromStr for Zone {
    type Err = UnknownZone;

    fn from_str(text: &str) -> Result<Zone, UnknownZone> {
        let fixed = offset(text).or_else(|| text.eq_ignore_ascii_case("utc").then(|| Utc.fix()));
        fixed.map(Zone::Fixed).or_else(|| text.parse().ok().map(Zone::Named)).ok_or(UnknownZone)
    }
}

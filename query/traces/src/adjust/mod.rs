//! Makes the same *adjustments* to a trace as Jaeger makes when it reads one.
//!
//! These are corrections for common faults of the programs that send spans, such as duplicate spans or clocks that
//! differ. Each adjustment can be switched off, and reports what it did in the warnings of spans.
//!
//! Jaeger also sorts a span's events by name, and sorts its attributes. This module deliberately sorts neither.
mod addresses;
mod duplicates;
mod links;
mod resource;
mod shared;
mod skew;

#[cfg(test)]
pub(crate) use skew::go_duration;

use crate::trace::Trace;
use std::time::Duration;

/// Which adjustments are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Adjustments {
    /// Gives a new id to a server span that shares its client's id.
    pub shared_ids: bool,
    /// Removes identical duplicate spans.
    pub duplicates: bool,
    /// Shifts the times of a host whose clock differs from the caller's, by at most this much. With zero, nothing is
    /// shifted, and a warning reports the shift that is needed. `None` disables the warning too.
    pub clock_skew: Option<Duration>,
    /// Converts IP addresses that were sent as numbers to dotted notation, such as `10.0.0.1`.
    pub addresses: bool,
    /// Moves attributes that describe the tracing library from a span to its resource.
    pub resources: bool,
    /// Removes links to the all-zero trace id.
    pub links: bool,
}

impl Adjustments {
    /// Makes no adjustments, so that spans appear as they were stored.
    pub const NONE: Adjustments = Adjustments {
        shared_ids: false,
        duplicates: false,
        clock_skew: None,
        addresses: false,
        resources: false,
        links: false,
    };

    /// The adjustments that Jaeger makes by default. Clock skew is reported but not corrected.
    pub const JAEGER: Adjustments = Adjustments {
        shared_ids: true,
        duplicates: true,
        clock_skew: Some(Duration::ZERO),
        addresses: true,
        resources: true,
        links: true,
    };

    /// Parses a comma-separated list of `ids`, `duplicates`, `skew`, `addresses`, `resources`, `links`, `all` and
    /// `none`. `skew` shifts times by up to an hour.
    ///
    /// # Errors
    /// Returns the first unknown name.
    pub fn parse(names: &str) -> Result<Adjustments, String> {
        let mut chosen = Adjustments::NONE;
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "none" => chosen = Adjustments::NONE,
                "all" => chosen = Adjustments { clock_skew: Some(SKEW_MAX), ..Adjustments::JAEGER },
                "ids" => chosen.shared_ids = true,
                "duplicates" => chosen.duplicates = true,
                "skew" => chosen.clock_skew = Some(SKEW_MAX),
                "addresses" => chosen.addresses = true,
                "resources" => chosen.resources = true,
                "links" => chosen.links = true,
                other => return Err(other.to_owned()),
            }
        }
        Ok(chosen)
    }

    /// Applies the enabled adjustments to `trace`.
    pub fn apply(&self, trace: &mut Trace) {
        // Remove duplicates first. Otherwise each copy of a server span that shares its client's id would get a
        // different new id, and the copies would no longer be recognised.
        if self.duplicates {
            duplicates::remove(trace);
        }
        if self.shared_ids {
            shared::separate(trace);
        }
        if let Some(delta_max) = self.clock_skew {
            skew::adjust(trace, delta_max);
        }
        if self.addresses {
            addresses::write_with_dots(trace);
        }
        if self.resources {
            resource::move_attributes(trace);
        }
        if self.links {
            links::remove_empty(trace);
        }
    }
}

/// The largest shift of a host's times when a user asks for clock skew to be corrected, as with `skew` or `all` in
/// [`Adjustments::parse`].
pub const SKEW_MAX: Duration = Duration::from_secs(3_600);

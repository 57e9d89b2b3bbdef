//! The warnings that a response carries when its numbers may differ from what Prometheus would return.

/// The functions whose results do not depend on where a counter starts.
pub(super) const OF_DIFFERENCES: [&str; 10] =
    ["rate", "increase", "irate", "delta", "idelta", "deriv", "changes", "resets", "rate_within", "increase_within"];

pub(in crate::source) const RUNNING_TOTALS: &str = "these counters were sent or stored as increments, so their totals here \
    start at 0 shortly before the queried range: use rate() or increase()";

pub(in crate::source) const MIXED_BUCKETS: &str = "some of these buckets have their sender's bounds, and others are cut \
    from sketches at other bounds: select one kind, for instance by `job`, before you add them up";

pub(super) const OLDER_OTLP: &str = "some of these OTLP rows were stored without their totals, bounds and resources, so \
    the result is reconstructed from their increases, sketches and tags";

pub(super) const OLDER_TIMERS: &str = "some of these statsd timers were stored without their type, so they are taken for \
    `ms` and divided by 1,000, unless their name or their tag `unit` suggests otherwise";

pub(super) const MIXED_TIMERS: &str = "a statsd timer got `ms` together with `h` or `d` in one window, so all of those \
    values are divided by 1,000";

pub(super) const MISSING_ROWS: &str = "rows of a cumulative OTLP series have been erased or lost, so its totals are \
    unknown for up to 15 minutes after them";

pub(super) fn kinds_collide(name: &str) -> String {
    format!(
        "statsd metrics of different kinds have the name {name}, so only the first of counter, gauge, set and timer is \
         shown: choose another with a matcher such as __type__=\"timer\""
    )
}

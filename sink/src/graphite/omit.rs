//! Removes the [`OmittedTags`] from metrics before they become points. Series that then have the same path are combined
//! by `merge`, like any others.
use metlog_formats::statsd::timestamped::Timestamped;
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::window::{Metric, Window};
use std::borrow::Cow;

pub(super) fn from_window<'w>(omitted: &OmittedTags, window: &'w Window) -> Cow<'w, Window> {
    if omitted.is_empty() {
        return Cow::Borrowed(window);
    }
    let mut window = window.clone();
    for metric in &mut window.rows {
        from_metric(omitted, metric);
    }
    Cow::Owned(window)
}

pub(super) fn from_value(omitted: &OmittedTags, value: &Timestamped) -> Timestamped {
    let mut metric = value.metric.clone();
    from_metric(omitted, &mut metric);
    Timestamped { time: value.time, hostname: value.hostname.clone(), metric }
}

fn from_metric(omitted: &OmittedTags, metric: &mut Metric) {
    metric.tags = metric.tags.iter().filter(|(key, value)| !omitted.has(key, value)).cloned().collect();
}

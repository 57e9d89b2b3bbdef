//! Decides whether dates such as `03/04/25` begin with the month, the day or the year.
//!
//! The sample is read in all three orders, and the orders that fit worse are dropped. For example, `03/04/25 23:59`
//! followed by `04/04/25 00:01` is two minutes if the day comes first, but a month or a year otherwise.
use crate::parse::plan::{Choice, Plan};
use crate::parse::read::Observed;
use crate::parse::time::{Order, Unordered, local_time};
use metlog_model::time::{DAY, HOUR};
use std::cmp::Reverse;

const YEAR: i64 = 365 * DAY;
/// No two readings of one date are closer to each other.
const READINGS_APART: i64 = 27 * DAY;

/// The times of a sample when its dates are read in one order. All times are treated as UTC.
struct Reading {
    order: Order,
    times: Vec<i64>,
}

impl Reading {
    fn newest(&self) -> i64 {
        self.times.iter().copied().max().unwrap_or_default()
    }

    /// The intervals between consecutive messages that are on different days.
    fn steps(&self) -> impl Iterator<Item = i64> {
        self.times.windows(2).filter(|pair| pair[0] / DAY != pair[1] / DAY).map(|pair| (pair[1] - pair[0]).abs())
    }
}

/// Chooses the order of dates for a file that was last written at `written_at`. An order that earlier lines have proved
/// stays, unless these messages prove another, or have a date that does not exist in that order.
pub fn decide(plan: &mut Plan, messages: &[Observed], written_at: i64) {
    let mut dates = Vec::from_iter(messages.iter().filter_map(|it| it.time?.unordered));
    let Some(&(last_date, _)) = dates.last() else { return };
    let earlier = plan.order.filter(|order| dates.iter().all(|(date, _)| date.read(order.value).is_some()));
    if let Some(date) = plan.last_date {
        dates.insert(0, (date, 0));
    }
    let found = likeliest(&dates, messages, earlier.map(|order| order.value), written_at);
    let is_proved = |order: &Choice<Order>| !order.is_guess;
    plan.order = found.filter(is_proved).or(earlier.filter(is_proved)).or(found);
    plan.last_date = plan.order.filter(|order| order.is_guess).map(|_| last_date);
}

/// The order that fits best for the `dates` of the messages, each with its time of day. Of equally good orders, the
/// `earlier` one wins.
fn likeliest(
    dates: &[(Unordered, i64)],
    messages: &[Observed],
    earlier: Option<Order>,
    written_at: i64,
) -> Option<Choice<Order>> {
    let (first, _) = *dates.first()?;
    let read = |order| {
        let times = dates.iter().filter_map(|(date, clock)| local_time(date.read(order)?, *clock, written_at + DAY));
        Reading { order, times: times.map(|time| time.and_utc().timestamp_micros()).collect() }
    };
    let mut readings = Vec::from(Order::ALL.map(read));
    let most = readings.iter().map(|it| it.times.len()).max()?;
    readings.retain(|it| it.times.len() == most);
    // Each test in turn drops the orders that fail it, unless all orders fail.
    let evidence: [&dyn Fn(&Reading) -> bool; 4] = [
        &|it| first.is_european() && it.order == Order::Day,
        &|it| it.newest() <= written_at + DAY,
        // The log continues across a midnight.
        &|it| it.steps().any(|step| step < 12 * HOUR),
        // The newest line matches the file's modification time, in some time zone.
        &|it| (it.newest() - written_at).abs() < 15 * HOUR,
    ];
    for fits in evidence {
        if readings.iter().any(fits) {
            readings.retain(fits);
        }
    }
    // Choose the likeliest of the remaining orders: logs have few gaps, and most logs are recent.
    let layout_order = messages.iter().find_map(|it| it.head?.usual_order());
    let best = readings.iter().min_by_key(|it| {
        let age = written_at - it.newest();
        let fits_layout = Some(it.order) == layout_order && age < 10 * YEAR;
        let year = first.read(it.order).and_then(|(year, ..)| year);
        let gaps = it.steps().fold(0, i64::saturating_add) / DAY;
        let is_recent = (0..READINGS_APART).contains(&age);
        let is_usual = it.order == first.usual_order();
        (gaps, Reverse((Some(it.order) == earlier, fits_layout, is_recent, year, is_usual)))
    })?;
    Some(Choice { value: best.order, is_guess: readings.len() > 1 || most < dates.len() })
}

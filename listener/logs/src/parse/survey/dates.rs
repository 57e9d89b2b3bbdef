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
/// The least distance between two interpretations of one date. A log whose last line is younger counts as recent.
const READINGS_APART: i64 = 27 * DAY;

/// The times of a sample when its dates are read in one order. All times are treated as UTC.
struct Reading {
    order: Order,
    times: Vec<i64>,
}

impl Reading {
    /// Reads the dates in this order, and leaves out the dates that do not exist in it.
    fn new(order: Order, dates: &[(Unordered, i64)], written_at: i64) -> Reading {
        let times = dates.iter().filter_map(|(date, clock)| local_time(date.read(order)?, *clock, written_at + DAY));
        Reading { order, times: times.map(|time| time.and_utc().timestamp_micros()).collect() }
    }

    fn newest(&self) -> i64 {
        self.times.iter().copied().max().unwrap_or_default()
    }

    /// The intervals between consecutive messages that are on different days.
    fn steps(&self) -> impl Iterator<Item = i64> {
        self.times.windows(2).filter(|pair| pair[0] / DAY != pair[1] / DAY).map(|pair| (pair[1] - pair[0]).abs())
    }
}

/// Chooses the order of dates for a file that was last written at `written_at`. An order that earlier lines have proved
/// is kept, unless these messages prove another order, or have a date that does not exist in the proved one.
pub(super) fn decide(plan: &mut Plan, messages: &[Observed], written_at: i64) {
    let mut dates = Vec::from_iter(messages.iter().filter_map(|message| message.time?.unordered));
    let Some(&(last_date, _)) = dates.last() else { return };
    let earlier = plan.order.filter(|order| dates.iter().all(|(date, _)| date.read(order.value).is_some()));
    // While the order is a guess, the plan keeps the previous sample's last date, which this sample must continue.
    if let Some(date) = plan.last_date {
        dates.insert(0, (date, 0));
    }
    let found = likeliest(&dates, messages, earlier.map(|order| order.value), written_at);
    let is_proved = |order: &Choice<Order>| !order.is_guess;
    // Prefer a new proof, then an earlier proof, and then the new guess.
    plan.order = found.filter(is_proved).or(earlier.filter(is_proved)).or(found);
    let is_guess = plan.order.is_some_and(|order| order.is_guess);
    plan.last_date = is_guess.then_some(last_date);
}

/// The order that best fits the messages' `dates`, each of which comes with its time of day. Among equally good orders,
/// the `earlier` choice wins.
fn likeliest(
    dates: &[(Unordered, i64)],
    messages: &[Observed],
    earlier: Option<Order>,
    written_at: i64,
) -> Option<Choice<Order>> {
    let (first, _) = *dates.first()?;
    let mut readings = Vec::from(Order::ALL.map(|order| Reading::new(order, dates, written_at)));
    let most = readings.iter().map(|reading| reading.times.len()).max()?;
    readings.retain(|reading| reading.times.len() == most);

    // Dates such as `04.03.2025` begin with the day.
    narrow(&mut readings, |reading| first.is_european() && reading.order == Order::Day);
    // No line is from the future.
    narrow(&mut readings, |reading| reading.newest() <= written_at + DAY);
    // The log continues across a midnight.
    narrow(&mut readings, |reading| reading.steps().any(|step| step < 12 * HOUR));
    // The newest line matches the file's modification time, in some time zone.
    narrow(&mut readings, |reading| (reading.newest() - written_at).abs() < 15 * HOUR);

    // Of the remaining orders, choose the one with the fewest days without lines, and then by preference.
    let layout_order = messages.iter().find_map(|message| message.head?.usual_order());
    let best = readings.iter().min_by_key(|reading| {
        let age = written_at - reading.newest();
        let preference = Preference {
            is_earlier_choice: Some(reading.order) == earlier,
            fits_layout: Some(reading.order) == layout_order && age < 10 * YEAR,
            is_recent: (0..READINGS_APART).contains(&age),
            year: first.read(reading.order).and_then(|(year, ..)| year),
            is_usual: reading.order == first.usual_order(),
        };
        (reading.steps().fold(0, i64::saturating_add) / DAY, Reverse(preference))
    })?;
    Some(Choice { value: best.order, is_guess: readings.len() > 1 || most < dates.len() })
}

/// The reasons to prefer an order when the dates prove nothing, with the strongest reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    is_earlier_choice: bool,
    fits_layout: bool,
    is_recent: bool,
    /// The year of the first date. A later year is likelier.
    year: Option<u32>,
    is_usual: bool,
}

/// Drops the readings that fail a test, unless all readings fail.
fn narrow(readings: &mut Vec<Reading>, fits: impl Fn(&Reading) -> bool) {
    if readings.iter().any(&fits) {
        readings.retain(fits);
    }
}

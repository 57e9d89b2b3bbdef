//! Decides whether dates such as `03/04/25` begin with the month, the day or the year.
use crate::parse::plan::Choice;
use crate::parse::read::Observed;
use crate::parse::time::{Order, Unordered, local_time};
use metlog_model::time::{DAY, HOUR};

const YEAR: i64 = 365 * DAY;

/// The times of a sample in one order, as if they were in UTC.
struct Reading {
    order: Order,
    times: Vec<i64>,
}

impl Reading {
    fn newest(&self) -> i64 {
        self.times.iter().copied().max().unwrap_or_default()
    }

    /// The distances between neighbours on different days.
    fn steps(&self) -> impl Iterator<Item = i64> {
        self.times.windows(2).filter(|pair| pair[0] / DAY != pair[1] / DAY).map(|pair| (pair[1] - pair[0]).abs())
    }
}

/// `None` if the messages have no such dates.
pub fn order(messages: &[Observed], written_at: i64) -> Option<Choice<Order>> {
    let dates: Vec<(Unordered, i64)> = messages.iter().filter_map(|it| it.time?.unordered).collect();
    let (first, _) = *dates.first()?;
    let read = |order| {
        let times = dates.iter().filter_map(|(date, clock)| local_time(date.read(order)?, *clock, written_at + DAY));
        Reading { order, times: times.map(|time| time.and_utc().timestamp_micros()).collect() }
    };
    let mut readings = Vec::from(Order::ALL.map(read));
    let most = readings.iter().map(|it| it.times.len()).max()?;
    readings.retain(|it| it.times.len() == most);
    let evidence: [&dyn Fn(&Reading) -> bool; 4] = [
        &|it| first.is_european() && it.order == Order::Day,
        &|it| it.newest() <= written_at + DAY,
        // The log goes on over a night.
        &|it| it.steps().any(|step| step < 12 * HOUR),
        // Its last line is from when it was last written, in some zone.
        &|it| (it.newest() - written_at).abs() < 15 * HOUR,
    ];
    for fits in evidence {
        if readings.iter().any(fits) {
            readings.retain(fits);
        }
    }
    // What is left is a matter of likelihood: logs have few gaps, and most are recent.
    let of_layout = messages.iter().find_map(|it| it.head?.usual_order());
    let best = readings.iter().min_by_key(|it| {
        let age = written_at - it.newest();
        let fits_layout = Some(it.order) == of_layout && age < 10 * YEAR;
        let year = first.read(it.order).and_then(|(year, ..)| year);
        let gaps = it.steps().fold(0, i64::saturating_add) / DAY;
        (gaps, !fits_layout, std::cmp::Reverse(year), it.order != first.usual_order())
    })?;
    Some(Choice { value: best.order, is_guess: readings.len() > 1 || most < dates.len() })
}

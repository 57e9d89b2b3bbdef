//! The functions that map each value independently, such as `abs`, `clamp` and `hour`.
use chrono::{DateTime, Datelike, Timelike, Utc};

/// Maps a value, given up to two scalar arguments. Unused arguments are 0, and a result of `None` drops the value.
pub(crate) type Pointwise = fn(f64, [f64; 2]) -> Option<f64>;

/// The arguments that a function takes after the vector.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Arguments {
    Scalars(usize),
    /// One optional scalar, which defaults to 1.
    OptionalScalar,
    /// No scalars, and the vector itself defaults to `vector(time())`.
    OptionalVector,
}

pub(crate) const NEGATE: Pointwise = |value, _| Some(-value);

pub(crate) fn find(name: &str) -> Option<(Pointwise, Arguments)> {
    let with_scalars: (Pointwise, Arguments) = match name {
        "clamp" => (
            |value, [min, max]| if min > max { None } else { Some(at_least(at_most(value, max), min)) },
            Arguments::Scalars(2),
        ),
        "clamp_max" => (|value, [max, _]| Some(at_most(value, max)), Arguments::Scalars(1)),
        "clamp_min" => (|value, [min, _]| Some(at_least(value, min)), Arguments::Scalars(1)),
        // Divide by the reciprocal instead of multiplying by the unit. In floating point, `3.0 / 10.0` gives 0.3, but
        // `3.0 * 0.1` gives 0.30000000000000004.
        "round" => {
            (|value, [unit, _]| Some((value * unit.recip() + 0.5).floor() / unit.recip()), Arguments::OptionalScalar)
        }
        _ => {
            let of_date = || Some((of_date(name)?, Arguments::OptionalVector));
            return of_number(name).map(|function| (function, Arguments::Scalars(0))).or_else(of_date);
        }
    };
    Some(with_scalars)
}

fn of_number(name: &str) -> Option<Pointwise> {
    macro_rules! methods {
        ($($method:ident)*) => {
            [$((stringify!($method), (|value, _| Some(f64::$method(value))) as Pointwise)),*]
        };
    }
    let methods =
        methods!(abs ceil floor exp sqrt ln log2 log10 sin cos tan asin acos atan sinh cosh tanh asinh acosh atanh);
    let function: Pointwise = match name {
        "deg" => |value, _| Some(value * 180.0 / std::f64::consts::PI),
        "rad" => |value, _| Some(value * std::f64::consts::PI / 180.0),
        "sgn" => |value, _| Some(if value == 0.0 { value } else { value.signum() }),
        _ => methods.into_iter().find(|(method, _)| *method == name)?.1,
    };
    Some(function)
}

fn of_date(name: &str) -> Option<Pointwise> {
    let function: Pointwise = match name {
        "minute" => |value, _| date_field(value, |date| date.minute()),
        "hour" => |value, _| date_field(value, |date| date.hour()),
        "day_of_week" => |value, _| date_field(value, |date| date.weekday().num_days_from_sunday()),
        "day_of_month" => |value, _| date_field(value, |date| date.day()),
        "day_of_year" => |value, _| date_field(value, |date| date.ordinal()),
        "days_in_month" => |value, _| date_field(value, |date| date.num_days_in_month()),
        "month" => |value, _| date_field(value, |date| date.month()),
        "year" => |value, _| date_field(value, |date| date.year()),
        _ => return None,
    };
    Some(function)
}

/// Returns a part of the UTC date at `seconds` since 1970, or NaN if the number is not a valid date.
fn date_field<T: Into<f64>>(seconds: f64, of: fn(DateTime<Utc>) -> T) -> Option<f64> {
    let date = DateTime::from_timestamp(seconds as i64, 0).filter(|_| !seconds.is_nan());
    Some(date.map_or(f64::NAN, |date| of(date).into()))
}

/// Returns the smaller number. Unlike with `f64::min`, the result is NaN if either number is NaN.
fn at_most(value: f64, max: f64) -> f64 {
    if value > max || max.is_nan() { max } else { value }
}

fn at_least(value: f64, min: f64) -> f64 {
    if value < min || min.is_nan() { min } else { value }
}

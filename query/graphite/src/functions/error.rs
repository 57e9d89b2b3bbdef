//! The errors of calls to Graphite's functions, such as `scale(a.b, 2)`. Each one is a mistake in the request, so the
//! message is shown to the user.
use super::super::attime::{InvalidTime, TimeError};
use super::super::series::Consolidation;
use metlog_read::error::{Error, ErrorKind};

/// Why a function cannot be applied to its arguments.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Wraps another error with the name of the function that failed.
    #[error("{function}: {cause}")]
    InFunction { function: &'static str, cause: Box<CallError> },

    // The arguments do not fit the parameters.
    #[error("{function} takes {expected} arguments, not {given}")]
    ArgumentCount { function: &'static str, expected: usize, given: usize },
    #[error("{function} has no parameter `{name}`")]
    UnknownParameter { function: &'static str, name: String },
    #[error("{function}: `{name}` is given twice")]
    GivenTwice { function: &'static str, name: String },
    #[error("{function}: `{name}` is required")]
    MissingArgument { function: &'static str, name: &'static str },
    #[error("{function}: `{name}` must be of type {expected}, not {given}")]
    WrongType { function: &'static str, name: &'static str, expected: &'static str, given: String },

    // An argument has the right type, but a value that the function cannot use.
    #[error("the {argument} must {requirement}")]
    InvalidArgument { argument: &'static str, requirement: &'static str },
    #[error("the step must be from 1 to {} seconds", u32::MAX)]
    InvalidStep,
    #[error("the seasonality must be at least two steps of {step} seconds")]
    ShortSeason { step: i64 },
    #[error("the time is outside the requested range")]
    TimeOutsideRange,
    #[error("unsupported aggregation `{0}`")]
    UnknownAggregation(String),
    #[error("`{name}` is not one of {}", Consolidation::NAMES.join(", "))]
    UnknownConsolidation { name: String },
    #[error("unsupported operator `{0}`; available: = != > >= < <=")]
    UnknownOperator(String),
    #[error("unknown system `{0}`; available: si, binary")]
    UnknownUnitSystem(String),
    #[error("`{0}` is not a function that combines series")]
    UnknownReducer(String),
    #[error(transparent)]
    Regex(#[from] InvalidRegex),
    #[error(transparent)]
    Time(#[from] InvalidTime),
    #[error(transparent)]
    Offset(#[from] TimeError),

    // The function got the wrong number or kind of series.
    #[error("exactly two series are required, not {0}")]
    NotTwoSeries(usize),
    #[error("the divisor must be exactly one series, not {0}")]
    SeveralDivisors(usize),
    #[error("the lists must be equally long, but have {first} and {second} series")]
    UnequalLists { first: usize, second: usize },
    #[error("the total must be a number, one series, or one per input series ({inputs}), not {totals} series")]
    TotalCount { inputs: usize, totals: usize },
    #[error("with nodes, the total must be a series list")]
    TotalNotSeries,
    #[error("`{series}` has no node {node}")]
    MissingNode { series: String, node: i64 },
    #[error("the target for `{series}` has no value")]
    EmptyTarget { series: String },

    // The call would take too much time or memory.
    #[error("more than {limit} {what}")]
    TooMany { what: &'static str, limit: usize },
    #[error("more than {limit} points: choose a longer step")]
    StepTooShort { limit: i64 },
    #[error("the stacks have more than {limit} points")]
    StacksTooLarge { limit: i64 },
    #[error("a name grows by more than {limit} bytes")]
    NameTooLong { limit: usize },
    #[error("a template expands to more than {limit} bytes")]
    TemplateTooLong { limit: usize },
    #[error("the shift is longer than a century")]
    ShiftTooLong,
    #[error("the window is too long")]
    WindowOverflows,
    #[error("the window is longer than a year")]
    WindowTooLong,
    #[error("the window is too long for this many points; summarize them first")]
    WindowTooCostly,
}

impl CallError {
    /// Returns the error for an argument with an unusable value. For example, `must("percentile", "be greater than 0")`
    /// reads "the percentile must be greater than 0".
    pub(super) fn must(argument: &'static str, requirement: &'static str) -> CallError {
        CallError::InvalidArgument { argument, requirement }
    }

    /// Prefixes the error with the name of the function that failed.
    pub(super) fn in_function(self, function: &'static str) -> CallError {
        CallError::InFunction { function, cause: Box::new(self) }
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Error {
        Error::new(ErrorKind::Request, error.to_string())
    }
}

/// A user's regular expression that does not compile.
#[derive(Debug, thiserror::Error)]
#[error("invalid regular expression `{pattern}`: {}", .cause.to_string().replace('\n', " "))]
pub struct InvalidRegex {
    pub(super) pattern: String,
    pub(super) cause: regex::Error,
}

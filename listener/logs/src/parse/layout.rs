//! The table of *layouts*: how the lines of known loggers start. `head` matches lines against the table.
//!
//! ```text
//! [2025-03-04 05:06:07] shop.ERROR: failed     Monolog: Time, "] ", NameBefore('.'), Capitals, ":"
//! ```
//!
//! A log's plan also says where the time and the level are. The plan cannot replace this table: a line from the network
//! has no plan, and a plan does not say which lines continue a message in a container's mixed output. A format that
//! only occurs in files needs no layout.
use Continuation::{Certain, Never, Possible};
use Element::*;
use metlog_model::wire::Severity;

/// The sequence of parts with which a logger starts each message.
#[derive(Debug, PartialEq)]
pub(super) struct Layout {
    pub name: &'static str,
    pub parts: &'static [Element],
    pub continuation: Continuation,
}

impl Layout {
    const fn new(name: &'static str, continuation: Continuation, parts: &'static [Element]) -> Layout {
        Layout { name, parts, continuation }
    }
}

/// Whether a message is continued by a following line that has no layout and is not part of a stack trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuation {
    /// The line may continue the message, or be another program's output.
    Possible,
    /// The line continues the message, because the program starts every message with this layout.
    Certain,
    /// The line is a separate message.
    Never,
}

/// One element of a layout. Matching is greedy, and never backtracks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Element {
    /// Exactly this text.
    Text(&'static str),
    /// One or more spaces or tabs.
    Space,
    /// Any spaces and punctuation between columns, and any groups in brackets that do not contain a time.
    Gap,
    /// The end of the line.
    End,
    /// One or more digits.
    Number,
    /// Anything up to white space.
    Word,
    /// Letters, digits, `_`, `-` and `.`, up to and including the last occurrence of this character.
    NameBefore(char),
    /// A word that contains a capital and ends with `:`.
    ClassName,
    /// A time, with or without a date, perhaps after `[`.
    Time,
    /// A time of this shape, in which `9` stands for a digit.
    TimeLike(&'static str),
    /// A severity in capitals.
    Capitals,
    /// The first of these texts that matches, which gives its severity.
    OneOf(&'static [(&'static str, Severity)]),
    /// A clearly marked severity (`WARN`, `[warn]`, `warn:`), preceded only by groups in brackets.
    Level,
    /// A severity that follows other columns, such as a thread or a logger. At most this many of the columns may look
    /// like words of a sentence.
    LevelAfterColumns(u8),
    /// A severity that may also be the first word of a sentence, such as `error`.
    LevelAsWord,
    /// Any prefix, followed by a PostgreSQL label such as `ERROR:  `.
    PostgresLevel,
    /// The columns of PostgreSQL's CSV, one of which is the severity.
    CsvLevel,
}

/// The starts of the two header lines of an entry in MySQL's slow query log.
pub(crate) const SLOW_QUERY_TIME: &str = "# Time: ";
pub(crate) const SLOW_QUERY_USER: &str = "# User@Host: ";

const CRITICAL: Severity = Severity::CRITICAL;
const ERROR: Severity = Severity::ERROR;
const WARNING: Severity = Severity::WARNING;
const NOTICE: Severity = Severity::NOTICE;
const INFO: Severity = Severity::INFORMATIONAL;
const DEBUG: Severity = Severity::DEBUG;

const LEVEL_LETTER: Element =
    OneOf(&[("D", DEBUG), ("I", INFO), ("W", WARNING), ("E", ERROR), ("F", CRITICAL), ("A", INFO)]);
/// Redis's level marks, with the severities that Redis itself uses for syslog.
const REDIS_LEVEL: Element = OneOf(&[(". ", DEBUG), ("- ", INFO), ("* ", NOTICE), ("# ", WARNING)]);
const MYSQL_LEVEL: Element = OneOf(&[("[Note]", INFO), ("[System]", INFO), ("[Warning]", WARNING), ("[ERROR]", ERROR)]);
const PHP_LEVEL: Element = OneOf(&[
    ("Fatal error:", ERROR),
    ("Parse error:", ERROR),
    ("Recoverable fatal error:", ERROR),
    ("Warning:", WARNING),
    ("Notice:", NOTICE),
    ("Deprecated:", NOTICE),
]);

/// The shape of Spark's times, in which a year of two digits comes first.
pub(crate) const SPARK_TIME: &str = "99/99/99 99:99:99";

/// The layout of a line whose time or level was found through its log's plan.
pub(crate) static PLACED: Layout = Layout::new("planned", Possible, &[]);

/// The known layouts. The first layout that matches a line is used.
pub(crate) static LAYOUTS: [Layout; 30] = [
    Layout::new("Spark", Possible, &[TimeLike(SPARK_TIME), Space, Capitals, Space, ClassName]),
    Layout::new("Monolog", Certain, &[Time, Text("] "), NameBefore('.'), Capitals, Text(":")]),
    Layout::new("Celery", Certain, &[Time, Text(": "), Capitals, Text("/")]),
    Layout::new("PHP's log", Certain, &[Time, Text("] PHP "), PHP_LEVEL]),
    Layout::new("MySQL", Certain, &[Time, Space, Number, Space, MYSQL_LEVEL]),
    Layout::new("MongoDB before 4.4", Certain, &[Time, Space, LEVEL_LETTER, Space, Word, Space, Text("[")]),
    Layout::new("java.util.logging", Certain, &[Time, Space, Word, Space, Word, Text("\n"), Capitals, Text(":")]),
    Layout::new("PostgreSQL's CSV", Certain, &[Time, CsvLevel]),
    Layout::new("time and severity", Possible, &[Time, LevelAfterColumns(0)]),
    Layout::new("syslog", Possible, &[Time, Space, Word, Space, NameBefore('['), Number, Text("]:")]),
    Layout::new("PostgreSQL", Certain, &[Time, PostgresLevel]),
    Layout::new("time and severity as a word", Possible, &[Time, Gap, LevelAsWord]),
    Layout::new("time, names and severity", Possible, &[Time, LevelAfterColumns(3)]),
    Layout::new("time on its own line", Certain, &[Time, End]),
    Layout::new("time", Possible, &[Time]),
    Layout::new("MySQL's slow query", Certain, &[Text(SLOW_QUERY_TIME), Time]),
    Layout::new("MySQL's next slow query", Certain, &[Text(SLOW_QUERY_USER)]),
    Layout::new("MySQL's banner", Certain, &[Text("/"), Word, Text(" Version: ")]),
    Layout::new("glog", Possible, &[LEVEL_LETTER, Time]),
    Layout::new("Ruby", Certain, &[LEVEL_LETTER, Text(", "), Time]),
    Layout::new("Redis", Certain, &[Number, Text(":"), Word, Space, Time, Space, REDIS_LEVEL]),
    Layout::new("Redis on a signal", Certain, &[Number, Text(":signal-handler ("), TimeLike("9999999999")]),
    Layout::new("severity and time", Possible, &[Level, Gap, Time]),
    Layout::new("Python", Possible, &[Capitals, Text(":"), NameBefore(':')]),
    Layout::new(".NET", Possible, &[Level, Text(": "), NameBefore('['), Number, Text("]")]),
    Layout::new("PHP's console", Possible, &[Text("PHP "), PHP_LEVEL]),
    Layout::new("severity", Possible, &[Level]),
    Layout::new("Rails", Never, &[Gap, Text("Started "), Word, Space, Word, Text(" for "), Word, Text(" at "), Time]),
    Layout::new("source, time and severity", Possible, &[Word, Gap, Time, LevelAfterColumns(1)]),
    Layout::new("Redis with brackets", Certain, &[Text("["), Number, Word, Space, Time, Space, REDIS_LEVEL]),
];

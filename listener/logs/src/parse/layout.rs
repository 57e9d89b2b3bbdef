//! The table of *layouts*: how the lines of known loggers start. `head` matches lines against the table.
//!
//! ```text
//! [2025-03-04 05:06:07] shop.ERROR: failed     Monolog: Time, "] ", NameBefore('.'), Capitals, ":"
//! ```
//!
//! A file's plan cannot replace these rows: a line from the network has no plan, and a plan does not say which lines
//! continue a message in a container's mixed output. A format that only occurs in files needs no row.
use Part::*;
use metlog_model::wire::Severity;

/// The sequence of parts with which a logger starts each message.
#[derive(Debug, PartialEq)]
pub struct Layout {
    pub name: &'static str,
    pub parts: &'static [Part],
    pub sequel: Sequel,
}

/// How to treat a following line that has no layout and is not part of a stack trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequel {
    /// The line may continue the message, or be another program's output.
    Unknown,
    /// The line continues the message, because the program starts every message with this layout.
    Joined,
    /// The line is a separate message.
    Apart,
}

/// One element of a layout. Matching is greedy, and never backtracks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Part {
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

pub const SLOW_QUERY_TIME: &str = "# Time: ";
pub const SLOW_QUERY_USER: &str = "# User@Host: ";

const CRITICAL: Severity = Severity::CRITICAL;
const ERROR: Severity = Severity::ERROR;
const WARNING: Severity = Severity::WARNING;
const NOTICE: Severity = Severity::NOTICE;
const INFO: Severity = Severity::INFORMATIONAL;
const DEBUG: Severity = Severity::DEBUG;

const LETTER: Part = OneOf(&[("D", DEBUG), ("I", INFO), ("W", WARNING), ("E", ERROR), ("F", CRITICAL), ("A", INFO)]);
/// Redis's level marks, with the severities that Redis itself uses for syslog.
const REDIS: Part = OneOf(&[(". ", DEBUG), ("- ", INFO), ("* ", NOTICE), ("# ", WARNING)]);
const MYSQL: Part = OneOf(&[("[Note]", INFO), ("[System]", INFO), ("[Warning]", WARNING), ("[ERROR]", ERROR)]);
const PHP: Part = OneOf(&[
    ("Fatal error:", ERROR),
    ("Parse error:", ERROR),
    ("Recoverable fatal error:", ERROR),
    ("Warning:", WARNING),
    ("Notice:", NOTICE),
    ("Deprecated:", NOTICE),
]);

/// The shape of Spark's times, in which a year of two digits comes first.
pub const SPARK_TIME: &str = "99/99/99 99:99:99";

const fn layout(name: &'static str, sequel: Sequel, parts: &'static [Part]) -> Layout {
    Layout { name, parts, sequel }
}

/// The layout of a line whose time or level was found through its file's plan.
pub static PLACED: Layout = layout("planned", Sequel::Unknown, &[]);

/// The known layouts. The first layout that matches a line is used.
#[rustfmt::skip]
pub static LAYOUTS: [Layout; 30] = [
    layout("Spark",             Sequel::Unknown, &[TimeLike(SPARK_TIME), Space, Capitals, Space, ClassName]),
    layout("Monolog",           Sequel::Joined,  &[Time, Text("] "), NameBefore('.'), Capitals, Text(":")]),
    layout("Celery",            Sequel::Joined,  &[Time, Text(": "), Capitals, Text("/")]),
    layout("PHP's log",         Sequel::Joined,  &[Time, Text("] PHP "), PHP]),
    layout("MySQL",             Sequel::Joined,  &[Time, Space, Number, Space, MYSQL]),
    layout("MongoDB before 4.4", Sequel::Joined, &[Time, Space, LETTER, Space, Word, Space, Text("[")]),
    layout("java.util.logging", Sequel::Joined,  &[Time, Space, Word, Space, Word, Text("\n"), Capitals, Text(":")]),
    layout("PostgreSQL's CSV",  Sequel::Joined,  &[Time, CsvLevel]),
    layout("time and severity", Sequel::Unknown, &[Time, LevelAfterColumns(0)]),
    layout("syslog",            Sequel::Unknown, &[Time, Space, Word, Space, NameBefore('['), Number, Text("]:")]),
    layout("PostgreSQL",        Sequel::Joined,  &[Time, PostgresLevel]),
    layout("time and severity as a word", Sequel::Unknown, &[Time, Gap, LevelAsWord]),
    layout("time, names and severity", Sequel::Unknown, &[Time, LevelAfterColumns(3)]),
    layout("time on its own line", Sequel::Joined, &[Time, End]),
    layout("time",              Sequel::Unknown, &[Time]),
    layout("MySQL's slow query", Sequel::Joined, &[Text(SLOW_QUERY_TIME), Time]),
    layout("MySQL's next slow query", Sequel::Joined, &[Text(SLOW_QUERY_USER)]),
    layout("MySQL's banner",    Sequel::Joined,  &[Text("/"), Word, Text(" Version: ")]),
    layout("glog",              Sequel::Unknown, &[LETTER, Time]),
    layout("Ruby",              Sequel::Joined,  &[LETTER, Text(", "), Time]),
    layout("Redis",             Sequel::Joined,  &[Number, Text(":"), Word, Space, Time, Space, REDIS]),
    layout("Redis on a signal", Sequel::Joined,  &[Number, Text(":signal-handler ("), TimeLike("9999999999")]),
    layout("severity and time", Sequel::Unknown, &[Level, Gap, Time]),
    layout("Python",            Sequel::Unknown, &[Capitals, Text(":"), NameBefore(':')]),
    layout(".NET",              Sequel::Unknown, &[Level, Text(": "), NameBefore('['), Number, Text("]")]),
    layout("PHP's console",     Sequel::Unknown, &[Text("PHP "), PHP]),
    layout("severity",          Sequel::Unknown, &[Level]),
    layout("Rails",             Sequel::Apart,   &[Gap, Text("Started "), Word, Space, Word, Text(" for "), Word, Text(" at "), Time]),
    layout("source, time and severity", Sequel::Unknown, &[Word, Gap, Time, LevelAfterColumns(1)]),
    layout("Redis with brackets", Sequel::Joined, &[Text("["), Number, Word, Space, Time, Space, REDIS]),
];

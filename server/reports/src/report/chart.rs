//! Parses a report's `[chart]` table, which says how the result is drawn.
use metlog_document::Section;
use metlog_document::value::{ValueError, any_text, choice, list, scalar};
use toml::de::DeValue;

/// How a result is drawn. A column name that is left empty is inferred from the result.
#[derive(Debug, Clone, PartialEq, Default)]
#[allow(missing_docs, reason = "the manual describes the keys of the same names")]
pub struct Chart {
    pub kind: ChartKind,
    pub time: String,
    pub name: Option<String>,
    pub values: Vec<String>,
    pub rows: String,
    pub columns: String,
    pub unit: String,
    pub legend: String,
    pub warning: Option<f64>,
    pub critical: Option<f64>,
    pub summary: Summary,
}

/// The form of the drawing, from the key `type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "`CHART_KINDS` describes the variants")]
pub enum ChartKind {
    #[default]
    Auto,
    None,
    Number,
    Line,
    Columns,
    Bars,
    Heat,
}

/// How a series over time is reduced to one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "`SUMMARIES` describes the variants")]
pub enum Summary {
    #[default]
    Last,
    Sum,
    Mean,
    Min,
    Max,
}

/// Each kind of drawing, as `(name in a file, kind, label in the form)`.
pub const CHART_KINDS: [(&str, ChartKind, &str); 7] = [
    ("auto", ChartKind::Auto, "automatic"),
    ("line", ChartKind::Line, "lines"),
    ("columns", ChartKind::Columns, "columns"),
    ("bars", ChartKind::Bars, "bars"),
    ("heat", ChartKind::Heat, "heat map"),
    ("number", ChartKind::Number, "big number"),
    ("none", ChartKind::None, "table only"),
];

/// Each summary, as `(name in a file, summary, label in the form)`.
pub const SUMMARIES: [(&str, Summary, &str); 5] = [
    ("last", Summary::Last, "the latest value"),
    ("sum", Summary::Sum, "the total"),
    ("mean", Summary::Mean, "the mean"),
    ("min", Summary::Min, "the lowest"),
    ("max", Summary::Max, "the highest"),
];

impl Chart {
    pub(super) fn from_section(mut section: Section<'_>) -> Chart {
        section.require("type");
        let kinds = CHART_KINDS.map(|(name, kind, _)| (name, kind));
        let summaries = SUMMARIES.map(|(name, summary, _)| (name, summary));
        let chart = Chart {
            kind: section.read("type", choice(&kinds)).unwrap_or_default(),
            time: section.read("time", any_text).unwrap_or_default(),
            name: section.read("name", any_text),
            values: section.read("values", |value| list(value, scalar)).unwrap_or_default(),
            rows: section.read("rows", any_text).unwrap_or_default(),
            columns: section.read("columns", any_text).unwrap_or_default(),
            unit: section.read("unit", any_text).unwrap_or_default(),
            legend: section.read("legend", any_text).unwrap_or_default(),
            warning: section.read("warning", number),
            critical: section.read("critical", number),
            summary: section.read("summary", choice(&summaries)).unwrap_or_default(),
        };
        section.finish();
        chart
    }
}

/// Parses a finite number, which may be in quotes.
fn number(value: &DeValue<'_>) -> Result<f64, ValueError> {
    let number = scalar(value)?.trim().parse::<f64>().ok();
    number.filter(|number| number.is_finite()).ok_or_else(|| ValueError::unexpected("a number", value))
}

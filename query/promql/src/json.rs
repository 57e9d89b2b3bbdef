//! Writes the bodies of successful responses in Prometheus's JSON format.
use crate::eval::{Notes, QueryResult, Series, Shape};
use crate::number::{write_time, write_value};
use metlog_engine::{Error, ErrorKind};
use serde::Serialize;

/// Maximum size of a body: a little less than the server accepts from the worker process that evaluates the query.
const BYTES_MAX: usize = 60 << 20;

fn write(out: &mut String, value: &impl Serialize) {
    out.push_str(&serde_json::to_string(value).unwrap_or_default());
}

fn check_size(out: &str) -> Result<(), Error> {
    if out.len() <= BYTES_MAX {
        return Ok(());
    }
    let message = format!("the result exceeds {} MiB: select fewer series, or choose a longer step", BYTES_MAX >> 20);
    Err(Error::new(ErrorKind::Limit, message))
}

fn envelope(notes: &Notes, write_data: impl FnOnce(&mut String) -> Result<(), Error>) -> Result<String, Error> {
    let mut out = r#"{"status":"success","data":"#.to_owned();
    write_data(&mut out)?;
    for (key, notes) in [(r#","warnings":"#, &notes.warnings), (r#","infos":"#, &notes.infos)] {
        if !notes.is_empty() {
            out.push_str(key);
            write(&mut out, notes);
        }
    }
    out.push('}');
    check_size(&out).map(|()| out)
}

pub(crate) fn of_data(data: &impl Serialize, notes: &Notes) -> Result<String, Error> {
    envelope(notes, |out| {
        write(out, data);
        Ok(())
    })
}

/// Writes the body for a query's result. `time` is the evaluation time, which only a string result needs.
pub(crate) fn of_result(outcome: &QueryResult, time: i64) -> Result<String, Error> {
    envelope(&outcome.notes, |out| {
        match &outcome.shape {
            Shape::Scalar => {
                out.push_str(r#"{"resultType":"scalar","result":"#);
                outcome.series.iter().for_each(|series| write_samples(out, series));
            }
            Shape::Text(text) => {
                out.push_str(r#"{"resultType":"string","result":["#);
                write_time(out, time);
                out.push(',');
                write(out, text);
                out.push(']');
            }
            Shape::Vector => write_series(out, &outcome.series, "vector", [r#","value":"#, "}"])?,
            Shape::Matrix => write_series(out, &outcome.series, "matrix", [r#","values":["#, "]}"])?,
        }
        out.push('}');
        Ok(())
    })
}

fn write_series(out: &mut String, all: &[Series], kind: &str, [before, after]: [&str; 2]) -> Result<(), Error> {
    out.extend([r#"{"resultType":""#, kind, r#"","result":["#]);
    for (at, series) in all.iter().enumerate() {
        out.extend([if at == 0 { "" } else { "," }, r#"{"metric":"#]);
        write(out, &series.labels);
        out.push_str(before);
        write_samples(out, series);
        out.push_str(after);
        check_size(out)?;
    }
    out.push(']');
    Ok(())
}

fn write_samples(out: &mut String, series: &Series) {
    for (at, (time, value)) in series.times.iter().zip(&series.values).enumerate() {
        out.push_str(if at == 0 { "[" } else { ",[" });
        write_time(out, *time);
        out.push_str(",\"");
        write_value(out, *value);
        out.push_str("\"]");
    }
}

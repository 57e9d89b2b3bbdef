//! The first and last steps of parsing a message: recognises Metlog JSON, and then completes any record with the logger
//! and the fields of its source.
use super::clues;
use crate::docker;
use crate::lines::LINE_BYTES_MAX;
use crate::parse::compose::Prefix;
use crate::parse::metlog::Kind;
use crate::parse::shared::Given;
use crate::parse::{Counts, Format, Parsed, Parser, Previous, Progress, Source, Text, short};
use crate::record::{RECORD_BYTES_MAX, Record, SOURCE_FIELDS_BYTES};
use metlog_model::wire::limits::NAME_BYTES_MAX;

impl Parser {
    /// Parses joined lines as Metlog JSON, or else as any other text. `watch` is set if the file gets a plan. `watch`
    /// then holds the progress of its surveys, and the offset at which the lines end.
    ///
    /// # Errors
    /// Returns the message's clue if the message should wait for a survey.
    pub(in crate::parse) fn parse<'p>(
        &'p mut self,
        text: &'p Text,
        source: &Source,
        previous: &mut Previous,
        now: i64,
        watch: Option<(&Progress, u64)>,
    ) -> Result<Parsed<'p>, u32> {
        self.counts.lossy += u64::from(text.is_lossy);
        self.counts.truncated += u64::from(text.is_truncated);
        self.counts.carriage_returns += u64::from(memchr::memchr(b'\r', text.lines.as_bytes()).is_some());
        let trimmed = text.lines.trim_ascii_end();
        let written_at = text.runtime_time().unwrap_or(now);
        // A line with a key that the user has named is another logger's, even if it looks like Metlog JSON.
        let has_named_key = self.keys.names_any() && trimmed.starts_with('{') && self.keys.may_be_in(trimmed);
        let kind = if has_named_key {
            None
        } else {
            self.metlog.read(trimmed, self.format != Format::Lines, written_at, &mut self.record)
        };
        self.format_name = "Metlog JSON";
        match kind {
            Some(Kind::Message | Kind::Statistic) => self.counts.json += 1,
            Some(Kind::Invalid) | None => {
                self.counts.invalid_json += u64::from(kind.is_some());
                self.counts.texts += 1;
                let found = self.read(text, source, previous, written_at);
                self.note_guesses(text);
                if let Some((progress, end)) = watch {
                    let is_surveyed = end <= progress.surveyed_until;
                    let clue = self.clue(&text.lines, &found, &source.plan, is_surveyed);
                    let clue = clues::with_run(clue, &mut previous.clue, is_surveyed);
                    if let Some(clue) = clue.filter(|clue| progress.is_due(*clue, end)) {
                        return Err(clue);
                    }
                }
            }
        }
        // A message that is an item of a JSON list gets a field that says so.
        if let Some(list) = source.list {
            self.name_item(list, text, source);
        }
        Ok(self.complete(kind, text, source, now))
    }

    /// Completes one of the records that were decoded from a line of OTLP.
    pub(in crate::parse) fn adopt<'p>(
        &'p mut self,
        record: Record,
        text: &'p Text,
        source: &Source,
        now: i64,
    ) -> Parsed<'p> {
        self.record = record;
        self.counts.texts += 1;
        self.format_name = "OTLP";
        let named = match self.logger.as_deref() {
            None if self.record.logger.is_empty() => Some(source.name.as_str()),
            configured => configured,
        };
        if let Some(logger) = named {
            short(logger).clone_into(&mut self.record.logger);
        }
        self.assign_to(text.container(source));
        self.name_otlp_item(text, source);
        self.complete(None, text, source, now)
    }

    /// Counts the record, and adds the logger and the fields from its source: the container, the path and the service.
    /// `kind` is what the reader of Metlog JSON made of the line, and `None` for any other line.
    fn complete<'p>(&'p mut self, kind: Option<Kind>, text: &'p Text, source: &Source, now: i64) -> Parsed<'p> {
        let trimmed = text.lines.trim_ascii_end();
        // The envelope is what a container's runtime wrote around the line.
        let envelope = text.envelope.as_ref();
        let record = &mut self.record;
        if kind == Some(Kind::Statistic) {
            self.seen.add(self.format_name, None);
            return Parsed::Statistic(trimmed);
        }
        let is_undated = text.runtime_time().is_none() && record.timestamp == now;
        self.more.undated += u64::from(is_undated);
        self.seen.add(self.format_name, (!is_undated).then_some(record.timestamp));
        if record.bytes(NAME_BYTES_MAX) > RECORD_BYTES_MAX - SOURCE_FIELDS_BYTES {
            keep_only_line(record, text, &mut self.counts);
        }
        let is_verbatim = self.format == Format::Lines;
        // Metlog JSON names its own logger and host (its *origin*), and is then passed on as it was written.
        let mut keeps_origin = kind == Some(Kind::Message);
        // Any program may log objects with `type` and `payload`, and the rules for its logger must still apply.
        if keeps_origin && !is_verbatim {
            let container = text.container(source);
            let logger = short(self.logger.as_deref().or(container).unwrap_or(&source.name));
            if container.is_some() {
                record.assign(logger, None);
                keeps_origin = false;
            } else if record.logger.is_empty() && !logger.is_empty() {
                logger.clone_into(&mut record.logger);
                if record.hostname.as_ref().is_some_and(String::is_empty) {
                    record.hostname = None;
                }
                keeps_origin = false;
            }
        }
        // `docker compose logs` puts the container's name before each line.
        if let Some(prefix) = &text.prefix {
            record.fields.push_preferred("container", &prefix.container);
            record.fields.push_preferred(docker::SERVICE, prefix.service());
        }
        let service =
            self.service.as_deref().or(source.service.as_deref()).or(text.prefix.as_ref().map(Prefix::service));
        let is_unchanged = keeps_origin && envelope.is_none();
        let given = Given {
            envelope,
            fields: if is_verbatim { None } else { Some(&source.fields) },
            path: if is_unchanged { None } else { source.path.as_deref() },
            similar_loggers: if is_unchanged { None } else { source.similar_loggers.as_deref() },
            service: if keeps_origin { None } else { service.map(short) },
        };
        // All lines of a source have the same `given` fields, so their records share one copy.
        self.shared.add(given, &mut record.fields);
        if is_unchanged { Parsed::Json(record, trimmed) } else { Parsed::Text(record) }
    }
}

/// Shrinks a record that is too large. Keeps only the line, which contains everything that the fields do.
fn keep_only_line(record: &mut Record, text: &Text, counts: &mut Counts) {
    record.fields.clear();
    record.tokens.clear();
    record.payload.clone_from(&text.lines);
    // Decoding at most triples a line's size, so this is an OTLP batch that could not be read as OTLP.
    if record.payload.len() > 3 * LINE_BYTES_MAX {
        record.payload.truncate(text.lines.floor_char_boundary(LINE_BYTES_MAX));
        counts.truncated += u64::from(!text.is_truncated);
    }
}

//! Reads the newest messages of a search with one query, for both the list and the sample in which fields are counted.
//!
//! The query returns each message abridged, so that its memory does not depend on what was logged. A second query runs
//! only for what the page needs and was left out. That query reads only the times of the messages that it is about.
use super::facets::{CHARACTERS_MAX, Facet, is_long};
use crate::cell::Cell;
use crate::part::messages::message::{self, Message};
use crate::part::messages::{self, lookup};
use crate::part::search::Search;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use metlog_read::extract;
use metlog_reports::chart::{Field, Order};
use metlog_reports::range::{Micros, timestamp};
use std::collections::{BTreeSet, HashMap};

/// How many of the newest messages are sampled for field counts.
const SAMPLE: usize = 10_000;
/// While the query's rows do not fit into memory, their number is divided by ten, down to this.
const SAMPLE_MIN: usize = 100;
/// The most characters of an abridged message's payload.
const PAYLOAD_CHARACTERS_MAX: usize = 1_024;
/// An abridged message with more fields than this has none.
const WIDTH_MAX: usize = 64;
/// The most fields of all messages in a sample together. Of wide messages, fewer are sampled.
const ENTRIES_MAX: usize = SAMPLE * WIDTH_MAX;

/// The newest messages of a search, abridged.
pub(super) struct Newest {
    rows: ResultSet,
    /// The most messages that are sampled. `rows` has one more if further messages match.
    limit: usize,
    /// The names of the fields that the search extracts. Their values are in the columns `extracted_0` and so on.
    pub(super) extracted: Vec<String>,
}

/// The facets of the fields in a sample.
pub(super) struct Sample {
    /// The number of messages that were counted.
    pub(super) messages: u64,
    /// True if further messages match.
    pub(super) has_more: bool,
    /// The facets of the most frequent fields.
    pub(super) facets: Vec<Facet>,
    /// The number of distinct fields.
    pub(super) fields: u64,
}

/// Runs the query for `limit` rows, or for fewer if that many do not fit into memory. Also returns the limit that held.
pub(super) async fn as_many_as_fit(
    request: &RequestContext,
    mut limit: usize,
    sql: impl Fn(usize) -> String,
) -> Result<(ResultSet, usize), ViewError> {
    loop {
        match request.query(&sql(limit)).await {
            Err(error) if error.is_too_large() && limit > SAMPLE_MIN => limit = (limit / 10).max(SAMPLE_MIN),
            result => return Ok((result?, limit)),
        }
    }
}

/// Returns each row of a result as its batch and its index there.
fn places(rows: &ResultSet) -> impl Iterator<Item = (&RecordBatch, usize)> {
    rows.batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |row| (batch, row)))
}

/// Returns the keys and values in a row's column `fields`.
fn entries((batch, row): (&RecordBatch, usize)) -> impl Iterator<Item = (&str, &str)> {
    let maps = batch["fields"].as_map();
    let [keys, values] = [maps.keys(), maps.values()].map(|texts| texts.as_string::<i32>());
    let offsets = maps.value_offsets();
    let own = if maps.is_null(row) { 0..0 } else { offsets[row] as usize..offsets[row + 1] as usize };
    own.map(move |entry| (keys.value(entry), values.value(entry)))
}

fn time((batch, row): (&RecordBatch, usize)) -> Micros {
    batch["timestamp"].as_primitive::<TimestampMicrosecondType>().value(row)
}

/// Returns the number of fields that a message had before it was abridged.
fn width((batch, row): (&RecordBatch, usize)) -> usize {
    batch["width"].as_primitive::<Int64Type>().value(row) as usize
}

fn is_whole(place: (&RecordBatch, usize)) -> bool {
    let (batch, row) = place;
    !batch["is_abridged"].as_boolean().value(row) && entries(place).all(|(_, value)| !is_long(value))
}

/// Returns the SQL for a message's fields, with the values that are too long for a facet cut.
fn short_fields() -> String {
    format!("left_values(fields, {})", CHARACTERS_MAX + 1)
}

fn newest_first(search: &Search) -> String {
    Order::from_text("").sql(&search.filter)
}

impl Newest {
    pub(super) async fn read(request: &RequestContext, search: &Search) -> Result<Newest, ViewError> {
        let names = extract::all(&search.filter).into_iter().map(|it| format!("fields.{}", it.name));
        let extracted = Vec::from_iter(BTreeSet::from_iter(names));
        let has_long_text = format!("octet_length(payload) > {PAYLOAD_CHARACTERS_MAX}");
        let is_abridged = format!("({has_long_text} or cardinality(fields) > {WIDTH_MAX})");

        // A field is extracted after the sort, from only the newest messages, unless the sort lacks its text.
        let mut before_sort = String::new();
        let mut after_sort = String::new();
        for (at, name) in extracted.iter().enumerate() {
            let value = format!("left({}, {})", Field::from_search(&search.filter, name).text(), CHARACTERS_MAX + 1);
            before_sort += &format!(", case when {is_abridged} then {value} end as early_{at}");
            after_sort += &format!(", case when is_abridged then early_{at} else {value} end as extracted_{at}");
        }

        let columns = lookup::columns(
            &format!("case when {has_long_text} then left(payload, {PAYLOAD_CHARACTERS_MAX}) else payload end"),
            &format!("case when cardinality(fields) <= {WIDTH_MAX} then {} end", short_fields()),
        );
        let condition = search.condition(request);
        let order = newest_first(search);
        let sql = |limit: usize| {
            format!(
                "select *{after_sort} from ( \
                   select {columns}, {is_abridged} as is_abridged, \
                     cast(cardinality(fields) as bigint) as width{before_sort} \
                   from messages where {condition} order by {order} limit {}) \
                 order by {order}",
                limit + 1
            )
        };
        let (rows, limit) = as_many_as_fit(request, SAMPLE, sql).await?;
        Ok(Newest { rows, limit, extracted })
    }

    /// True if more messages match than are sampled.
    pub(super) fn has_more(&self) -> bool {
        self.rows.len() > self.limit
    }

    /// Returns the whole messages for a page of the list, which must be in the order of the newest first.
    pub(super) async fn page(&self, request: &RequestContext, search: &Search) -> Result<Vec<Message>, ViewError> {
        let wanted = messages::wanted(request);
        if self.has_more() && wanted.end > self.rows.len() {
            return messages::read(request, search).await;
        }
        let listed = Vec::from_iter(places(&self.rows).skip(wanted.start).take(wanted.len()));
        if listed.iter().copied().all(is_whole) {
            return message::from_rows(&Vec::from_iter(listed.iter().map(|(batch, row)| batch.slice(*row, 1))));
        }

        let times = BTreeSet::from_iter(listed.iter().copied().map(time));
        let skip = places(&self.rows).take(wanted.start).filter(|place| times.contains(&time(*place))).count();
        let times = Vec::from_iter(times.into_iter().map(timestamp));
        let condition = format!(
            "timestamp >= {} and timestamp <= {} and timestamp in ({}) and {}",
            times[0],
            times[times.len() - 1],
            times.join(", "),
            search.condition(request)
        );
        lookup::page(request, &condition, &newest_first(search), wanted.len(), skip).await
    }

    /// Counts the values of the fields that the search extracts from the text.
    pub(super) fn extracted_facets(&self) -> Vec<Facet> {
        let facet = |(at, name): (usize, &String)| {
            let column = format!("extracted_{at}");
            let cells = places(&self.rows).take(self.limit).map(|(batch, row)| Cell::of(&batch[&*column], row));
            let values = Vec::from_iter(cells.filter(|cell| *cell != Cell::Null).map(|cell| cell.text()));
            Facet::from_counts(name.clone(), values.iter().map(|value| (value.as_str(), 1)))
        };
        self.extracted.iter().enumerate().map(facet).collect()
    }

    /// Counts the values of the `fields_max` most frequent fields.
    pub(super) async fn sample(
        &self,
        request: &RequestContext,
        search: &Search,
        fields_max: usize,
    ) -> Result<Sample, ViewError> {
        let mut sampled = Vec::from_iter(places(&self.rows).take(self.limit));
        if sampled.iter().all(|place| width(*place) <= WIDTH_MAX) {
            return Ok(Sample::new(&sampled, self.has_more(), fields_max));
        }

        let mut room = ENTRIES_MAX;
        let fitting =
            sampled.iter().take_while(|place| room.checked_sub(width(**place)).map(|left| room = left).is_some());
        sampled.truncate(fitting.count().max(1));
        let sql = |limit: usize| {
            format!(
                "select {} as fields from messages where timestamp >= {} and {} order by timestamp desc limit {limit}",
                short_fields(),
                timestamp(time(sampled[limit - 1])),
                search.condition(request)
            )
        };
        let (rows, limit) = as_many_as_fit(request, sampled.len(), sql).await?;
        Ok(Sample::new(&Vec::from_iter(places(&rows)), limit < self.rows.len(), fields_max))
    }
}

impl Sample {
    fn new(messages: &[(&RecordBatch, usize)], has_more: bool, fields_max: usize) -> Sample {
        let mut by_key: HashMap<&str, Vec<&str>> = HashMap::new();
        for (key, value) in messages.iter().copied().flat_map(entries) {
            by_key.entry(key).or_default().push(value);
        }
        let fields = by_key.len() as u64;

        let mut frequent = Vec::from_iter(by_key.into_iter().filter(|(key, _)| !is_long(key)));
        frequent.sort_unstable_by(|(one, own), (two, other)| other.len().cmp(&own.len()).then_with(|| one.cmp(two)));
        let facets = frequent.into_iter().take(fields_max).map(|(key, values)| {
            Facet::from_counts(format!("fields.{key}"), values.into_iter().map(|value| (value, 1)))
        });
        Sample { messages: messages.len() as u64, has_more, facets: facets.collect(), fields }
    }
}

//! Conditions on the tags of a series of `metrics`, which narrow a [scan](crate::SeriesScan).
use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::error::ArrowError;
use metlog_catalog::series::directory::{Part, RunTexts};
use metlog_catalog::series::{Tags, Texts};
use std::fmt;
use std::sync::Arc;

type Test = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// A condition that a series has a certain tag.
///
/// Query languages rename tags, so keys and values are tested by functions. They also combine the tags that get the same
/// name. So a series with several such tags passes, and the caller must still test each series that it gets.
#[derive(Clone)]
pub struct TagCondition {
    is_key: Test,
    accepts: Test,
    accepts_hostname: Option<Test>,
}

impl fmt::Debug for TagCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TagCondition").finish_non_exhaustive()
    }
}

impl TagCondition {
    /// Creates a condition that a tag's key passes `is_key`, and that its value passes `accepts`.
    pub fn new(
        is_key: impl Fn(&str) -> bool + Send + Sync + 'static,
        accepts: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> TagCondition {
        TagCondition { is_key: Arc::new(is_key), accepts: Arc::new(accepts), accepts_hostname: None }
    }

    /// Widens the condition to the series whose host name passes `accepts`.
    pub fn or_hostname(self, accepts: impl Fn(&str) -> bool + Send + Sync + 'static) -> TagCondition {
        TagCondition { accepts_hostname: Some(Arc::new(accepts)), ..self }
    }

    /// Returns the columns that [`TagCondition::test`] reads.
    pub(crate) fn columns(&self) -> &'static [&'static str] {
        if self.accepts_hostname.is_some() { &["tags", "hostname"] } else { &["tags"] }
    }

    /// Tests each row. The texts may be dictionary arrays, and each is then tested once.
    pub(crate) fn test(&self, rows: &RecordBatch) -> Result<BooleanBuffer, ArrowError> {
        let tags = Tags::new(rows)?;
        let hostnames = self.accepts_hostname.as_ref().map(|_| Texts::from_column(rows, "hostname")).transpose()?;
        let [mut keys, mut values, mut hosts] = <[Verdicts; 3]>::default();
        let test = |verdicts: &mut Verdicts, texts: &Texts<'_>, at: usize, test: &Test| {
            verdicts.get(texts.number(at).map_or(0, |number| number + 1), || test(texts.get(at).unwrap_or_default()))
        };
        Ok(BooleanBuffer::collect_bool(rows.num_rows(), |row| {
            let named = tags.entries(row).filter(|at| test(&mut keys, &tags.keys, *at, &self.is_key));
            let of_host = hostnames.as_ref().zip(self.accepts_hostname.as_ref());
            passes(named, |at| test(&mut values, &tags.values, at, &self.accepts))
                || of_host.is_some_and(|(texts, accepts)| test(&mut hosts, texts, row, accepts))
        }))
    }

    /// Returns a function that tests the runs of a directory's part.
    pub(crate) fn for_runs<'p>(&'p self, part: &'p Part) -> impl FnMut(RunTexts<'_>) -> bool + 'p {
        let [mut keys, mut values, mut hosts] = <[Verdicts; 3]>::default();
        move |run| {
            let test = |verdicts: &mut Verdicts, number: u32, test: &Test| {
                verdicts.get(number as usize, || test(part.text(number).unwrap_or_default()))
            };
            let named = run.tags.iter().filter(|[key, _]| test(&mut keys, *key, &self.is_key));
            passes(named, |[_, value]| test(&mut values, *value, &self.accepts))
                || self.accepts_hostname.as_ref().is_some_and(|accepts| test(&mut hosts, run.hostname, accepts))
        }
    }
}

/// True if a series passes, given its tags whose keys have passed.
fn passes<T>(mut named: impl Iterator<Item = T>, accepts: impl FnOnce(T) -> bool) -> bool {
    named.next().is_some_and(|tag| named.next().is_some() || accepts(tag))
}

/// The results of a test so far, by the number of the tested text.
#[derive(Default)]
pub(crate) struct Verdicts(Vec<Option<bool>>);

impl Verdicts {
    #[inline]
    pub(crate) fn get(&mut self, number: usize, test: impl FnOnce() -> bool) -> bool {
        if number >= self.0.len() {
            self.0.resize(2 * number + 1, None);
        }
        *self.0[number].get_or_insert_with(test)
    }
}

//! Chooses the operations that are judged by themselves. The others of a service are judged together, which keeps the
//! figures few even if every span has a name of its own.
use super::warehouse::{Error, Warehouse, one_of, select, within};
use crate::judge::figures::Micros;
use metlog_model::time::MINUTE;
use std::collections::BTreeMap;
use std::ops::Range;

/// An operation with fewer spans has too little of a past.
const SPANS_MIN: f64 = 40.0;
/// The busiest operations are chosen until they may have so many rows of figures, or take so much of a query's text.
const ROWS_MAX: f64 = 40_000.0;
const TEXT_BYTES_MAX: usize = 24_000;
/// A service with more names than this has IDs in them.
const NAMES_MAX: usize = 1_000;
const COUNTED_MAX: usize = 20_000;

struct Counted {
    service: String,
    name: String,
    spans: f64,
    jobs: f64,
}

/// The operations of some spans. By default, none is judged by itself.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    /// Each is a service, a space and a name.
    operations: Vec<String>,
    services_with_ids: Vec<String>,
    /// The number of producers' and consumers' spans.
    pub(super) jobs: f64,
}

impl Chosen {
    /// Those among the spans of a time that meet a condition.
    pub(super) async fn read(
        warehouse: &dyn Warehouse,
        time: &Range<Micros>,
        condition: &str,
    ) -> Result<Chosen, Error> {
        let sql = format!(
            "select service, name, count(*) as spans, count(*) filter (where kind in ('producer', 'consumer')) as jobs \
             from spans where {} and {condition} group by 1, 2 order by spans desc, 1, 2 limit {COUNTED_MAX}",
            within(time)
        );
        let counted = select(warehouse, sql, |row| {
            Ok(Counted {
                service: row.text("service")?,
                name: row.text("name")?,
                spans: row.number("spans")?,
                jobs: row.number("jobs")?,
            })
        });
        Ok(Chosen::new(&counted.await?, ((time.end - time.start) / MINUTE) as f64))
    }

    /// `counted` has the busiest first.
    fn new(counted: &[Counted], minutes: f64) -> Chosen {
        let mut names: BTreeMap<&String, usize> = BTreeMap::new();
        counted.iter().for_each(|it| *names.entry(&it.service).or_default() += 1);
        names.retain(|_, count| *count > NAMES_MAX);
        let mut operations = Vec::new();
        let mut rows = 0.0;
        let mut bytes = 0;
        for it in counted.iter().filter(|it| it.spans >= SPANS_MIN && !names.contains_key(&it.service)) {
            let operation = format!("{} {}", it.service, it.name);
            if rows < ROWS_MAX && bytes + operation.len() <= TEXT_BYTES_MAX {
                rows += it.spans.min(minutes);
                bytes += operation.len();
                operations.push(operation);
            }
        }
        let jobs = counted.iter().map(|it| it.jobs).sum();
        Chosen { operations, services_with_ids: names.into_keys().cloned().collect(), jobs }
    }

    /// The SQL for the name by which spans are first counted. It rarely changes, so those counts stay cached.
    pub(super) fn span_name(&self) -> String {
        if self.operations.is_empty() {
            return "''".to_owned();
        }
        format!("case when {} then '' else name end", one_of("service", &self.services_with_ids))
    }

    /// The SQL for the operation of such a count, which has the columns `service` and `span_name`.
    pub(super) fn operation(&self) -> String {
        format!("case when {} then span_name else '' end", one_of("concat(service, ' ', span_name)", &self.operations))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_names_and_names_with_ids_are_not_judged_alone() {
        let counted =
            |service: &str, name: String, spans| Counted { service: service.to_owned(), name, spans, jobs: 0.0 };
        let mut all = Vec::from_iter((0..2_000).map(|id| counted("users", format!("GET /{id}"), 900.0)));
        all.extend([
            counted("web", "x".repeat(70_000), 600.0),
            counted("web", "GET /".into(), 500.0),
            counted("web", "GET /rare".into(), 3.0),
        ]);
        let chosen = Chosen::new(&all, 180.0);
        assert_eq!(chosen.operations, ["web GET /"]);
        assert_eq!(chosen.services_with_ids, ["users"]);
    }
}

//! Finds the damaged and missing objects of a table, and mends them.
use crate::error::{Error, Result};
use crate::record::{self, Record, Records};
use crate::view::View;
use crate::{Kept, object, table_name, until_unopposed};
use futures::StreamExt;
use metlog_catalog::Defect;
use metlog_runtime::boxed;
use std::collections::BTreeSet;

/// Where the objects go whose loss is accepted.
const DAMAGED: &str = "damaged";

/// What reading all of a table has shown.
#[derive(Debug, Default)]
pub struct Inspection {
    /// The number of objects read.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// What is wrong.
    pub problems: Vec<Problem>,
}

/// What is wrong with one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The object's key in the warehouse.
    pub key: String,
    /// The kind of problem.
    pub defect: Defect,
    /// The evidence, in words for the user.
    pub reason: String,
    fix: Fix,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fix {
    /// Commit the newest sound version of the record again, and delete this one.
    Record,
    Settle,
    /// Write the object of the period with this start from the bundle.
    FromBundle(i64),
    /// Only a backup has the rows of the period with this start.
    Lost(i64),
    /// The store does not deliver the object, which may well be sound.
    Unknown,
}

impl Problem {
    /// Returns the problem that an error stands for, or the error if it is not about one object.
    fn from_error(error: Error, fix: Fix) -> Result<Problem> {
        match error {
            Error::Damaged { key, reason } => Ok(Problem { key, defect: Defect::Damaged, reason, fix }),
            Error::Missing(key) => {
                Ok(Problem { key, defect: Defect::Missing, reason: "the table needs it".to_owned(), fix })
            }
            Error::Store(metlog_catalog::Error::Refused { key, cause }) => {
                Ok(Problem { key, defect: Defect::Refused, reason: cause.to_string(), fix: Fix::Unknown })
            }
            other => Err(other),
        }
    }

    /// True if [`Kept::repair`] can mend the object.
    pub fn is_repairable(&self) -> bool {
        !matches!(self.fix, Fix::Lost(_) | Fix::Unknown)
    }
}

impl Kept {
    /// Reads all of a table, and writes nothing.
    ///
    /// # Errors
    /// If the store fails, or the table keeps changing.
    #[boxed]
    pub async fn inspect(&self, name: &str) -> Result<Inspection> {
        Ok(until_unopposed!(self.look(name).await)?.1)
    }

    /// Mends what can be mended, and settles the table.
    ///
    /// # Errors
    /// As for [`Kept::inspect`].
    #[boxed]
    pub async fn repair(&self, name: &str) -> Result<()> {
        let (view, inspection) = until_unopposed!(self.look(name).await)?;
        let bundle = view.sound_bundle().await?;
        let schema = view.stored_schema();
        if inspection.problems.iter().any(|problem| problem.fix == Fix::Record) {
            view.records.commit(&view.record).await?;
        }
        for problem in &inspection.problems {
            match (problem.fix, &bundle) {
                (Fix::Record, _) if problem.defect == Defect::Damaged => {
                    self.storage.delete(vec![self.storage.path(&problem.key)]).await?;
                }
                (Fix::FromBundle(start), Some(bundle)) => {
                    let rows = bundle.rows(&BTreeSet::from([start]), &schema)?;
                    self.storage.put(&problem.key, object::encode(&schema, &rows, &[])?).await?;
                }
                _ => (),
            }
        }
        if inspection.problems.iter().any(|problem| problem.fix == Fix::Unknown) {
            return Ok(());
        }
        self.settle(name).await
    }

    /// Takes the periods that cannot be repaired out of the table. Damaged objects move to `damaged/`.
    ///
    /// # Errors
    /// As for [`Kept::inspect`].
    #[boxed]
    pub async fn accept_losses(&self, name: &str) -> Result<()> {
        for problem in self.inspect(name).await?.problems {
            let Fix::Lost(start) = problem.fix else { continue };
            if problem.defect == Defect::Damaged {
                self.storage.copy(&problem.key, &format!("{DAMAGED}/{}", problem.key)).await?;
                self.storage.delete(vec![self.storage.path(&problem.key)]).await?;
            }
            record::change(&self.storage, &table_name(name), &|record| {
                record.periods.retain(|other, _| *other != start)
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the table by its newest sound record, and what is wrong with it.
    async fn look(&self, name: &str) -> Result<(View, Inspection)> {
        let name = table_name(name);
        let records = Records::list(&self.storage, &name).await?;
        let mut found = Inspection::default();
        let mut record = Record::default();
        for version in records.versions.clone() {
            match records.read(version).await {
                Ok(sound) => record = sound,
                Err(error) => found.problems.push(Problem::from_error(error, Fix::Record)?),
            }
        }
        let view = View::new(&self.storage, name, records, record).with_listing().await?;
        if view.records.versions.is_empty() && !view.periods.is_empty() {
            found.problems.push(Problem::from_error(Error::Missing(view.records.key(1)), Fix::Record)?);
        }

        look_at_periods(&view, &mut found).await?;
        // A period that has just expired looks missing.
        if !found.problems.is_empty()
            && Records::list(&self.storage, &view.name).await?.newest() != view.records.newest()
        {
            return Err(Error::Conflict);
        }
        Ok((view, found))
    }
}

async fn look_at_periods(view: &View, found: &mut Inspection) -> Result<()> {
    let bundle = match view.bundle().await {
        Ok(bundle) => bundle,
        Err(error) => {
            found.problems.push(Problem::from_error(error, Fix::Settle)?);
            None
        }
    };
    found.objects += u64::from(bundle.is_some());
    found.bytes += bundle.as_ref().map_or(0, |bundle| bundle.size());

    let mut objects = view.fetch(view.periods.keys().copied().collect());
    while let Some((start, bytes)) = objects.next().await {
        found.objects += u64::from(bytes.is_ok());
        found.bytes += bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let key = view.key(start);
        let batches = match bytes.and_then(|bytes| object::decode(&key, bytes, &|_| true)) {
            Ok((_, batches)) => batches,
            Err(error) => {
                let version = view.record.periods.get(&start).and_then(|entry| entry.version.as_ref());
                let is_bundled = bundle.as_ref().is_some_and(|bundle| bundle.has(start, version));
                let fix = if is_bundled { Fix::FromBundle(start) } else { Fix::Lost(start) };
                found.problems.push(Problem::from_error(error, fix)?);
                continue;
            }
        };

        let rows = object::row_count(&batches);
        let left = batches.into_iter().map(|rows| view.record.without_erased(rows)).collect::<Result<Vec<_>>>()?;
        if object::row_count(&left) < rows {
            found
                .problems
                .push(Problem::from_error(Error::damaged(&key, &"it has rows that were erased"), Fix::Settle)?);
        }
    }
    Ok(())
}

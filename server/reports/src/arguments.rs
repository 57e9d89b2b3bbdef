//! Reads the *arguments* with which a script runs a report or a query: a time range, a zone, and the values of
//! parameters. Unlike a page, a script shows no form, so nothing falls back to a default after a mistake.
use crate::calendar::Calendar;
use crate::parameter::{self, Filled, Value, of_range, sql_list};
use crate::range::{Micros, Range};
use crate::report::is_built_in;
use metlog_engine::{Error, ErrorKind, TimeFrame};

/// The arguments of a report or a query, as they were typed.
#[derive(Debug, Clone, Default)]
pub struct Arguments {
    /// The start of the time range.
    pub from: Option<String>,
    /// The end of the time range.
    pub to: Option<String>,
    /// The name of the zone in which days begin.
    pub zone: Option<String>,
    /// The values of parameters. A name is repeated for each further value.
    pub values: Vec<(String, String)>,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Request, message)
}

/// Returns true if SQL has a parameter of the time range.
pub fn has_range(sql: &str) -> bool {
    parameter::names(sql).iter().any(|name| ["from", "to", "bucket"].contains(name))
}

impl Arguments {
    /// Sorts names and values, such as a URL's, into range, zone and values.
    ///
    /// # Errors
    /// If an end of the range, or the zone, is given twice.
    pub fn from_pairs(pairs: &[(String, String)]) -> Result<Arguments, Error> {
        let mut arguments = Arguments::default();
        for (name, value) in pairs {
            let place = match name.as_str() {
                "from" => &mut arguments.from,
                "to" => &mut arguments.to,
                "zone" => &mut arguments.zone,
                _ => {
                    arguments.values.push((name.clone(), value.clone()));
                    continue;
                }
            };
            if place.replace(value.clone()).is_some() {
                return Err(invalid(format!("`{name}` is given twice")));
            }
        }
        Ok(arguments)
    }

    /// Returns the calendar of the zone, if there is one.
    ///
    /// # Errors
    /// If the zone is unknown.
    pub fn calendar(&self) -> Result<Option<Calendar>, Error> {
        let Some(zone) = &self.zone else { return Ok(None) };
        let known = Calendar::from_name(zone).or_else(|| zone.eq_ignore_ascii_case("utc").then(Calendar::default));
        let unknown = || invalid(format!("the time zone `{zone}` is unknown: write utc, or a name such as Asia/Tokyo"));
        known.map(Some).ok_or_else(unknown)
    }

    /// Returns the time range, if there is one. Without `to`, it ends now.
    ///
    /// # Errors
    /// If the range is invalid, or has only an end.
    pub fn range(&self, calendar: Calendar, now: Micros) -> Result<Option<Range>, Error> {
        let range = match (&self.from, &self.to) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err(invalid("the time range has no start: give `from` too")),
            (Some(from), to) => Range::read_in(calendar, from, to.as_deref().unwrap_or("now"), now),
        };
        range.map(Some).map_err(|error| invalid(error.to_string()))
    }

    /// Returns the arguments that SQL has a use for.
    #[must_use]
    pub fn used_by(&self, sql: &str) -> Arguments {
        let names = parameter::names(sql);
        let mut used = self.clone();
        used.values.retain(|(name, _)| names.contains(&name.as_str()) && !is_built_in(name));
        // A report that the SQL reads may use the range. If in doubt, the range is kept.
        if !has_range(sql) && !sql.to_ascii_lowercase().contains("reports") {
            used.from = None;
            used.to = None;
        }
        used
    }

    /// Checks the arguments for SQL. One that is ignored would make the result look narrower than it is.
    ///
    /// # Errors
    /// If the range or the zone is invalid, or the SQL has no use for the range or for a value.
    pub fn check(&self, sql: &str, now: Micros) -> Result<(), Error> {
        let range = self.range(self.calendar()?.unwrap_or_default(), now)?;
        let used = self.used_by(sql);
        if range.is_some() && used.from.is_none() {
            return Err(invalid(
                "the query ignores the time range: add `where timestamp >= :from and timestamp < :to`",
            ));
        }
        match self.values.iter().find(|value| !used.values.contains(value)) {
            Some((name, _)) if is_built_in(name) => Err(invalid(format!("`{name}` is a built-in parameter"))),
            Some((name, _)) => Err(invalid(format!("the query has no parameter `:{name}`"))),
            None => Ok(()),
        }
    }

    /// Fills the arguments into SQL, and also returns the range and zone for the reports that it reads. A value becomes
    /// a text, and several become a list for `in (…)`. A parameter without a value is left for the engine to refuse.
    ///
    /// # Errors
    /// If the range or the zone is invalid.
    pub fn fill(&self, sql: &str, now: Micros) -> Result<(Filled, TimeFrame), Error> {
        let calendar = self.calendar()?;
        let range = self.range(calendar.unwrap_or_default(), now)?;

        let mut values = range.as_ref().map(of_range).unwrap_or_default();
        if range.is_some() || calendar.is_some() {
            values.push(parameter::time_zone(calendar.unwrap_or_default()));
        }
        values.extend(self.values.iter().map(|(name, text)| (name.clone(), Value::Text(text.clone()))));
        let write = |wanted: &str| {
            let all = Vec::from_iter(values.iter().filter(|(name, _)| name == wanted).map(|(_, value)| value.clone()));
            (!all.is_empty()).then(|| sql_list(&all))
        };

        let frame = TimeFrame { range: range.map(|it| (it.start, it.end)), zone: calendar.map(Calendar::name) };
        Ok((parameter::fill_with(sql, write), frame))
    }
}

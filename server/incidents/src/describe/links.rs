//! Builds links to the web UI, with the filters and the time range that show the rows behind a claim in an incident's
//! description. Most links are about one [`Finding`].
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure};
use crate::judge::incidents::Trouble;
use crate::judge::rules::Symptom;
use crate::judge::system::{Source, System};
use crate::judge::tally::Bad;
use crate::read::warehouse::iso;
use crate::requests::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS};
use metlog_filter::{Operator, environment, term};
use metlog_model::table::Table;
use metlog_model::time::{MINUTE, SECOND, minute_of};
use std::collections::BTreeSet;

/// If a service's traffic has stopped or dropped, the link's time range starts this long before, so that the page also
/// shows the earlier traffic.
const BEFORE_SILENCE: Micros = 10 * MINUTE;
/// A link that compares bad spans with good ones starts this long before the incident, since there may be hardly any
/// good spans during it.
const BEFORE_COMPARISON: Micros = 15 * MINUTE;

/// A link to a page of the web UI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The path of the page, such as `/traces`.
    pub path: &'static str,
    /// The query parameters, such as `filter`, `from` and `to`.
    pub parameters: Vec<(&'static str, String)>,
    /// A section of the page, such as `#versions`, or the empty string.
    pub fragment: &'static str,
}

/// Returns the only environment of a trouble, if the rows that show the trouble also come from other environments.
pub(super) fn environment_of<'t>(system: &System, trouble: &'t Trouble) -> Option<&'t str> {
    let mut names = trouble.current().flat_map(|finding| &finding.environments);
    let name = names.next().filter(|first| !first.is_empty() && names.all(|other| other == *first))?;

    let finding = &trouble.worst().finding;
    let sent = system.services.get(&finding.service)?;
    let measured = match finding.measure {
        Measure::Messages => vec![&sent.messages_by_environment],
        Measure::Calls(peer) => system.peers[peer].calls.values().collect(),
        Measure::Requests | Measure::Waits => vec![&sent.requests, &sent.earlier.requests],
    };
    let all = BTreeSet::from_iter(measured.into_iter().flatten().map(|(it, _)| &it.environment));
    (all.len() > 1 && all.contains(name)).then_some(name)
}

/// Builds the links about one finding of a trouble. All of them keep to the trouble's environment.
#[derive(Clone, Copy)]
pub(super) struct Links<'l> {
    system: &'l System,
    finding: &'l Finding,
    environment: Option<&'l str>,
}

impl<'l> Links<'l> {
    /// Takes the trouble's worst finding.
    pub(super) fn new(system: &'l System, trouble: &'l Trouble) -> Links<'l> {
        Links { system, finding: &trouble.worst().finding, environment: environment_of(system, trouble) }
    }

    /// Takes another finding of the same trouble.
    pub(super) fn about(self, finding: &'l Finding) -> Links<'l> {
        Links { finding, ..self }
    }

    pub(super) fn service(self, name: &str) -> Link {
        let mut parameters = vec![("service", name.to_owned())];
        parameters.extend(self.environment.map(|name| ("environment", name.to_owned())));
        Link { path: "/services", parameters, fragment: "" }
    }

    pub(super) fn exception(self, id: &str) -> Link {
        // Messages that name no environment would be missed in any, so the link then says that it wants none.
        let has_unnamed =
            self.system.services.get(&self.finding.service).and_then(|sent| sent.messages_in("")).is_some();
        let environment = if has_unnamed { Some("") } else { self.of_spans().environment };

        let mut parameters = vec![("service", self.finding.service.clone()), ("id", id.to_owned())];
        parameters.extend(environment.map(|name| ("environment", name.to_owned())));
        self.during("/exceptions/one", parameters)
    }

    /// Returns a link to the calls to a peer that match the filter `more`. `peer` is an index into `system.peers`.
    pub(super) fn calls(self, peer: usize, more: &str) -> Link {
        self.spans(joined(&[&self.system.peers[peer].search(), &self.in_environment(Table::Spans), more]))
    }

    /// Returns a link to the rows behind the finding. The filter `more` further restricts requests and jobs.
    pub(super) fn rows(self, more: &str) -> Link {
        let Links { system, finding, .. } = self;
        let messages = |terms: &[&str]| self.during("/messages", vec![("filter", self.filter(Table::Messages, terms))]);
        let spans = |terms: &[&str]| self.spans(self.of_spans().filter(Table::Spans, terms));

        match (finding.measure, system.services.get(&finding.service).map(|sent| &sent.source)) {
            (Measure::Calls(peer), _) => self.calls(peer, &self.bad().unwrap_or_default()),
            (Measure::Messages, _) => messages(&[self.only(Symptom::MoreErrors, ERRORS)]),
            (Measure::Waits, _) => spans(&["kind=consumer", more]),
            (_, Some(Source::AccessLog)) => messages(&[ACCESSES, more, self.only(Symptom::Failing, FAILED_ACCESSES)]),
            (_, Some(Source::Timer(name))) => match &system.services[&finding.service].charts {
                Some(charts) => {
                    let chart = if finding.episode.symptom == Symptom::Slow { &charts.p95 } else { &charts.rates };
                    self.during("/explore", vec![("promql", chart.clone())])
                }
                None => {
                    self.during("/series", vec![("find", self.filter(Table::Metrics, &[])), ("name", name.clone())])
                }
            },
            _ => spans(&[REQUESTS, more, self.only(Symptom::Failing, "status=error")]),
        }
    }

    /// Returns a link that compares the finding's bad spans with the service's other spans of the same kind.
    pub(super) fn comparison(self) -> Option<Link> {
        let kind = match self.finding.measure {
            Measure::Requests if self.system.services.get(&self.finding.service)?.is_traced => REQUESTS,
            Measure::Calls(_) => "(kind=client or kind=producer)",
            _ => return None,
        };

        let mut parameters = vec![("base", self.of_spans().filter(Table::Spans, &[kind])), ("filter", self.bad()?)];
        parameters.extend(self.time_range(BEFORE_COMPARISON));
        Some(Link { path: "/traces/compare", parameters, fragment: "" })
    }

    /// Drops an environment that only the service's timer or access log names.
    fn of_spans(self) -> Links<'l> {
        Links { environment: self.environment.filter(|_| !self.finding.has_own_environment), ..self }
    }

    fn spans(self, filter: String) -> Link {
        let sort = self.only(Symptom::Slow, "longest").to_owned();
        self.during("/traces", vec![("filter", filter), ("results", "spans".to_owned()), ("sort", sort)])
    }

    /// Returns a link to a page, with the time range of the finding. The range starts at least a minute early, because
    /// the first bad requests may have been too few to be noticed.
    fn during(self, path: &'static str, mut parameters: Vec<(&'static str, String)>) -> Link {
        let lead = if self.finding.episode.symptom.lacks_rows() { BEFORE_SILENCE } else { MINUTE };
        parameters.extend(self.time_range(lead));
        Link { path, parameters, fragment: "" }
    }

    /// Returns `from` and `to`, in whole seconds, for the time of the finding and a `lead` before that time.
    fn time_range(self, lead: Micros) -> [(&'static str, String); 2] {
        let start = minute_of(self.finding.episode.since) - lead;
        let end = self.finding.episode.until.unwrap_or(self.system.observed.end);
        [("from", iso(start)), ("to", iso((end + SECOND - 1).div_euclid(SECOND) * SECOND))]
    }

    /// Returns `text` if the finding has this symptom, and otherwise the empty string.
    fn only(self, symptom: Symptom, text: &'static str) -> &'static str {
        if self.finding.episode.symptom == symptom { text } else { "" }
    }

    /// Returns the filter for the finding's bad spans.
    fn bad(self) -> Option<String> {
        Some(match self.finding.worst_operations().first()?.1.criterion {
            Bad::Failed => "status=error".to_owned(),
            Bad::SlowerThan(ms) => format!("duration_nanos>{:.0}", ms * 1e6),
        })
    }

    fn in_environment(self, table: Table) -> String {
        self.environment.map(|name| environment::search(table, name)).unwrap_or_default()
    }

    /// Returns the filter for the rows of the finding's service that match all `terms`.
    fn filter(self, table: Table, terms: &[&str]) -> String {
        let service = term("service", Operator::Equal, &self.finding.service);
        joined(&[&service, &self.in_environment(table), &joined(terms)])
    }
}

fn joined(terms: &[&str]) -> String {
    Vec::from_iter(terms.iter().copied().filter(|term| !term.is_empty())).join(" ")
}

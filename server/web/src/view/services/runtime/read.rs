//! Finds which standard metrics (the well-known ones in `standards`, such as CPU and memory) a service and the
//! service's hosts have sent.
use super::standards::{STANDARDS, Standard};
use crate::part::style::promql_label;
use crate::query::ViewError;
use crate::view::services::service::Service;
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::{Keys, scraped_among};
use serde::Deserialize;
use std::collections::BTreeSet;

/// The labels that can name a series' host.
///
/// `instance` is the address that was scraped. `scraped_by` names the listener that did the scraping, which is usually
/// named after its host. `host_name` is sent by OpenTelemetry (OTLP) clients.
const HOST_LABELS: [&str; 3] = ["instance", "scraped_by", "host_name"];
/// The most hosts whose charts are shown.
const HOSTS_MAX: usize = 20;
/// A host with a longer name is left out, which keeps the host's regular expression within a filter's size limit.
const HOST_CHARACTERS_MAX: usize = 190;
/// The most bytes in the search for all hosts, which must also fit into a filter.
const HOST_SEARCH_BYTES_MAX: usize = 3_900;

/// A standard metric that was sent, with the keys that describe the metric's chart.
pub(super) struct Found {
    pub(super) standard: &'static Standard,
    pub(super) keys: Keys,
}

#[derive(Deserialize)]
struct Sample {
    series: String,
}

pub(super) async fn all(service: &Service) -> Result<Vec<Found>, ViewError> {
    // Find the service's own series by the label `job`, which OTLP writes as `service` or `namespace/service`.
    let own =
        term("tags.job", Operator::Matches, &format!("(^|/){}$", regex::escape(&service.name).replace('"', "\\x22")));
    let own = format!("{own} {}", service.in_environment(Table::Metrics));
    let mut found = among(service, &Vec::from_iter(&STANDARDS), own.trim_end(), "instance").await?;
    // If these series include no metrics of hosts, look for such metrics under the names of the hosts that the service
    // runs on. Use the first label that gives any.
    let of_hosts = Vec::from_iter(STANDARDS.iter().filter(|standard| standard.is_of_host));
    let has_hosts = |found: &[Found]| found.iter().any(|found| found.standard.is_of_host);
    let hosts = if has_hosts(&found) { Vec::new() } else { hosts(service).await? };
    for label in HOST_LABELS {
        if !hosts.is_empty() && !has_hosts(&found) {
            found.extend(among(service, &of_hosts, &host_search(label, &hosts), label).await?);
        }
    }
    Ok(found)
}

/// Returns a search for the series whose `label` names one of `hosts`. Hosts that do not fit into the search are left
/// out.
fn host_search(label: &str, hosts: &[String]) -> String {
    let mut search = String::new();
    for host in hosts {
        // Accept any separator, because in `scraped_by` a host such as `web.example` is written `web_example`.
        let name = host.replace(|c: char| !c.is_ascii_alphanumeric(), "[-._]");
        let one = term(&format!("tags.{label}"), Operator::Matches, &format!("^{name}(:[0-9]+)?$"));
        if search.len() + one.len() <= HOST_SEARCH_BYTES_MAX {
            search = if search.is_empty() { one } else { format!("{search} or {one}") };
        }
    }
    format!("({search})")
}

/// Returns the hosts that the service's messages and spans come from.
async fn hosts(service: &Service) -> Result<Vec<String>, ViewError> {
    let sql = format!(
        "select host from ({} union {}) where length(host) between 1 and {HOST_CHARACTERS_MAX} \
         order by 1 limit {HOSTS_MAX}",
        service.distinct(Table::Messages, "hostname", "host")?,
        service.distinct(Table::Spans, "resource_attributes['host.name']", "host")?
    );
    Ok(service.request.query(&sql).await?.texts())
}

/// Returns those of `standards` that have series matching `search`. Their charts get a line for each value of the label
/// `by`.
async fn among(
    service: &Service,
    standards: &[&'static Standard],
    search: &str,
    by: &str,
) -> Result<Vec<Found>, ViewError> {
    let request = &service.request;
    let names = Vec::from_iter(standards.iter().flat_map(|standard| standard.metrics()).map(|(name, _)| name));
    // Search the whole time range, not only its end, so that a service that has stopped is found too.
    let samples: Vec<Sample> = request.run(&scraped_among(&names, search)?.over(&request.range)).await?.parse()?;
    let sent = BTreeSet::from_iter(samples.iter().filter_map(|sample| promql_label(&sample.series, "__name__")));
    let found = |standard: &'static Standard| Some(Found { standard, keys: standard.describe(&sent, search, by)? });
    Ok(standards.iter().copied().filter_map(found).collect())
}

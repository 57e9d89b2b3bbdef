//! Reads the validity period of a served TLS certificate, and reports a certificate that has expired or is about to.
use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use metlog_net::Tls;
use metlog_runtime::exposition::Exposition;
use yasna::tags::TAG_UTCTIME;

/// How long before its expiry a certificate causes a warning.
const NOTICE: TimeDelta = TimeDelta::days(14);

/// The period in which all certificates of a chain are valid.
#[derive(Debug, Clone, Copy)]
pub struct Validity {
    /// The configuration table that names the certificate, such as `access.tls`.
    table: &'static str,
    from: DateTime<Utc>,
    until: DateTime<Utc>,
}

impl Validity {
    /// Reads the validity of the chain that `tls` serves now. Returns `None` if the chain has no readable dates.
    pub fn new(table: &'static str, tls: &Tls) -> Option<Validity> {
        let (starts, ends): (Vec<_>, Vec<_>) = tls.chain().iter().filter_map(|der| dates(der)).unzip();
        Some(Validity { table, from: starts.into_iter().max()?, until: ends.into_iter().min()? })
    }

    /// Returns an error message if the certificate has expired or is not valid yet.
    pub fn problem(&self) -> Option<String> {
        let state = match Utc::now() {
            now if now > self.until => format!("expired at {}", self.until),
            now if now < self.from => format!("is not valid before {}", self.from),
            _ => return None,
        };
        Some(format!("{}: the certificate {state}, so clients that verify it cannot connect", self.table))
    }

    /// Returns a warning if the certificate expires soon.
    pub fn warning(&self) -> Option<String> {
        let is_soon = (TimeDelta::zero()..NOTICE).contains(&(self.until - Utc::now()));
        is_soon.then(|| format!("{}: the certificate expires at {}: renew it", self.table, self.until))
    }
}

/// Formats the certificates' expiry times as Prometheus metrics. Returns `None` if there are no certificates.
pub(crate) fn metrics_text(certificates: &[Validity]) -> Option<String> {
    let mut page = Exposition::default();
    let ends = certificates.iter().map(|it| (Some(("setting", it.table)), it.until.timestamp()));
    page.metric("metlog_certificate_expiry_timestamp_seconds", ends);
    (!certificates.is_empty()).then(|| page.finish())
}

/// A certificate's `notBefore` and `notAfter` (RFC 5280, section 4.1).
fn dates(certificate: &[u8]) -> Option<(DateTime<Utc>, DateTime<Utc>)> {
    let signed = members(members(certificate)?.first()?)?;
    // The position of the validity depends on the certificate's version. So search for it: it is the only member that
    // is a pair of times.
    signed.iter().find_map(|member| match &members(member)?[..] {
        [from, until] => time(from).zip(time(until)),
        _ => None,
    })
}

fn members(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| reader.collect_sequence_of(|member| member.read_der())).ok()
}

fn time(der: &[u8]) -> Option<DateTime<Utc>> {
    let value = yasna::parse_der(der, |reader| reader.read_tagged_der()).ok()?;
    let text = std::str::from_utf8(value.value()).ok()?;
    // The years from 1950 to 2049 are written with two digits.
    let century = match value.tag() {
        TAG_UTCTIME if text < "50" => "20",
        TAG_UTCTIME => "19",
        _ => "",
    };
    Some(NaiveDateTime::parse_from_str(&format!("{century}{text}"), "%Y%m%d%H%M%SZ").ok()?.and_utc())
}

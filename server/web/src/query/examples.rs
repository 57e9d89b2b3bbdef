//! The SQL that editors open with.

/// The initial query of Explore.
pub(crate) const CHART: &str = "select calendar_bucket(:bucket, timestamp, :time_zone) as time, type, \
    count(*) as messages\nfrom messages\nwhere timestamp >= :from and timestamp < :to\ngroup by 1, 2\norder by 1";

/// The initial query of a new alert.
pub(crate) const ALERT: &str = "select service_of(logger, fields['service.name']) as service, count(*) as errors\n\
    from messages\nwhere timestamp >= :from and timestamp < :to and severity <= 3\ngroup by 1";

/// Returns the query for the newest messages that match a search in Logs.
pub(crate) fn newest_messages(condition: &str) -> String {
    format!("select *\nfrom messages\nwhere {condition}\norder by timestamp desc\nlimit 100")
}

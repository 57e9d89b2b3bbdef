//! The chart kinds `exceptions` and `incidents`, which list the exceptions that are new or regressed in the time range,
//! and the open incidents.
use super::keys::Keys;
use crate::exceptions::PARAMETER;
use crate::incidents::RULE_SQL;
use metlog_model::sql::string;

/// A list whose title and query do not depend on the time range. An alert runs the same query as the chart.
#[derive(Debug, Clone)]
pub struct Overview {
    pub(super) title: String,
    pub(super) sql: String,
}

impl Overview {
    /// Lists the exceptions of the service in the key `service`, or of all services.
    pub(super) fn from_exception_keys(keys: &Keys) -> Overview {
        let all = format!("select service, exception, status, version, id, occurrences\nfrom :{PARAMETER}");
        let Some(name) = keys.get("service") else { return Overview { title: "New exceptions".to_owned(), sql: all } };
        Overview { title: format!("New exceptions of {name}"), sql: format!("{all}\nwhere service = {}", string(name)) }
    }

    /// Lists the incidents, narrowed by the keys `cause` and `environment` if they are set.
    pub(super) fn from_incident_keys(keys: &Keys) -> Overview {
        let mut title = "Incidents".to_owned();
        let mut sql = RULE_SQL.to_owned();
        for (column, words) in [("cause", "caused by"), ("environment", "in")] {
            if let Some(name) = keys.get(column) {
                title = format!("{title} {words} {name}");
                sql = format!("{sql} and {column} = {}", string(name));
            }
        }
        Overview { title, sql }
    }
}

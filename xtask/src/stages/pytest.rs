//! The system tests named `test_*.py`: how pytest is called for each stage, and which tools the stage needs.
use super::{Context, FAKETIME, JOURNAL_REMOTE, Lane, OPENSSL, PYTEST, page, pytest_command, subjects};
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool::{self, Jars, Node, Python, System};
use crate::tools::{self, CHROMIUM};
use std::path::Path;

/// A stage that runs pytest on its [test directories](subjects::test_paths). The stage `pytest` runs the rest.
pub(crate) struct Area {
    pub stage: &'static str,
    pub needs: &'static [Tool],
}

pub(crate) const VIEWS: Area =
    Area { stage: "views", needs: &[PYTEST, Python("apps"), Node("apps"), Node("otlp"), page::BROWSER, CHROMIUM] };
pub(crate) const LOGS: Area = Area {
    stage: "logs",
    needs: &[
        PYTEST,
        System("logrotate", "logrotate"),
        System("logger", "bsdutils"),
        System("/usr/sbin/rsyslogd", "rsyslog"),
        System("/usr/share/doc/rsyslog-gnutls", "rsyslog-gnutls"),
        System("/usr/share/doc/rsyslog-elasticsearch", "rsyslog-elasticsearch"),
        JOURNAL_REMOTE,
        OPENSSL,
        Python("shippers"),
        Node("shippers"),
        Jars("shippers"),
        Node("otlp"),
        page::BROWSER,
        CHROMIUM,
    ],
};
pub(crate) const FLEET: Area =
    Area { stage: "fleet", needs: &[PYTEST, OPENSSL, System("systemd-socket-activate", "systemd")] };
pub(crate) const WAREHOUSE: Area = Area { stage: "warehouse", needs: &[PYTEST, FAKETIME, super::SEAWEEDFS] };
pub(crate) const QUERIES: Area =
    Area { stage: "queries", needs: &[PYTEST, OPENSSL, super::GRAPHITE, System("/usr/sbin/haproxy", "haproxy")] };
const BLACKBOX_EXPORTER: Tool = System("prometheus-blackbox-exporter", "prometheus-blackbox-exporter");
pub(crate) const METRICS: Area = Area {
    stage: "metrics",
    needs: &[PYTEST, OPENSSL, Node("otlp"), System("prometheus", "prometheus"), BLACKBOX_EXPORTER],
};
pub(crate) const CLUSTER: Area = Area { stage: "cluster", needs: &[PYTEST, super::CURL] };
const AREAS: [Area; 7] = [VIEWS, LOGS, FLEET, WAREHOUSE, QUERIES, METRICS, CLUSTER];

impl Area {
    fn directories(&self) -> impl Iterator<Item = &'static str> {
        subjects::test_paths(self.stage)
    }

    fn contains(&self, path: &Path) -> bool {
        self.directories().any(|directory| path.starts_with(directory))
    }

    pub(crate) fn test(&self, context: &Context) -> TaskResult {
        run(pytest_command(context, PYTEST)
            .args(in_parallel(self.stage))
            .args(["-m", "not full"])
            .args(self.directories()))
    }
}

/// Most tests spend their time waiting for windows and segments, but a single page keeps two cores busy.
fn in_parallel(stage: &str) -> [String; 2] {
    let per_core = if stage == VIEWS.stage { 2 } else { 3 };
    ["--dist=worksteal".to_owned(), format!("--numprocesses={}", per_core * Lane::System.cores_per_stage())]
}

/// The areas in which pytest may find tests, given these arguments. Without a path, pytest looks everywhere.
fn selected_areas(arguments: &[String]) -> impl Iterator<Item = &'static Area> {
    let paths: Vec<&Path> = arguments.iter().map(Path::new).filter(|path| path.starts_with("tests")).collect();
    let is_everywhere = paths.is_empty() || paths.contains(&Path::new("tests"));
    AREAS.iter().filter(move |area| is_everywhere || paths.iter().any(|path| area.contains(path)))
}

/// The tests outside all areas, or any that the arguments select.
pub(crate) fn others(context: &Context) -> TaskResult {
    let mut pytest = pytest_command(context, PYTEST);
    pytest.args(["-m", "not full"]);
    if !context.arguments.names.is_empty() {
        selected_areas(&context.arguments.names).try_for_each(|area| tools::install(area.needs))?;
        return run(pytest.args(&context.arguments.names));
    }
    let elsewhere = AREAS.iter().flat_map(Area::directories).map(|directory| format!("--ignore={directory}"));
    run(pytest.args(in_parallel("pytest")).args(elsewhere).arg("tests"))
}

/// The tests marked `full`, one at a time.
pub(crate) fn full(context: &Context) -> TaskResult {
    run(pytest_command(context, PYTEST).args(["-m", "full", "tests"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stages(arguments: &str) -> Vec<&'static str> {
        let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
        selected_areas(&arguments).map(|area| area.stage).collect()
    }

    #[test]
    fn arguments_select_the_areas_whose_tools_they_need() {
        assert_eq!(stages("tests/rules/test_rules.py::test_drop -k syslog"), ["logs"]);
        assert_eq!(stages("tests/pipeline"), [""; 0]);
        for everywhere in ["tests", "tests/", "-k syslog"] {
            assert_eq!(stages(everywhere).len(), AREAS.len(), "{everywhere}");
        }
    }
}

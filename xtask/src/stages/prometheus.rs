//! Compares metlog with Prometheus 3 and statsd_exporter: remote write, scraping, replicas, OTLP and statsd.
//! `docs/reference/metrics-in-promql.md` names their versions.
use super::Context;
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool;

const PROMETHEUS: Tool = Tool::Go("prometheus");
const PYTHON: Tool = Tool::Python("prometheus");
pub(super) const NEEDS: &[Tool] = &[
    PYTHON,
    super::PYTEST,
    super::NODE_EXPORTER,
    Tool::Node("otlp"),
    Tool::Go("otlp"),
    Tool::Go("statsd_exporter"),
    PROMETHEUS,
];

pub(super) fn test(context: &Context) -> TaskResult {
    let mut script = context.script(PYTHON, "tests/prometheus/node_exporter.py");
    run(script.args(["prometheus", "promtool"].map(|name| PROMETHEUS.path().join(name))))?;
    let files = ["tests/prometheus/beside_prometheus.py", "tests/metrics/differential.py"];
    run(super::pytest_command(context, super::PYTEST).args(files))
}

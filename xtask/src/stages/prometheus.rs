//! Builds Prometheus 3 and statsd_exporter from their Go modules, and compares metlog with them: remote write, scraping,
//! replicas, OTLP and statsd.
use super::Context;
use super::promql::MODULE;
use crate::TaskResult;
use crate::command::{output, run};
use crate::paths::cache;
use crate::tools::{GO, Tool, once};
use std::path::PathBuf;

const PYTHON: Tool = Tool::Python("prometheus");
pub const NEEDS: &[Tool] = &[
    PYTHON,
    super::PYTEST,
    super::NODE_EXPORTER,
    Tool::System("vmalert", "victoria-metrics"),
    Tool::Node("otlp"),
    Tool::Go("otlp"),
];

/// `docs/metrics-in-promql.md` names this version.
const STATSD_EXPORTER: &str = "github.com/prometheus/statsd_exporter@v0.31.0";

/// Builds a module's programs into a directory of the cache, and returns that.
fn build(name: &str, module: &str, arguments: &[&str]) -> Result<PathBuf, String> {
    let programs = cache().join(name);
    once(&programs, module, || {
        crate::tools::install(&[GO])?;
        output(GO.command("go").args(["mod", "download", module]))?;
        let source = format!("{}/{module}", output(GO.command("go").args(["env", "GOMODCACHE"]))?.trim());
        let mut build = GO.command("go");
        build.args(["build", "-C", &source, "-o"]).arg(programs.join(""));
        run(build.args(arguments).env("GOWORK", "off").env("CGO_ENABLED", "0"))
    })?;
    Ok(programs)
}

pub fn test(context: &Context) -> TaskResult {
    let programs = build("prometheus", MODULE, &["-tags", "remove_all_sd", "./cmd/prometheus", "./cmd/promtool"])?;
    build("statsd_exporter", STATSD_EXPORTER, &["."])?;
    let mut script = context.script(PYTHON, "tests/prometheus/node_exporter.py");
    run(script.args(["prometheus", "promtool"].map(|name| programs.join(name))))?;
    let files = ["tests/prometheus/beside_prometheus.py", "tests/metrics/differential.py"];
    run(super::pytest_command(context, super::PYTEST).args(files))
}

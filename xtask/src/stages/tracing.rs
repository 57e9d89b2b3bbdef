//! Other projects' tracing clients against the binary.
use super::{Context, script};
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool::{self, Node, Python};

pub(super) const OTLP_NEEDS: &[Tool] = &[Python("otlp"), Python("otlp-json"), Node("otlp")];
pub(super) const TRACERS_NEED: &[Tool] = &[Python("tracers"), Node("tracers")];

/// OpenTelemetry's own exporters, and the APIs that read their spans back.
pub(super) fn otlp(context: &Context) -> TaskResult {
    run(script(Python("otlp"), "tests/tracing/trace_readers.py").arg("--binary").arg(&context.binary))?;
    let mut senders = script(Python("otlp"), "tests/tracing/otlp_senders.py");
    senders.arg("--binary").arg(&context.binary).arg("--node").arg(Node("otlp").path());
    run(senders.arg("--python-json").arg(Python("otlp-json").path().join("bin/python")))
}

/// Jaeger, Zipkin and Scribe clients.
pub(super) fn tracers(context: &Context) -> TaskResult {
    run(context.script(Python("tracers"), "tests/tracing/tracers.py").arg(Node("tracers").path()))
}

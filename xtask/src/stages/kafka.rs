//! The Kafka sink against a real broker.
use super::Context;
use crate::TaskResult;
use crate::command::{run, wrap};
use crate::tools::Tool;
use crate::workspace::cargo_test;

pub(super) const BROKER: Tool = Tool::Jars("kafka");
const PYTHON: Tool = Tool::Python("kafka");
pub(super) const NEEDS: &[Tool] = &[BROKER, PYTHON];

/// Runs the usual checks, or those named.
pub(super) fn test(context: &Context) -> TaskResult {
    let mut script = context.script(PYTHON, "tests/pipeline/kafka_sink.py");
    script.arg(BROKER.path()).args(&context.arguments.names).arg("--");
    run(wrap(&mut script, &cargo_test(&["--test", "peers", "kafka::", "--", "--ignored"])))
}

//! The stages in which other engines read the warehouse. Each runs one file of `tests/engines`.
use super::{CURL, Context, GRAPHITE, SEAWEEDFS, pytest_command};
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool::{self, Conda, Jars, Python};
use std::process::Command;

const ICEBERG: Tool = Python("iceberg");
const DISTRIBUTED: Tool = Python("distributed");

pub(super) const ICEBERG_NEEDS: &[Tool] = &[ICEBERG, SEAWEEDFS];
pub(super) const HIVE_NEEDS: &[Tool] = &[DISTRIBUTED, Jars("hive"), SEAWEEDFS, GRAPHITE, CURL];
pub(super) const TRINO_NEEDS: &[Tool] = &[DISTRIBUTED, Conda("trino", &["trino-server=434"])];
pub(super) const SPARK_NEEDS: &[Tool] = &[DISTRIBUTED, Jars("spark"), SEAWEEDFS];

pub(super) fn iceberg(context: &Context) -> TaskResult {
    test(context, ICEBERG, "iceberg")
}

pub(super) fn hive(context: &Context) -> TaskResult {
    build_java_library().and_then(|()| test(context, DISTRIBUTED, "hive"))
}

pub(super) fn trino(context: &Context) -> TaskResult {
    test(context, DISTRIBUTED, "trino")
}

pub(super) fn spark(context: &Context) -> TaskResult {
    build_java_library().and_then(|()| test(context, DISTRIBUTED, "spark"))
}

fn build_java_library() -> TaskResult {
    run(Command::new("mvn").args(["-q", "-B", "-f", "clients/java/pom.xml", "package"]))
}

fn test(context: &Context, python: Tool, name: &str) -> TaskResult {
    run(pytest_command(context, python).arg(format!("tests/engines/test_{name}.py")))
}

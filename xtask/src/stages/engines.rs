//! The stages in which other engines read the warehouse. Each runs one file of `tests/engines`.
use super::{CURL, Context, GRAPHITE, SEAWEEDFS, pytest_command};
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool::{self, Conda, Jars, Python};
use std::process::Command;

const ICEBERG: Tool = Python("iceberg");
const DISTRIBUTED: Tool = Python("distributed");
/// The Hadoop of Hive and Spark does not run on a current Java.
const OLD_JAVA: Tool = Conda("old-java", &["openjdk=17.0.18"]);

pub(super) const ICEBERG_NEEDS: &[Tool] = &[ICEBERG, SEAWEEDFS];
pub(super) const HIVE_NEEDS: &[Tool] = &[DISTRIBUTED, OLD_JAVA, Jars("hive"), SEAWEEDFS, GRAPHITE, CURL];
pub(super) const TRINO_NEEDS: &[Tool] = &[DISTRIBUTED, Conda("trino", &["trino-server=434"])];
pub(super) const SPARK_NEEDS: &[Tool] = &[DISTRIBUTED, OLD_JAVA, Jars("spark"), SEAWEEDFS];

pub(super) fn iceberg(context: &Context) -> TaskResult {
    run(&mut tests(context, ICEBERG, "iceberg"))
}

pub(super) fn hive(context: &Context) -> TaskResult {
    on_hadoop(context, "hive")
}

pub(super) fn trino(context: &Context) -> TaskResult {
    run(&mut tests(context, DISTRIBUTED, "trino"))
}

pub(super) fn spark(context: &Context) -> TaskResult {
    on_hadoop(context, "spark")
}

/// Builds the Java library, and runs the tests of an engine that loads it.
fn on_hadoop(context: &Context, name: &str) -> TaskResult {
    run(Command::new("mvn").args(["-q", "-B", "-f", "clients/java/pom.xml", "package"]))?;

    let home = OLD_JAVA.path().join("lib/jvm");
    let path = format!("{}:{}", home.join("bin").display(), std::env::var("PATH").unwrap_or_default());
    run(tests(context, DISTRIBUTED, name).env("JAVA_HOME", home).env("PATH", path))
}

fn tests(context: &Context, python: Tool, name: &str) -> Command {
    let mut pytest = pytest_command(context, python);
    pytest.arg(format!("tests/engines/test_{name}.py"));
    pytest
}

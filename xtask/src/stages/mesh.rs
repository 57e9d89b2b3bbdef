//! Mesh tests and measurements that need other programs.
use super::{Context, script};
use crate::TaskResult;
use crate::command::{run, wrap};
use crate::paths::target;
use crate::tools::{self, IP, NFTABLES, Tool};
use crate::workspace::{cargo, cargo_test};

pub(crate) const PYTHON: Tool = Tool::Python("mesh");
pub(crate) const FABRIC: &str = "tests/mesh/mesh_fabric.py";

/// Verdicts over synthetic windows, and discovery beside a real ZooKeeper.
pub(crate) fn test(context: &Context) -> TaskResult {
    run(&mut context.script(PYTHON, "tests/mesh/mesh_verdicts.py"))?;
    let tests = cargo_test(&["--lib", "zookeeper_real", "--", "--include-ignored"]);
    run(wrap(&mut script(PYTHON, "tests/mesh/mesh_zookeeper.py"), &tests))
}

/// Runs a measurement, which puts its table into the document that `--write` names.
pub(crate) fn measure(context: &Context, name: &str) -> TaskResult {
    let (file, needs): (_, &[Tool]) = match name {
        "fabric" => (FABRIC, &[Tool::Root, PYTHON, IP, NFTABLES]),
        "compare" => ("benches/mesh/mesh_compare.py", &[Tool::Root, PYTHON, IP, NFTABLES]),
        "cost" => ("benches/mesh/mesh_cost.py", &[PYTHON]),
        "simulation" => ("benches/mesh/mesh_simulation.py", &[PYTHON]),
        _ => return Err(format!("no measurement `{name}`: there are fabric, cost, simulation and compare")),
    };
    tools::install(needs)?;
    let mut script = context.script(PYTHON, file);
    if name == "simulation" {
        run(&mut cargo(&[
            "build",
            "--profile",
            "checks",
            "--locked",
            "--package",
            "metlog-mesh",
            "--example",
            "plan",
        ]))?;
        script.arg(target().join("checks/examples/plan"));
    }
    run(script.args(&context.arguments.names).args(context.arguments.forward("--write")))
}

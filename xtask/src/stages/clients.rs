//! The clients in other languages: each is linted, tested against a running metlog, and packaged as for publication.
use super::Context;
use crate::command::run;
use crate::paths::{cache, root};
use crate::tools::{self, Tool, once};
use std::path::Path;
use std::process::Command;

const RUNTIMES: Tool = Tool::Node("runtimes");
const BUNDLERS: Tool = Tool::Node("bundlers");
pub(super) const NEEDS: &[Tool] = &[
    Tool::PythonClient,
    // Their own tests run against our facades.
    Tool::PythonSource("datadog", "0.56.0"),
    Tool::PythonSource("metlog-py", "0.10.0"),
    RUNTIMES,
    BUNDLERS,
    tools::CHROMIUM,
    Tool::System("memcached", "memcached"),
    Tool::System("redis-server", "redis-server"),
    tools::IP,
];

/// Runs the tests for all clients, or for the named ones: `python`, `js`.
pub(super) fn test(context: &Context) -> Result<(), String> {
    if let Some(unknown) = context.arguments.names.iter().find(|name| !["python", "js"].contains(&name.as_str())) {
        return Err(format!("no client is named `{unknown}`; there are python and js"));
    }
    if context.arguments.selects("python") {
        python(&root().join("clients/python"), &cache(), &context.binary)?;
    }
    if context.arguments.selects("js") {
        javascript(&root().join("clients/js"), &cache(), &context.binary)?;
    }
    Ok(())
}

/// Its development dependencies live in the cache, next to a copy of the code under test.
fn javascript(client: &Path, cache: &Path, binary: &Path) -> Result<(), String> {
    let copy = cache.join("js-client");
    let failed = |error: std::io::Error| format!("{}: {error}", copy.display());
    let lock = client.join("package-lock.json");
    let pins = std::fs::read_to_string(&lock).map_err(|error| format!("{}: {error}", lock.display()))?;
    std::fs::create_dir_all(copy.join("clients/js")).map_err(failed)?;
    let inside = copy.join("clients/js");
    let replace = |from: &Path, to: &Path| run(Command::new("cp").arg("-r").arg(from).arg(to));
    for name in ["benchmarks", "lib", "test"] {
        let _ = std::fs::remove_dir_all(inside.join(name));
    }
    let folders = ["benchmarks", "lib", "test"];
    let files = ["package.json", "package-lock.json", "eslint.config.js"];
    // Extra files to package.
    let texts = ["README.md", "API.md", "MIGRATING.md", "LICENSE-APACHE", "LICENSE-MIT"];
    for name in folders.iter().chain(&files).chain(&texts) {
        replace(&client.join(name), &inside)?;
    }
    // The test vectors keep the same path relative to the tests as in the repository.
    let schemas = copy.join("schemas");
    let _ = std::fs::remove_dir_all(&schemas);
    std::fs::create_dir_all(&schemas).map_err(failed)?;
    replace(&client.join("../../schemas/examples"), &schemas)?;
    once(&inside.join("node_modules"), &pins, || {
        run(Command::new("npm").args(["ci", "--no-audit", "--no-fund", "--prefix"]).arg(&inside))
    })?;
    // These tools search their working directory.
    let tool = |name: &str, arguments: &[&str]| {
        let mut command = Command::new("env");
        command.arg("--chdir").arg(&inside).arg("node").arg(inside.join("node_modules").join(name)).args(arguments);
        run(&mut command)
    };
    tool("eslint/bin/eslint.js", &["."])?;
    tool("typescript/bin/tsc", &["-p", "test"])?;
    let mut node = Command::new("node");
    node.args(["--test", "--test-timeout=600000"]).args(tests(&inside.join("test"))?);
    run(node.env("METLOG_BINARY", binary).env("METLOG_BUNDLERS", BUNDLERS.path()))?;
    other_runtimes(&inside, binary)?;
    tool("publint/src/cli.js", &["--strict"])?;
    tool(
        "@arethetypeswrong/cli/dist/index.js",
        &["--pack", ".", "--profile", "node16", "--ignore-rules", "cjs-resolves-to-esm"],
    )
}

/// The core's tests under Bun and Deno.
fn other_runtimes(inside: &Path, binary: &Path) -> Result<(), String> {
    // Packages are installed without their scripts, and Bun's script moves the binary to where its command expects it.
    let modules = RUNTIMES.path();
    // The script moves the binary, so it can run only once.
    if modules.join("@oven/bun-linux-x64/bin/bun").exists() {
        run(Command::new("env").arg("--chdir").arg(modules.join("bun")).args(["node", "install.js"]))?;
    }
    let tests = ["client", "ledger", "shutdown", "spans", "vectors"].map(|name| format!("./test/{name}.test.js"));
    let programs = modules.join(".bin");
    for (name, arguments) in [
        ("bun", &["test", "--timeout", "60000"][..]),
        ("deno", &["test", "--no-prompt", "--no-check", "--allow-all"][..]),
    ] {
        let mut command = Command::new("env");
        command.arg("--chdir").arg(inside).arg(programs.join(name)).args(arguments).args(&tests);
        run(command.env("METLOG_BINARY", binary).env("NO_COLOR", "1").env("DENO_NO_UPDATE_CHECK", "1"))?;
    }
    Ok(())
}

/// The test files.
fn tests(folder: &Path) -> Result<Vec<std::path::PathBuf>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", folder.display());
    let entries = std::fs::read_dir(folder).map_err(failed)?;
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.to_string_lossy().ends_with(".test.js"));
    files.sort();
    if files.is_empty() { Err(format!("{}: there is no test", folder.display())) } else { Ok(files) }
}

fn python(client: &Path, cache: &Path, binary: &Path) -> Result<(), String> {
    let inside = |mut command: Command| {
        // Import from this folder, not from what an earlier clone installed.
        command.env("PYTHONPATH", client.join("src"));
        run(&mut command)
    };
    let with = |name: &str, arguments: &[&str]| {
        let mut command = Tool::PythonClient.command(name);
        command.args(arguments);
        command
    };
    let folder = client.to_string_lossy();
    inside(with("ruff", &["check", "--no-cache", &folder]))?;
    inside(with("ruff", &["format", "--no-cache", "--check", &folder]))?;
    let mut mypy = with("mypy", &["--cache-dir"]);
    mypy.arg(cache.join("mypy/client")).arg("--config-file").arg(client.join("pyproject.toml")).arg(client.join("src"));
    inside(mypy)?;
    let mut pytest = with("python", &["-m", "pytest", "-q", "-p", "no:cacheprovider"]);
    pytest.arg(client).env("METLOG_BINARY", binary).env("METLOG_CACHE", cache);
    inside(pytest)?;
    let packed = cache.join("python-client-dist");
    let _ = std::fs::remove_dir_all(&packed);
    let mut build = with("python", &["-m", "build", "--quiet", "--outdir"]);
    build.arg(&packed).arg(client);
    inside(build)?;
    let files = std::fs::read_dir(&packed).map_err(|error| format!("{}: {error}", packed.display()))?;
    let files: Vec<_> = files.flatten().map(|file| file.path()).collect();
    let mut check = with("twine", &["check", "--strict"]);
    check.args(&files);
    inside(check)?;
    python_wheel(client, cache, &Tool::PythonClient.path().join("bin/mypy"), &files)
}

/// Checks what a user gets from the wheel: a typed package that works without dependencies.
fn python_wheel(client: &Path, cache: &Path, mypy: &Path, files: &[std::path::PathBuf]) -> Result<(), String> {
    let venv = cache.join("python-wheel");
    once(&venv, "empty", || run(Command::new("python3").args(["-m", "venv"]).arg(&venv)))?;
    let wheels = files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "whl"));
    let mut install = Command::new(venv.join("bin/pip"));
    run(install.args(["install", "--quiet", "--force-reinstall", "--no-deps"]).args(wheels))?;
    let program = client.join("tests/apps/typed.py");
    // Run from another directory, since a repository folder has the same name as the package.
    let mut types = Command::new("env");
    types.arg("--chdir").arg(cache).arg(mypy).args(["--strict", "--cache-dir=mypy/wheel", "--python-executable"]);
    run(types.arg(venv.join("bin/python")).arg(&program))?;
    run(Command::new(venv.join("bin/python")).arg("-I").arg(&program))
}

//! The web UI: its vendored scripts, and its views in a browser.
use super::Context;
use crate::TaskResult;
use crate::command::run;
use crate::tools::Tool;
use std::process::Command;

pub(crate) const BROWSER: Tool = Tool::Node("browser");
/// Chromium without the browser's own interface, which would be drawn again for every tab and window size.
const HEADLESS_SHELL: Tool = Tool::System("chromium-headless-shell", "chromium-headless-shell");
pub(crate) const NEEDS: &[Tool] = &[BROWSER, HEADLESS_SHELL];

/// Regenerates or verifies `server/web/assets/vendor` and its table.
pub(crate) fn vendor(is_check: bool) -> TaskResult {
    run(Command::new("node").arg("server/web/vendor/vendor.mjs").args(is_check.then_some("--check")))
}

/// Tests the named views, or all, and saves screenshots in the directory that `--shots` names.
pub(crate) fn test(context: &Context) -> TaskResult {
    let mut test = Command::new("node");
    test.arg("tests/page/page.mjs").arg(&context.binary).arg(BROWSER.path());
    run(test.args(context.arguments.forward("--shots")).args(&context.arguments.names))
}

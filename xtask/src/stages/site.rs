//! The manual as a site, and the pictures of its tour.
use super::page;
use crate::TaskResult;
use crate::command::run;
use crate::tools::{self, PYTHON, Tool};
use std::path::Path;
use std::process::Command;

const BOOK: Tool = Tool::Conda("mdbook", &["mdbook=0.5.2", "lychee=0.23.0"]);
const PNGQUANT: Tool = Tool::System("pngquant", "pngquant");
pub(crate) const NEEDS: &[Tool] = &[BOOK, PYTHON];

/// Builds `target/site`, and checks that each link within it leads to a file and a heading.
pub(crate) fn build() -> TaskResult {
    run(BOOK.command("mdbook").args(["build", "docs"]))?;
    // The links of 404.html begin at the site's address, which is not known here.
    let options = ["--offline", "--include-fragments", "--no-progress", "--exclude-path", "404.html"];
    run(BOOK.command("lychee").args(options).arg("target/site/**/*.html"))
}

/// Replaces the screenshots in `docs/images` with those of this binary's demo.
pub(crate) fn tour(binary: &Path) -> TaskResult {
    tools::install(page::NEEDS)?;
    tools::install(&[PNGQUANT])?;
    run(Command::new("node").arg("tests/page/tour.mjs").arg(binary).arg(page::BROWSER.path()).arg("docs/images"))
}

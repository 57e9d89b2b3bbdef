//! The rule that the top-level modules of a crate, and sibling directories at any depth, import each other in one
//! direction only.
//!
//! It reads paths from the text, which is enough for formatted code: `crate::a`, `crate::{a, b}`, a chain of `super` that
//! reaches the common parent, and names that the parent re-exports. Tests may import anything.
use super::{Source, is_test, without_tests};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// For each module, the modules that it imports, with one file that does.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a Path>>;

/// One step of a cycle.
struct Import<'a> {
    file: &'a Path,
    module: &'a str,
}

/// Reports the cycles that the rule forbids.
pub(super) fn check(sources: &[Source], breaches: &mut Vec<String>) {
    for cycle in cycles(sources) {
        let steps = cycle.iter().map(|step| format!("{} imports {}", step.file.display(), step.module));
        breaches.push(format!("import cycle: {}", steps.collect::<Vec<_>>().join(", ")));
    }
}

/// The shortest cycle through each module of each crate, once.
fn cycles(sources: &[Source]) -> Vec<Vec<Import<'_>>> {
    let test_modules: Vec<PathBuf> = sources.iter().flat_map(|(file, text)| test_modules(file, text)).collect();
    let is_of_test =
        |file: &Path| is_test(file) || test_modules.iter().any(|it| file.with_extension("").starts_with(it));
    let sources: Vec<&Source> = sources.iter().filter(|(file, _)| !is_of_test(file)).collect();
    let directories: BTreeSet<&Path> = sources.iter().flat_map(|(file, _)| file.ancestors().skip(1)).collect();
    let mut cycles = Vec::new();
    for (parent, text) in sources.iter().filter(|(file, _)| directories.contains(&*directory_of(file))) {
        let Some(graph) = graph(parent, text, &sources) else { continue };
        let mut seen = BTreeSet::new();
        for cycle in graph.keys().filter_map(|module| shortest_cycle(&graph, module)) {
            if seen.insert(cycle.iter().copied().collect::<BTreeSet<_>>()) {
                let steps = cycle.windows(2).map(|step| Import { file: graph[step[0]][step[1]], module: step[1] });
                cycles.push(steps.collect());
            }
        }
    }
    cycles
}

/// The imports between the modules inside a module; `None` if it is not in a crate's `src`.
fn graph<'a>(parent: &Path, parent_text: &'a str, sources: &[&'a Source]) -> Option<Graph<'a>> {
    let directory = directory_of(parent);
    let path = directory.strip_prefix(directory.ancestors().find(|it| it.ends_with("src"))?).ok()?;
    let from_root = path.iter().fold("crate::".to_owned(), |prefix, name| prefix + &name.to_string_lossy() + "::");
    let exported = reexports(without_tests(parent_text));
    let mut graph = Graph::new();
    for (file, text) in sources.iter().filter(|(file, _)| file != parent) {
        let Ok(inside) = file.strip_prefix(&directory) else { continue };
        // Below the top level, the files of one directory may import each other.
        if path.iter().count() > 0 && inside.iter().count() == 1 {
            continue;
        }
        let module = inside.iter().next().and_then(|first| first.to_str()).unwrap_or_default().trim_end_matches(".rs");
        let to_parent = "super::".repeat(inside.iter().count() - usize::from(inside.ends_with("mod.rs")));
        for name in [&from_root, &to_parent].iter().flat_map(|prefix| names_after(without_tests(text), prefix)) {
            let imported = exported.get(name).copied().unwrap_or(name);
            if imported != module {
                graph.entry(module).or_default().entry(imported).or_insert(file);
            }
        }
    }
    Some(graph)
}

/// Where the modules that a file declares are.
fn directory_of(file: &Path) -> PathBuf {
    let owns_directory = ["mod.rs", "lib.rs", "main.rs"].iter().any(|name| file.ends_with(name));
    if owns_directory { file.with_file_name("") } else { file.with_extension("") }
}

/// The paths, without extension, of the modules that a file declares for tests only.
fn test_modules<'a>(file: &'a Path, text: &'a str) -> impl Iterator<Item = PathBuf> + 'a {
    let directory = directory_of(file);
    let declarations = text.split("#[cfg(test)]\n").skip(1).filter_map(|rest| rest.lines().next());
    declarations.filter_map(move |line| Some(directory.join(line.split_once("mod ")?.1.strip_suffix(';')?)))
}

/// For each name that the root imports, the first segment of its path.
fn reexports(root: &str) -> BTreeMap<&str, &str> {
    let mut exported = BTreeMap::new();
    for start in ["\nuse ", "\npub use ", "\npub(crate) use "] {
        for statement in root.split(start).skip(1).filter_map(|rest| rest.split(';').next()) {
            let path = statement.trim_start_matches("crate::").trim_start_matches("self::");
            let names = path.split(',').filter_map(|item| item.rsplit(|c| !is_name(c)).find(|word| !word.is_empty()));
            exported.extend(names.map(|name| (name, leading_name(path))));
        }
    }
    // A function may share its name with a module, and paths through that name mean the module.
    exported.retain(|name, _| !root.contains(&format!("mod {name};")));
    exported
}

/// The first segment of each path that follows `prefix` outside comments.
fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        if line.contains("//") || line.ends_with(|c| is_name(c) || c == ':') {
            continue;
        }
        let rest = &code[at + prefix.len()..];
        names.push(leading_name(rest));
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => names.push(leading_name(rest[at + 1..].trim_start())),
                _ => (),
            }
        }
    }
    names
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn leading_name(text: &str) -> &str {
    text.split(|c| !is_name(c)).next().unwrap_or_default()
}

/// A path from `start` back to it, both ends included.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut paths = std::collections::VecDeque::from([vec![start]]);
    let mut reached = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for &next in graph.get(path.last()?).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&path[..], &[next]].concat();
            if next == start {
                return Some(longer);
            }
            if reached.insert(next) {
                paths.push_back(longer);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The breaches of a crate in which `a` imports `b`.
    fn breaches(file: &str, text: &str) -> Vec<String> {
        let root = "//! x\nmod a;\nmod b;\nmod e;\npub use a::{Engine, e, inner::Old as New};\n";
        let b = "#[cfg(test)]\nmod simulation;\n";
        let sources = [("x/src/lib.rs", root), ("x/src/a.rs", "use crate::b::B;"), ("x/src/b.rs", b), (file, text)];
        let mut breaches = Vec::new();
        check(&sources.map(|(file, text)| (file.into(), text.to_owned())), &mut breaches);
        breaches
    }

    #[test]
    fn finds_a_cycle_however_the_import_is_written() {
        let imports = [
            "use crate::a::A;",
            "use crate::{\n    c::{C, D},\n    a::A,\n};",
            "fn f() { super::super::a::f() }",
            "use crate::Engine;",
            "use crate::New;",
        ];
        for import in imports {
            let expected = "import cycle: x/src/a.rs imports b, x/src/b/c.rs imports a";
            assert_eq!(breaches("x/src/b/c.rs", import), [expected], "{import}");
        }
    }

    #[test]
    fn finds_a_cycle_between_nested_directories_but_not_between_files() {
        let breaches = |files: [&str; 2]| {
            let sources = [
                ("x/src/a/mod.rs", "mod b;\nmod c;"),
                (files[0], "use super::c::C;"),
                (files[1], "use crate::a::b::B;"),
            ];
            let mut breaches = Vec::new();
            check(&sources.map(|(file, text)| (file.into(), text.to_owned())), &mut breaches);
            breaches
        };
        let expected = "import cycle: x/src/a/b/mod.rs imports c, x/src/a/c/d.rs imports b";
        assert_eq!(breaches(["x/src/a/b/mod.rs", "x/src/a/c/d.rs"]), [expected]);
        assert_eq!(breaches(["x/src/a/b.rs", "x/src/a/c.rs"]), [""; 0]);
    }

    #[test]
    fn ignores_tests_comments_and_other_paths() {
        let harmless = [
            ("x/src/b/tests.rs", "use crate::a::A;"),
            ("x/src/b/simulation.rs", "use crate::a::A;"),
            ("x/src/b/c.rs", "fn f() {}\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}"),
            ("x/src/b/c.rs", "/// See [`crate::a::A`].\nuse super::a::A;\nuse crate::c::{a, b};"),
            ("x/src/b/c.rs", "use crate::e::E;"),
            ("y/src/b/c.rs", "use crate::a::A;"),
        ];
        for (file, text) in harmless {
            assert_eq!(breaches(file, text), [""; 0], "{text}");
        }
    }
}

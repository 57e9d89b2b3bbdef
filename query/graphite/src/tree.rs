//! Arranges series names as the tree of dotted nodes that Graphite users browse, and searches the tree by pattern.
//!
//! One series in the `metrics` table has a leaf for each statistic. For example, the counter `hits` has two:
//!
//! ```text
//! stats ─ counters ─ hits ┬ count
//!                         └ rate
//! ```
use super::pattern::{Pattern, TooManyVariants, nodes};
use metlog_model::carbon::{Naming, Number, TIMERS};
use metlog_model::window::MetricKind;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A series in the `metrics` table.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Identity {
    /// The value of the `name` column.
    pub name: String,
    /// The kind of metric, which determines the statistics and the *namespace*: the part of the path before the name,
    /// such as `stats.counters.`.
    pub kind: MetricKind,
    /// True for a [kept gauge](metlog_model::sent::idle::is_kept).
    pub is_kept: bool,
    /// The tags of the series' paths: `;key=value` for each, sorted.
    pub tags: String,
    /// The keys and values of the `tags` column.
    pub stored_tags: Vec<(String, String)>,
    /// The key that identifies the series' rows.
    pub key: String,
    /// The configured prefix of the series' paths, with any hostname filled in.
    pub prefix: String,
    /// The names of a timer's percentile statistics, such as `upper_90`.
    pub percentiles: Vec<String>,
    /// Each row of the table summarizes a period. This is the longest such period in the series' latest hour, in
    /// seconds.
    pub seconds: f64,
}

impl Identity {
    /// Returns the time between the series' points, in whole seconds and at least one.
    pub(crate) fn step(&self) -> i64 {
        (self.seconds.round() as i64).max(1)
    }
}

/// Builds the key that identifies a series, which is the same for all rows of the series.
pub(crate) fn key_of<'t>(name: &str, kind: &str, host: &str, tags: impl Iterator<Item = (&'t str, &'t str)>) -> String {
    let mut key = [name, "\u{1f}", kind, "\u{1f}", host].concat();
    for (tag, value) in tags {
        key.extend(["\u{1f}", tag, "\u{1e}", value]);
    }
    key
}

/// The statistic of a series that a path names.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Wanted {
    /// A statistic that every series of that kind of metric has, such as a counter's rate.
    Number(Number),
    /// A percentile statistic: `upper_90`.
    Percentile(String),
}

/// One statistic of one series. Leaves of different series can share a path, and their points are then combined.
#[derive(Debug, Clone)]
pub(crate) struct Leaf {
    /// The full Graphite path, including any tags.
    pub path: String,
    /// The series in the table.
    pub series: Arc<Identity>,
    /// The statistic that the path names.
    pub wanted: Wanted,
}

impl Leaf {
    /// Returns a key that is unique to this leaf and sorts by path first.
    pub(crate) fn key(&self) -> (&str, &str, &Wanted) {
        (&self.path, &self.series.key, &self.wanted)
    }
}

/// A branch or a leaf whose path matches a pattern.
#[derive(Debug, Clone)]
pub(crate) struct PathMatch {
    /// The full path that matched.
    pub path: String,
    /// The leaf at this path, or `None` for a branch.
    pub leaf: Option<Leaf>,
}

impl PathMatch {
    /// Returns the last node of the path.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }
}

#[derive(Debug, Default)]
struct Node {
    children: BTreeMap<Box<str>, Node>,
    /// The series whose names end at this node, each with the namespace that leads here, such as `stats.counters.`.
    /// Suffixes such as `.rate` have no nodes of their own.
    series: Vec<(Arc<Identity>, &'static str)>,
}

/// The Graphite names of a set of series.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    root: Node,
    naming: Naming,
    /// The series that have tags. These are not under `root`, because they are looked up by tag.
    tagged: Vec<Arc<Identity>>,
    untagged: Vec<Arc<Identity>>,
}

impl Tree {
    /// Builds the tree from these series.
    pub(crate) fn new(naming: &Naming, series: impl Iterator<Item = Arc<Identity>>) -> Tree {
        let mut tree = Tree { naming: naming.clone(), ..Tree::default() };
        for series in series {
            if series.tags.is_empty() {
                tree.insert(&series);
                tree.untagged.push(series);
            } else {
                tree.tagged.push(series);
            }
        }
        tree
    }

    fn insert(&mut self, series: &Arc<Identity>) {
        let mut namespaces: Vec<&'static str> = Vec::new();
        for statistic in self.naming.statistics(series.kind) {
            if !namespaces.contains(&statistic.namespace) {
                namespaces.push(statistic.namespace);
            }
        }
        for namespace in namespaces {
            let path = [&series.prefix, namespace, &series.name].concat();
            let parts = path.split('.').filter(|part| !part.is_empty());
            let node = parts.fold(&mut self.root, |node, part| node.children.entry(part.into()).or_default());
            node.series.push((Arc::clone(series), namespace));
        }
    }

    /// Returns a leaf for each statistic of a series.
    pub(crate) fn leaves_of(&self, series: &Arc<Identity>) -> Vec<Leaf> {
        let of_kind = self.naming.statistics(series.kind).iter();
        let numbers = of_kind.map(|it| (it.namespace, it.suffix.to_owned(), Wanted::Number(it.number)));
        let percentiles = series.percentiles.iter().filter(|_| series.kind == MetricKind::Timer);
        let percentiles = percentiles.map(|name| (TIMERS, format!(".{name}"), Wanted::Percentile(name.clone())));
        let leaf = |(namespace, suffix, wanted): (&str, String, Wanted)| {
            let mut path = [&series.prefix, namespace, &series.name, &suffix, &series.tags].concat();
            if series.tags.is_empty() && path.split('.').any(str::is_empty) {
                // Drop empty nodes, as `insert` does.
                path = path.split('.').filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".");
            }
            Leaf { path, series: Arc::clone(series), wanted }
        };
        numbers.chain(percentiles).map(leaf).collect()
    }

    /// All series, tagged or not.
    pub(crate) fn series(&self) -> impl Iterator<Item = &Arc<Identity>> {
        self.tagged.iter().chain(&self.untagged)
    }

    /// Returns the branches and leaves that match a path pattern, sorted by path. The search stops soon after it
    /// exceeds `max` matches, so a longer result is incomplete.
    ///
    /// # Errors If the `{a,b}` alternatives in the pattern have too many combinations.
    pub(crate) fn find(&self, query: &str, max: usize) -> Result<Vec<PathMatch>, TooManyVariants> {
        if query.contains(';') {
            return Ok(self.find_tagged(query));
        }
        let patterns = nodes(query)?;
        let mut found = Vec::new();
        self.search(&self.root, &patterns, String::new(), max, &mut found);
        found.sort_by(|a, b| a.path.cmp(&b.path).then(a.leaf.is_some().cmp(&b.leaf.is_some())));
        Ok(found)
    }

    /// Looks up an exact path with tags, such as `a.b;env=prod`. The tags may be in any order.
    fn find_tagged(&self, path: &str) -> Vec<PathMatch> {
        let mut parts: Vec<&str> = path.split(';').collect();
        parts[1..].sort_unstable();
        let path = parts.join(";");
        let of_tags = self.tagged.iter().filter(|series| path.ends_with(&series.tags));
        let leaves = of_tags.flat_map(|series| self.leaves_of(series)).filter(|leaf| leaf.path == path);
        leaves.map(|leaf| PathMatch { path: leaf.path.clone(), leaf: Some(leaf) }).collect()
    }

    /// Appends the matches below `node`, whose own path is `path`. Each pattern is matched with one level of the tree.
    /// Statistics such as `count` are not stored as nodes, so the last pattern is also matched with the names of the
    /// statistics.
    fn search(&self, node: &Node, patterns: &[Pattern], path: String, max: usize, found: &mut Vec<PathMatch>) {
        let Some((pattern, rest)) = patterns.split_first() else { return };
        let below = |name: &str| if path.is_empty() { name.to_owned() } else { [&path, ".", name].concat() };
        let mut visit = |name: &str, child: &Node| {
            if found.len() > max {
                return;
            }
            if !rest.is_empty() {
                return self.search(child, rest, below(name), max, found);
            }
            let here = below(name);
            let has_more = !child.children.is_empty() || self.numbers_below(child).next().is_some();
            if has_more {
                found.push(PathMatch { path: here.clone(), leaf: None });
            }
            for leaf in self.leaves_at(child, &here) {
                found.push(PathMatch { path: here.clone(), leaf: Some(leaf) });
            }
        };
        match pattern.exact() {
            Some(name) => {
                if let Some(child) = node.children.get(name) {
                    visit(name, child);
                }
            }
            None => {
                let matching = node.children.iter().filter(|(name, _)| pattern.matches(name));
                matching.for_each(|(name, child)| visit(name, child));
            }
        }
        if rest.is_empty() {
            for (name, series, wanted) in self.numbers_below(node) {
                if found.len() <= max && pattern.matches(&name) {
                    let leaf = Leaf { path: below(&name), series: Arc::clone(series), wanted };
                    found.push(PathMatch { path: below(&name), leaf: Some(leaf) });
                }
            }
        }
    }

    /// Returns the statistics that appear one level below a node, for the series whose names end at the node.
    fn numbers_below<'n>(&'n self, node: &'n Node) -> impl Iterator<Item = (String, &'n Arc<Identity>, Wanted)> + 'n {
        node.series.iter().flat_map(move |(series, namespace)| {
            let of_kind = self.naming.statistics(series.kind).iter();
            let numbers = of_kind.filter(move |it| it.namespace == *namespace && !it.suffix.is_empty());
            let numbers = numbers.map(|it| (it.suffix[1..].to_owned(), Wanted::Number(it.number)));
            let percentiles = series.percentiles.iter().filter(|_| series.kind == MetricKind::Timer);
            let percentiles = percentiles.map(|name| (name.clone(), Wanted::Percentile(name.clone())));
            numbers.chain(percentiles).map(move |(name, wanted)| (name, series, wanted))
        })
    }

    /// Returns the leaves at the node itself. These are statistics without a suffix, such as a gauge's value.
    fn leaves_at(&self, node: &Node, path: &str) -> impl Iterator<Item = Leaf> {
        node.series.iter().filter_map(move |(series, namespace)| {
            let of_kind = self.naming.statistics(series.kind).iter();
            let own = of_kind.clone().find(|it| it.namespace == *namespace && it.suffix.is_empty())?;
            let series = Arc::clone(series);
            let wanted = Wanted::Number(own.number);
            Some(Leaf { path: path.to_owned(), series, wanted })
        })
    }
}

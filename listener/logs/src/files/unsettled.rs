//! Finds the *unsettled* files: those that a scan cannot identify, because they or related files moved during the scan.
//!
//! Suppose that `app.log.1` is renamed to `app.log.2` while the directory is listed, so that the listing has neither.
//! The file would count as lost, and in the next scan as new. So the scan's results are discarded for each file that
//! moved, and for all files that could be mistaken for it. The results for other files are kept.
//!
//! Files and entries can be mistaken for each other if they share a [`Key`], directly or indirectly. So each file and
//! entry links its keys in a graph, and everything reachable from a moved file waits for the next scan.
use super::entry::Entry;
use super::identify::Identified;
use super::listing::{Candidate, FileId, Log};
use super::names::family_of;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

/// An inode or a name that files and entries can have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Key {
    Inode(FileId),
    Name(PathBuf),
}

/// An undirected graph, as the list of neighbours of each key.
#[derive(Default)]
struct Graph(HashMap<Key, Vec<Key>>);

impl Graph {
    fn link(&mut self, one: Key, other: Key) {
        self.0.entry(one.clone()).or_default().push(other.clone());
        self.0.entry(other).or_default().push(one);
    }

    /// The keys in `unvisited`, and all keys that are connected to them.
    fn reachable_from(mut self, mut unvisited: Vec<Key>) -> HashSet<Key> {
        let mut reached = HashSet::new();
        while let Some(key) = unvisited.pop() {
            unvisited.extend(self.0.remove(&key).unwrap_or_default());
            reached.insert(key);
        }
        reached
    }
}

/// The files that have to wait for another scan.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    /// The inodes and names that are connected to a file that moved.
    keys: HashSet<Key>,
    /// The families of names that include rotations or compressed files. Within such a family, content can move from
    /// any name to any other. A *family* is the names in one directory that differ only in numbers and compression.
    families: HashSet<PathBuf>,
}

impl Unsettled {
    /// Finds the unsettled files by comparing the listings from before and after the `old` entries were identified.
    pub(super) fn find(logs: &[Log], listings: [&[Candidate]; 2], old: &[Entry], new: &Identified) -> Unsettled {
        let [before, after] = listings;
        let files = Vec::from_iter(before.iter().chain(after).chain(&new.truncated));
        let families = files.iter().filter(|file| file.is_archive()).map(|file| family_of(&file.path)).collect();
        let mut unsettled = Unsettled { keys: HashSet::new(), families };
        let mut graph = Graph::default();
        for file in files {
            let log_paths = file.named.into_iter().chain(file.rotation_of).flat_map(|log| logs[log].paths());
            for path in log_paths.chain([&file.path]) {
                graph.link(Key::Inode(file.id), unsettled.name(path));
            }
        }
        for entry in old.iter().chain(&new.tracked.files) {
            for path in entry.log.paths() {
                graph.link(Key::Inode(entry.id), unsettled.name(path));
            }
        }
        let changed = moved(before, after).into_iter().chain(new.truncated.iter().map(|file| file.id));
        unsettled.keys = graph.reachable_from(changed.map(Key::Inode).collect());
        unsettled
    }

    /// True if the file or log at this path has to wait.
    pub(super) fn has(&self, path: &Path) -> bool {
        !self.keys.is_empty() && self.keys.contains(&self.name(path))
    }

    /// Restores the `old` entries of the unsettled files, and drops the scan's notices about them.
    pub(crate) fn revert(&self, old: &[Entry], new: &mut Identified) {
        new.notices.retain(|(path, _)| !self.has(path));
        new.tracked.files.retain(|entry| !self.has(&entry.log.name));
        let waiting = old.iter().filter(|entry| self.has(&entry.log.name));
        new.tracked.files.extend(waiting.map(|entry| Entry { is_unsettled: true, ..entry.clone() }));
    }

    /// The key for a path: that of its family if the family has rotations, and otherwise the path itself.
    fn name(&self, path: &Path) -> Key {
        let family = family_of(path);
        Key::Name(if self.families.contains(&family) { family } else { path.to_owned() })
    }
}

/// The files whose path differs between the listings, or that appear in only one listing.
fn moved(before: &[Candidate], after: &[Candidate]) -> Vec<FileId> {
    places(before).symmetric_difference(&places(after)).map(|(id, _)| *id).collect()
}

fn places(files: &[Candidate]) -> HashSet<(FileId, &Path)> {
    files.iter().map(|file| (file.id, file.path.as_path())).collect()
}

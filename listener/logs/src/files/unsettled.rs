//! Finds the files that a scan cannot judge, because they or their relatives moved during it.
//!
//! A file that was missed would count as lost, and later as new. So what a scan concluded is discarded for each file that
//! moved, and for all files that could be mistaken for it. It stands for the others.
use super::entry::Entry;
use super::identify::Identified;
use super::listing::{Candidate, FileId, Log, family_of};
use std::collections::HashSet;
use std::path::{Path, PathBuf};

/// What files and entries can have in common.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Key {
    Inode(FileId),
    Name(PathBuf),
}

/// The files that have to wait for another scan.
#[derive(Debug, Default)]
pub struct Unsettled {
    keys: HashSet<Key>,
    /// The families with rotations or compressed files, in which content can pass from one name to any other.
    families: HashSet<PathBuf>,
}

impl Unsettled {
    /// Compares the listings from before and after the `old` entries were identified.
    pub fn find(logs: &[Log], listings: [&[Candidate]; 2], old: &[Entry], new: &Identified) -> Unsettled {
        let [before, after] = listings;
        let files = || before.iter().chain(after);
        let families = files().filter(|file| file.is_archive()).map(|file| family_of(&file.path)).collect();
        let this = Unsettled { keys: HashSet::new(), families };
        let of_file = |file: &Candidate| -> Vec<Key> {
            let of_logs = file.named.into_iter().chain(file.rotation_of).flat_map(|log| logs[log].paths());
            of_logs.chain([&file.path]).map(|path| this.name(path)).chain([Key::Inode(file.id)]).collect()
        };
        let earlier = places(before);
        let later = places(after);
        let has_moved = |file: &&Candidate| !(earlier.contains(&place(file)) && later.contains(&place(file)));
        let mut keys: HashSet<Key> = files().filter(has_moved).chain(&new.truncated).flat_map(of_file).collect();
        let of_entries = old.iter().chain(&new.tracked.files).map(|entry| this.of_entry(entry));
        let mut groups: Vec<Vec<Key>> = files().map(of_file).chain(of_entries).collect();
        loop {
            let is_linked = |group: &mut Vec<Key>| group.iter().any(|key| keys.contains(key));
            let linked: Vec<Key> = groups.extract_if(.., is_linked).flatten().collect();
            if linked.is_empty() {
                return Unsettled { keys, families: this.families };
            }
            keys.extend(linked);
        }
    }

    /// True if the file or log at this path has to wait.
    pub fn has(&self, path: &Path) -> bool {
        !self.keys.is_empty() && self.keys.contains(&self.name(path))
    }

    /// Puts back the `old` entries of the files that have to wait.
    pub fn revert(&self, old: &[Entry], new: &mut Identified) {
        new.notices.retain(|(path, _)| !self.has(path));
        new.tracked.files.retain(|entry| !self.has(&entry.log.name));
        let waiting = old.iter().filter(|entry| self.has(&entry.log.name));
        new.tracked.files.extend(waiting.map(|entry| Entry { is_unsettled: true, ..entry.clone() }));
    }

    fn of_entry(&self, entry: &Entry) -> Vec<Key> {
        vec![Key::Inode(entry.id), self.name(&entry.log.name), self.name(&entry.log.target)]
    }

    fn name(&self, path: &Path) -> Key {
        let family = family_of(path);
        Key::Name(if self.families.contains(&family) { family } else { path.to_owned() })
    }
}

fn place(file: &Candidate) -> (FileId, &Path) {
    (file.id, file.path.as_path())
}

fn places(files: &[Candidate]) -> HashSet<(FileId, &Path)> {
    files.iter().map(place).collect()
}

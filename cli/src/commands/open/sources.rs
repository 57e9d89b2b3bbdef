//! Finds the files that the command line stands for: names, patterns, directories, and pipes.
use super::scratch::Scratch;
use crate::commands::is_stdin;
use crate::failure::Failure;
use crate::output::logs;
use metlog_logs::files::{Pattern, expand, require_text};
use metlog_logs::lines::LINE_BYTES_MAX;
use std::fs::{self, File};
use std::io::{self, IsTerminal, LineWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How long a pipe that is followed may deliver what it has already, which sets the web UI's time range.
const HEAD_START: Duration = Duration::from_secs(1);
/// Files of this size in all are read in a moment.
const SMALL_BYTES: u64 = 4 << 20;

/// What to read.
#[derive(Debug, Default)]
pub struct Sources {
    /// The files that are there now. That of a pipe is a copy.
    pub files: Vec<PathBuf>,
    /// The patterns for those that may appear later.
    pub patterns: Vec<PathBuf>,
    /// Files of the directories that are no logs.
    pub skipped: Vec<Pattern>,
    /// The copies of pipes.
    copies: Vec<PathBuf>,
    /// The directories that this command writes to.
    own: Vec<PathBuf>,
    follows: bool,
}

impl Sources {
    /// Pipes are copied into `scratch`. Unless the command `follows` them, this waits for their end.
    ///
    /// # Errors
    /// If an argument stands for no file.
    pub fn find(
        arguments: &[PathBuf],
        scratch: &Scratch,
        data: Option<&Path>,
        follows: bool,
    ) -> Result<Sources, Failure> {
        let own = data.into_iter().chain([scratch.path()]).filter_map(|path| path.canonicalize().ok()).collect();
        let mut sources = Sources { own, follows, ..Sources::default() };
        for argument in arguments {
            if argument.symlink_metadata().is_err() && !is_stdin(argument) {
                let matches = expand(argument).map_err(Failure::failed)?;
                if matches != std::slice::from_ref(argument) {
                    sources.files.extend(matches);
                    sources.patterns.push(argument.clone());
                    continue;
                }
            }
            sources
                .add(argument, scratch)
                .map_err(|error| Failure::failed(format!("{}: {error}", argument.display())))?;
        }
        if sources.files.is_empty() && !follows {
            let names = Vec::from_iter(arguments.iter().map(|path| path.to_string_lossy()));
            return Err(Failure::failed(format!("{}: no log file is there", names.join(", "))));
        }
        Ok(sources)
    }

    /// The size of all files on the disk.
    pub fn bytes(&self) -> u64 {
        self.files.iter().filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    /// True if nobody minds waiting until all are read.
    pub fn are_small(&self) -> bool {
        self.bytes() <= SMALL_BYTES
    }

    /// What the user calls one of the files.
    pub fn name_of<'p>(&self, file: &'p Path) -> &'p Path {
        file.file_name().filter(|_| self.copies.iter().any(|copy| copy == file)).map_or(file, Path::new)
    }

    fn add(&mut self, path: &Path, scratch: &Scratch) -> io::Result<()> {
        if is_stdin(path) {
            return self.copy(path, scratch);
        }
        match path.metadata()? {
            metadata if metadata.is_dir() => return self.add_directory(path),
            metadata if metadata.is_file() => self.files.push(path.to_owned()),
            _ => self.copy(path, scratch)?,
        }
        Ok(())
    }

    /// The copy has the name of the pipe, which becomes the logger of its lines.
    fn copy(&mut self, pipe: &Path, scratch: &Scratch) -> io::Result<()> {
        let name = if is_stdin(pipe) { Path::new("stdin") } else { pipe };
        let directory = scratch.path().join(self.files.len().to_string());
        fs::create_dir(&directory)?;
        let copy = directory.join(name.file_name().unwrap_or_default());
        let file = File::create(&copy)?;
        if self.follows {
            drain_in_background(pipe.to_owned(), file)?;
        } else {
            // Otherwise `tail -f app.log | metlog open -` would seem to hang.
            if io::stderr().is_terminal() {
                logs::say(&format!("{}: waiting for its end", name.display()));
            }
            drain(pipe, file)?;
        }
        self.files.push(copy.clone());
        self.copies.push(copy);
        Ok(())
    }

    /// Adds the text files below a directory. Like a shell's patterns, it passes over hidden ones.
    fn add_directory(&mut self, directory: &Path) -> io::Result<()> {
        let resolved = directory.canonicalize()?;
        if self.own.contains(&resolved) {
            return Ok(());
        }
        let mut entries = directory.read_dir()?.collect::<io::Result<Vec<_>>>()?;
        entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            // A link to a directory is not followed, since it may lead in a circle.
            if entry.file_type()?.is_dir() {
                if let Err(error) = self.add_directory(&path) {
                    logs::say(&format!("{}: skipped: {error}", path.display()));
                }
            } else if let Some(reason) = path.is_file().then(|| reason_to_skip(&path)) {
                match reason {
                    Some(reason) => {
                        logs::say(&format!("{}: skipped: {reason}", path.display()));
                        self.skipped.extend(Pattern::new(&escaped(&resolved.join(entry.file_name()))));
                    }
                    None => self.files.push(path),
                }
            }
        }
        self.patterns.push(Path::new(&escaped(directory)).join("*"));
        Ok(())
    }
}

/// A pattern that matches only this path.
fn escaped(path: &Path) -> String {
    Pattern::escape(&path.to_string_lossy())
}

/// Directories such as `/var/log` also have binary files, and those of other users.
fn reason_to_skip(path: &Path) -> Option<String> {
    File::open(path).and_then(|file| require_text(&Arc::new(file))).err().map(|error| error.to_string())
}

/// Copies whole lines, so that the copy can be read meanwhile.
fn drain(pipe: &Path, copy: File) -> io::Result<()> {
    let mut pipe: Box<dyn Read> = if is_stdin(pipe) { Box::new(io::stdin()) } else { Box::new(File::open(pipe)?) };
    let mut copy = LineWriter::with_capacity(LINE_BYTES_MAX, copy);
    io::copy(&mut pipe, &mut copy)?;
    copy.flush()
}

fn drain_in_background(pipe: PathBuf, copy: File) -> io::Result<()> {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::Builder::new().name("pipe".into()).spawn(move || {
        if let Err(error) = drain(&pipe, copy) {
            logs::say_failure(&format!("{}: no more lines are read: {error}", pipe.display()));
        }
        drop(running);
    })?;
    let _ = ended.recv_timeout(HEAD_START);
    Ok(())
}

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

/// With `--follow`, how long to wait for a pipe's existing lines. Those lines set the web UI's initial time range.
const HEAD_START: Duration = Duration::from_secs(1);
/// Files up to this total size are read so quickly that the command simply waits for them.
const SMALL_BYTES: u64 = 4 << 20;

/// The files that the command line's arguments stand for.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The files that exist now. A pipe is represented by a copy of its content in a temporary directory.
    pub files: Vec<PathBuf>,
    /// The patterns that match files which may appear later.
    pub patterns: Vec<PathBuf>,
    /// Patterns for the files in the given directories that are skipped as binary or unreadable.
    pub skipped: Vec<Pattern>,
    /// The entries of `files` that are copies of pipes.
    copies: Vec<PathBuf>,
    /// The directories that this command writes to, which must not be read as logs.
    own: Vec<PathBuf>,
    follows: bool,
}

impl Sources {
    /// Resolves the arguments. Pipes are copied into `scratch`, and unless `follows` is set, this waits for each pipe
    /// to end. `data` is the `--data` directory, if any.
    ///
    /// # Errors
    /// If an argument matches no file.
    pub(super) fn find(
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

    /// Returns the total size of the files on disk.
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    /// Whether the files are small enough to read completely before showing anything.
    pub(super) fn are_small(&self) -> bool {
        self.bytes() <= SMALL_BYTES
    }

    /// Returns the name of a file for messages: its path, or the pipe's name if the file is the copy of a pipe.
    pub(super) fn name_of<'p>(&self, file: &'p Path) -> &'p Path {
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

    /// Copies a pipe into `scratch`. The copy is named after the pipe, since a file's name becomes the `logger` column
    /// of its lines.
    fn copy(&mut self, pipe: &Path, scratch: &Scratch) -> io::Result<()> {
        let name = if is_stdin(pipe) { Path::new("stdin") } else { pipe };
        let directory = scratch.path().join(self.files.len().to_string());
        fs::create_dir(&directory)?;
        let copy = directory.join(name.file_name().unwrap_or_default());
        let file = File::create(&copy)?;
        if self.follows {
            drain_in_background(pipe.to_owned(), file)?;
        } else {
            // Say what is going on, since `tail -f app.log | metlog open -` would otherwise seem to hang.
            if io::stderr().is_terminal() {
                logs::say(&format!("{}: waiting for its end", name.display()));
            }
            drain(pipe, file)?;
        }
        self.files.push(copy.clone());
        self.copies.push(copy);
        Ok(())
    }

    /// Adds the text files below a directory. Hidden files are skipped, as a shell's patterns skip them.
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
            // `file_type` does not follow symbolic links, so links to directories, which could form a cycle, are
            // skipped.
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

/// Says why a file cannot be read as a log. Directories such as `/var/log` also hold binary and unreadable files.
fn reason_to_skip(path: &Path) -> Option<String> {
    File::open(path).and_then(|file| require_text(&Arc::new(file))).err().map(|error| error.to_string())
}

/// Copies a pipe to a file. Only whole lines are written, so that the file can be read during the copy.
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

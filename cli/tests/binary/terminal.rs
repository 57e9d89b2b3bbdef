//! Runs the binary in a pseudo-terminal of its own, types into it, and reads what it draws.
// Neither std nor the enabled features of nix can open a pseudo-terminal, so this file calls libc directly. Every test
// that uses a terminal exercises these calls.
#![allow(unsafe_code)]
use crate::running::{signal, until};
use nix::libc;
use nix::sys::signal::Signal;
use std::fs::{File, OpenOptions};
use std::io::{Error, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

/// A program on a terminal of 80 by 24.
pub(crate) struct Terminal {
    process: Child,
    master: File,
    initial_modes: libc::tcflag_t,
    chunks: Receiver<Vec<u8>>,
    output: Vec<u8>,
    /// Where the next [`Terminal::expect`] starts to search.
    position: usize,
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Terminal {
    pub(crate) fn spawn(mut command: Command) -> Terminal {
        let master = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NOCTTY).open("/dev/ptmx").unwrap();
        let size = libc::winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the descriptor is open, `size` outlives the call, and the new descriptor has no other owner.
        let slave = unsafe {
            check(libc::unlockpt(master.as_raw_fd())).unwrap();
            check(libc::ioctl(master.as_raw_fd(), libc::TIOCSWINSZ, &raw const size)).unwrap();
            let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
            File::from_raw_fd(check(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags)).unwrap())
        };
        let initial_modes = local_modes(&master);
        command.stdin(slave.try_clone().unwrap()).stdout(slave.try_clone().unwrap()).stderr(slave);
        // SAFETY: both calls are async-signal-safe. They make the pseudo-terminal the program's `/dev/tty`, in place of
        // the developer's terminal.
        unsafe {
            command
                .pre_exec(|| check(libc::setsid()).and_then(|_| check(libc::ioctl(0, libc::TIOCSCTTY, 0))).map(drop));
        }
        let process = command.spawn().unwrap();
        let (sender, chunks) = channel();
        let mut reader = master.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            // Reading fails once the program has closed the terminal.
            while let Ok(count @ 1..) = reader.read(&mut buffer) {
                let _ = sender.send(buffer[..count].to_vec());
            }
        });
        Terminal { process, master, initial_modes, chunks, output: Vec::new(), position: 0 }
    }

    /// Types keys. Output from before this call no longer satisfies [`Terminal::expect`].
    pub(crate) fn type_keys(&mut self, keys: &str) {
        self.read();
        self.position = self.output.len();
        self.master.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until the text is drawn, after whatever was expected before.
    #[track_caller]
    pub(crate) fn expect(&mut self, text: &str) {
        until(&format!("{text:?} is drawn"), || {
            let is_open = self.read();
            let found = self.output[self.position..].windows(text.len()).position(|window| window == text.as_bytes());
            assert!(is_open || found.is_some(), "exited without {text:?}: {:?}", String::from_utf8_lossy(&self.output));
            self.position += found.map_or(0, |at| at + text.len());
            found.is_some()
        });
    }

    pub(crate) fn signal(&self, which: Signal) {
        signal(&self.process, which);
    }

    /// Waits for the program to exit, and returns all that it drew.
    #[track_caller]
    pub(crate) fn finish(&mut self) -> (ExitStatus, String) {
        until("it closes the terminal", || !self.read());
        (self.process.wait().unwrap(), String::from_utf8_lossy(&self.output).into_owned())
    }

    /// True if echo, line editing and signal keys are as they were before the program started.
    pub(crate) fn has_initial_modes(&self) -> bool {
        local_modes(&self.master) == self.initial_modes
    }

    /// Collects new output; false once there will be no more.
    fn read(&mut self) -> bool {
        loop {
            match self.chunks.try_recv() {
                Ok(chunk) => self.output.extend(chunk),
                Err(error) => return error == TryRecvError::Empty,
            }
        }
    }
}

fn local_modes(master: &File) -> libc::tcflag_t {
    // SAFETY: `termios` is plain integers, and the descriptor is open.
    unsafe {
        let mut modes: libc::termios = std::mem::zeroed();
        check(libc::tcgetattr(master.as_raw_fd(), &raw mut modes)).unwrap();
        modes.c_lflag
    }
}

fn check(result: libc::c_int) -> Result<libc::c_int, Error> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(result) }
}

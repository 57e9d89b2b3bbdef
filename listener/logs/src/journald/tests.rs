//! Tests the reading of systemd's journal from the output of `journalctl --output=export`: decoding, selecting entries,
//! and resuming after a kill, also while a stack trace is being joined.
//!
//! A cursor such as `s=1;i=7;b=2;m=7;t=7;x=0` names an entry by its sequence (`s`), number (`i`), boot (`b`), uptime
//! (`m`), time (`t`) and hash (`x`). Priorities and severities are syslog's numbers: 0 is the most urgent, 3 is error,
//! 4 warning and 6 info.
use super::*;
use crate::lines::LINE_BYTES_MAX;
use crate::parse::Parsed;
use crate::record::Record;
use glob::Pattern;
use metlog_model::wire::Severity;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The time of reading, on which no test depends.
const NOW: i64 = 0;
/// No limit for [`FakeJournal::read`].
const ALL_ENTRIES: usize = usize::MAX;

/// Encodes an entry in the export format, with `number` as its number, uptime and time. A value with a newline gets the
/// binary form, which has a length in place of `=`.
fn entry(number: u32, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes = format!("__CURSOR=s=1;i={number};b=2;m={number}\n__REALTIME_TIMESTAMP={number}\n").into_bytes();
    for (name, value) in fields {
        let length = (value.len() as u64).to_le_bytes();
        let between = if value.contains('\n') { [b"\n", &length[..]].concat() } else { b"=".to_vec() };
        bytes.extend([name.as_bytes(), &between, value.as_bytes(), b"\n"].concat());
    }
    bytes.push(b'\n');
    bytes
}

/// Returns the messages that these bytes complete.
fn feed(entries: &mut Entries, bytes: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    entries.feed(bytes, NOW, &mut |parsed| {
        if let Parsed::Text(record) = parsed {
            records.push(record.clone());
        }
    });
    records
}

/// The number of each record's entry, which [`entry`] has made the timestamp.
fn entry_numbers(records: &[Record]) -> Vec<i64> {
    records.iter().map(|record| record.timestamp).collect()
}

/// The entries 1 to 3: a message in binary form, a message in JSON, and a line that a service has printed.
fn sample() -> [Vec<u8>; 3] {
    let first = [("MESSAGE", "a=\n\né"), ("PRIORITY", "3"), ("_PID", "7"), ("_HOSTNAME", "web-1"), ("_COMM", "sh")];
    let second =
        [("MESSAGE", r#"{"level":"warn","msg":"b","logger":"db"}"#), ("PRIORITY", "6"), ("SYSLOG_IDENTIFIER", "shop")];
    [entry(1, &first), entry(2, &second), entry(3, &[("MESSAGE", "ERROR: c"), ("_TRANSPORT", "stdout")])]
}

#[test]
fn pieces_of_any_size_give_the_same_messages() {
    for size in 1..200 {
        let mut entries = Entries::new(Selection::default(), None);
        let records = Vec::from_iter(sample().concat().chunks(size).flat_map(|piece| feed(&mut entries, piece)));
        let rows = Vec::from_iter(
            records.iter().map(|record| (record.timestamp, &*record.logger, record.severity, &*record.payload)),
        );
        // The entry's number, the logger, the severity and the payload.
        assert_eq!(rows, [(1, "sh", 3, "a=\n\né"), (2, "shop", 4, "b"), (3, "journal", 3, "ERROR: c")]);
        assert_eq!((records[0].hostname.as_deref(), records[0].pid), (Some("web-1"), Some(7)));
        assert_eq!(
            Vec::from_iter(records[..2].iter().flat_map(|record| record.fields.iter())),
            [("_COMM", "sh"), ("logger", "db")]
        );
    }
}

#[test]
fn output_that_ends_anywhere_is_resumed_without_loss_or_repeat() {
    let whole = sample().concat();
    let sample = sample();
    for end in 0..=whole.len() {
        let mut entries = Entries::new(Selection::default(), None);
        let mut records = feed(&mut entries, &whole[..end]);
        entries.restart();
        // A new `journalctl` starts at the cursor, and so repeats the last complete entry.
        let rest = sample[records.len().saturating_sub(1)..].concat();
        records.extend(feed(&mut entries, &rest));
        assert_eq!(entry_numbers(&records), [1, 2, 3], "{end}");
    }
}

#[test]
fn resuming_skips_only_the_entry_at_the_cursor() {
    // journald renumbers entries when it moves them to the disk, so this cursor still names the sample's first entry.
    let renumbered = "s=9;i=9;b=2;m=1";
    let missing = "s=1;i=0;b=2;m=0";
    for (cursor, numbers) in [(renumbered, vec![2, 3]), (missing, vec![1, 2, 3])] {
        let mut entries = Entries::new(Selection::default(), Some(cursor.to_owned()));
        entries.restart();
        assert_eq!(entry_numbers(&feed(&mut entries, &sample().concat())), numbers);
    }
}

#[test]
fn a_lower_level_in_the_text_does_not_deselect_the_priority_of_a_call() {
    let selection = Selection { priority: Some(Severity::NOTICE), ..Selection::default() };
    let calls = [("5", "DEBUG a"), ("5", r#"{"level":"debug"}"#), ("6", "DEBUG c"), ("6", "level=warn msg=d")];
    let all =
        (1..).zip(calls).map(|(number, (priority, text))| entry(number, &[("PRIORITY", priority), ("MESSAGE", text)]));
    let records = feed(&mut Entries::new(selection, None), &Vec::from_iter(all).concat());
    let found = Vec::from_iter(records.iter().map(|record| (record.timestamp, record.severity)));
    assert_eq!(found, [(1, 7), (2, 7), (4, 4)]);
}

#[test]
fn selects_units_and_priorities_and_moves_past_the_rest() {
    let patterns = |texts: &[&str]| texts.iter().map(|text| Pattern::new(text).unwrap()).collect();
    let units = patterns(&["nginx", "shop-*"]);
    let exclude_units = patterns(&["shop-debug.service"]);
    let mut entries = Entries::new(Selection { units, exclude_units, priority: Some(Severity::WARNING) }, None);
    let all = [
        entry(1, &[("_SYSTEMD_UNIT", "nginx.service"), ("PRIORITY", "4")]),
        entry(2, &[("_SYSTEMD_UNIT", "init.scope"), ("UNIT", "shop-cart.service"), ("PRIORITY", "3")]),
        entry(3, &[("_SYSTEMD_UNIT", "nginx.service"), ("PRIORITY", "5")]),
        entry(4, &[("_SYSTEMD_UNIT", "shop-debug.service"), ("PRIORITY", "0")]),
        entry(5, &[("_SYSTEMD_UNIT", "nginx2.service"), ("PRIORITY", "0")]),
        entry(6, &[("PRIORITY", "0")]),
    ];
    assert_eq!(entry_numbers(&feed(&mut entries, &all.concat())), [1, 2]);
    assert_eq!(entries.cursor(), Some("s=1;i=6;b=2;m=6"));
}

#[test]
fn huge_entry_is_cut_and_keeps_its_message() {
    let mut entries = Entries::new(Selection::default(), None);
    let dump = "\n".repeat(3 << 20);
    let text = "m".repeat(9_999);
    let huge = entry(1, &[("COREDUMP", &dump), ("MORE", &dump), ("MOST", &dump), ("MESSAGE", &text)]);
    let records = feed(&mut entries, &[huge, entry(2, &[])].concat());
    assert_eq!((entry_numbers(&records), &records[0].payload, entries.truncated()), (vec![1, 2], &text, 1));
    // At most two dumps are kept up to the limit for a line. The third is cut to 512 bytes.
    assert!(records[0].fields.iter().map(|(_, value)| value.len()).sum::<usize>() <= 2 * LINE_BYTES_MAX + 512);
}

#[test]
fn damaged_output_gives_no_more_messages_than_it_had() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..2_000 {
        let mut bytes = sample().concat();
        for _ in 0..3 {
            let at = random.random_range(..bytes.len());
            bytes[at] = [b'\n', b'=', 0xff, random.random()][random.random_range(..4usize)];
        }
        assert!(feed(&mut Entries::new(Selection::default(), None), &bytes).len() <= 3);
    }
}

/// A fake journal: a file that has only a header, and the output that `journalctl` would give for its entries.
struct FakeJournal {
    directory: tempfile::TempDir,
    /// Each entry in the export format. The first has the number 1.
    entries: Vec<String>,
    /// The positions that the readers have stored, which survive a kill.
    stored: BTreeMap<u64, String>,
    /// The payloads that all readers have yielded.
    payloads: Vec<String>,
    now: Instant,
}

impl FakeJournal {
    fn new() -> FakeJournal {
        let directory = tempfile::tempdir().unwrap();
        FakeJournal {
            directory,
            entries: Vec::new(),
            stored: BTreeMap::new(),
            payloads: Vec::new(),
            now: Instant::now(),
        }
    }

    /// Adds a line that the process `pid` has printed, and updates the file's header.
    fn append(&mut self, pid: usize, line: &str) {
        let number = self.entries.len() as u64 + 1;
        let cursor = format!("s=0;i={number:x};b=1;m={number:x};t={number:x};x=0");
        self.entries.push(format!("__CURSOR={cursor}\n_TRANSPORT=stdout\n_PID={pid}\nMESSAGE={line}\n\n"));
        // The header has the signature and, at offset 152, the count of entries and the last and first entry's numbers.
        let counts = [number, number, 1].map(u64::to_le_bytes).concat();
        let header = [&b"LPKSHHRH"[..], &[0; 144], &counts, &[0; 32]].concat();
        std::fs::write(self.directory.path().join("system.journal"), header).unwrap();
    }

    /// Starts a reader from the stored positions. Dropping the reader stands for a kill.
    fn start(&self) -> Journal {
        let stored = self.stored.iter().map(|(key, value)| (*key, value.as_str()));
        Journal::new(Some(self.directory.path().into()), Selection::default(), stored, None)
    }

    /// Advances the simulated clock. A line waits one second for its continuation.
    fn wait_seconds(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    /// Scans, feeds the reader at most `entries_max` entries from its cursor on, and stores its positions.
    fn read(&mut self, journal: &mut Journal, entries_max: usize) {
        let mut each = |parsed: Parsed<'_>| {
            let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
            self.payloads.push(record.payload.clone());
        };
        journal.scan(self.now);
        if let Some(unread) = journal.next_file() {
            let (_, hex_number) = unread.cursor.split_once(";i=").unwrap();
            let first = usize::from_str_radix(hex_number, 16).unwrap();
            for entry in self.entries[first - 1..].iter().take(entries_max) {
                journal.feed(entry.as_bytes(), NOW, &mut each);
            }
            journal.close_file(Err(std::io::Error::other("it was killed")));
        }
        journal.conclude(&mut each);
        self.stored.extend(journal.take_changes());
    }
}

#[test]
fn kill_at_any_entry_of_interleaved_stack_traces_loses_and_repeats_nothing() {
    // Each line with the ID of the process that prints it.
    let lines = [(1, "a"), (2, "b"), (1, "\tat 1"), (2, ""), (2, "c"), (2, "{}"), (1, "\tat 2"), (1, "d")];
    for written in 1..=lines.len() {
        for read in 0..=written {
            let mut fake = FakeJournal::new();
            for (pid, line) in &lines[..written] {
                fake.append(*pid, line);
            }
            // One reader is killed after `read` entries, and the next after two.
            fake.read(&mut fake.start(), read);
            fake.read(&mut fake.start(), 2);
            for (pid, line) in &lines[written..] {
                fake.append(*pid, line);
            }
            // The first of these readers gets the rest, and the second must repeat nothing.
            for _ in 0..2 {
                let mut journal = fake.start();
                fake.read(&mut journal, ALL_ENTRIES);
                fake.wait_seconds(1);
                fake.read(&mut journal, ALL_ENTRIES);
                assert_eq!([journal.failures(), journal.warnings()].concat(), [""; 0]);
            }
            fake.payloads.sort();
            assert_eq!(fake.payloads, ["a\n\tat 1\n\tat 2", "b", "c", "d", "{}"], "{written} written, {read} read");
        }
    }
}

#[test]
fn last_lines_of_many_processes_take_bounded_room() {
    let mut fake = FakeJournal::new();
    for pid in 0..300 {
        fake.append(pid, &"x".repeat(50_000));
    }
    let mut journal = fake.start();
    fake.read(&mut journal, ALL_ENTRIES);
    // The 15 MB of lines exceed the 8 MiB that may wait for a continuation, so some lines are yielded early.
    assert!((90..300).contains(&fake.payloads.len()), "{}", fake.payloads.len());
    fake.wait_seconds(1);
    fake.read(&mut journal, ALL_ENTRIES);
    assert_eq!(fake.payloads.len(), 300);
}

#[test]
fn a_start_at_an_age_skips_entries_up_to_the_first_that_is_young_enough() {
    let mut position = position::Position { cutoff: Some(5), ..Default::default() };
    let mut advance = |number: u64, time: u64| {
        position.advance(&format!("s=1;i={number};b=2;m={number};t={time};x=0"), &Default::default())
    };
    // An entry's number and time, and the result: the number if the entry is read, or `None` if it is skipped.
    for (number, time, expected) in [(1, 4, None), (2, 5, Some(2)), (3, 1, Some(3))] {
        assert_eq!(advance(number, time), expected, "entry {number}");
    }
}

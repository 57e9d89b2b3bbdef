//! A seeded model test: a writer, each style of rotation, compression, lost datagrams, kills and restarts, in random
//! order. In the end the server must have each line exactly once.
use super::tests::Harness;
use crate::lines::tests::gzip;
use crate::parse::Format;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, UNIX_EPOCH};

const SEEDS: u64 = 60;
const STEPS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Style {
    /// `app.log.1` is the newest rotation, and older ones are renumbered.
    Numbered,
    /// `app.1.log` is the newest rotation, and older ones are renumbered.
    NumberedInside,
    /// Rotations are named like `app-2025-03-04.log`.
    Dated,
    /// The file is copied to `app.log.1`, and then emptied in place.
    CopyTruncate,
    /// The file is copied and truncated, but the writer keeps its offset and so leaves a hole.
    CopyTruncateWithHole,
}

struct Model {
    random: StdRng,
    harness: Harness,
    style: Style,
    /// Every file starts with the same long line.
    has_header: bool,
    writer: File,
    /// The rest of a line that is half written.
    unfinished: String,
    /// The names of the rotations, oldest first.
    rotations: Vec<String>,
    /// How many rotations have happened, including those whose files have been deleted.
    rotated: u64,
    /// Every message that was written, which is what the server must receive.
    written: Vec<String>,
}

impl Model {
    fn new(seed: u64) -> Model {
        use Style::*;
        let mut random = StdRng::seed_from_u64(seed);
        let style = [Numbered, NumberedInside, Dated, CopyTruncate, CopyTruncateWithHole][seed as usize % 5];
        let mut harness = Harness::new(random.random());
        let has_header = random.random();
        harness.format = if seed.is_multiple_of(3) { Format::Auto } else { Format::Lines };
        let writer = File::create(harness.path("app.log")).unwrap();
        fs::create_dir(harness.path("links")).unwrap();
        std::os::unix::fs::symlink("../app.log", harness.path("links/web.log")).unwrap();
        harness.ship();
        let mut model = Model {
            random,
            harness,
            style,
            has_header,
            writer,
            unfinished: String::new(),
            rotations: Vec::new(),
            rotated: 0,
            written: Vec::new(),
        };
        model.write_header();
        model
    }

    /// Performs one random action. The ranges are percentages, and an arm whose condition fails leaves its share to the
    /// next arm.
    fn step(&mut self) {
        match self.random.random_range(0..100) {
            0..30 => self.write(),
            // Leave a line half written.
            30..35 if self.harness.follow => {
                self.write();
                let line = self.new_line();
                self.writer.write_all(&line.as_bytes()[..2]).unwrap();
                self.unfinished = line[2..].to_owned();
            }
            30..47 => self.rotate(),
            47..55 => self.compress(),
            // Delete the oldest rotation, once its lines have been shipped.
            55..58 if self.rotations.len() > 1 => {
                self.harness.ship();
                fs::remove_file(self.harness.path(&self.rotations.remove(0))).unwrap();
            }
            55..70 => self.restart(),
            _ => self.maybe_ship(),
        }
    }

    /// Makes a unique message, and records it as written. If lines are joined, the message may have stack frames.
    fn new_line(&mut self) -> String {
        let padding = "x".repeat([0, 20, 700][self.random.random_range(0..3)]);
        let frames = if self.harness.format == Format::Auto { self.random.random_range(0..3) } else { 0 };
        self.written.push(format!("line {} {padding}{}", self.written.len(), "\n\tat Cart.pay".repeat(frames)));
        format!("{}\n", self.written[self.written.len() - 1])
    }

    fn write(&mut self) {
        let mut text = std::mem::take(&mut self.unfinished);
        for _ in 0..self.random.random_range(1..5) {
            text += &self.new_line();
        }
        self.writer.write_all(text.as_bytes()).unwrap();
    }

    fn write_header(&mut self) {
        if self.has_header {
            self.written.push("column,".repeat(160));
            self.writer.write_all(format!("{}\n", "column,".repeat(160)).as_bytes()).unwrap();
        }
    }

    /// Half of the time, lets the shipper take one step over a network that loses datagrams.
    fn maybe_ship(&mut self) {
        if self.random.random() {
            self.harness.step(|| self.random.random_bool(0.8));
        }
    }

    /// Kills the shipper. The next shipper gets another spelling of the path, a pattern, or a pattern's expansion.
    fn restart(&mut self) {
        self.harness.shipper = None;
        let names = match self.random.random_range(0..6) {
            4 => vec!["app*"],
            5 => vec!["ap?.log"],
            0 => vec!["app.log"],
            1 => vec!["links/../app.log", "app.log"],
            2 => vec!["links/web.log"],
            _ => self.rotations.iter().map(String::as_str).chain(["app.log", "app.log.state"]).collect(),
        };
        self.harness.paths = names.into_iter().map(|name| self.harness.path(name)).collect();
    }

    /// The name of the rotation with this number, where 1 is the newest.
    fn name(&self, number: usize) -> String {
        match self.style {
            Style::NumberedInside => format!("app.{number}.log"),
            Style::Dated => format!("app-2025-03-{:02}.log", self.rotated),
            _ => format!("app.log.{number}"),
        }
    }

    /// Rotates the log in the model's style, and lets the shipper run between the steps.
    fn rotate(&mut self) {
        self.write();
        self.rotated += 1;
        let renumbered = if self.style == Style::Dated { 0 } else { self.rotations.len() };
        for at in 0..renumbered {
            let extension = if self.rotations[at].ends_with(".gz") { ".gz" } else { "" };
            let name = self.name(self.rotations.len() - at + 1) + extension;
            self.harness.rename(&self.rotations[at], &name);
            self.rotations[at] = name;
        }
        let name = self.name(1);
        let log = self.harness.path("app.log");
        let copies = matches!(self.style, Style::CopyTruncate | Style::CopyTruncateWithHole);
        if copies {
            fs::copy(&log, self.harness.path(&name)).unwrap();
            self.maybe_ship();
            if self.random.random_bool(0.3) {
                // These lines are in neither file afterwards, so they survive only if they are read in time.
                self.write();
                self.harness.ship();
            }
            self.writer.set_len(0).unwrap();
        } else {
            self.harness.rename("app.log", &name);
            self.maybe_ship();
            // The writer has not noticed the rename yet, and still writes to the old file.
            self.write();
        }
        // File times are too coarse for rotations that follow each other this quickly.
        let time = UNIX_EPOCH + Duration::from_secs(self.rotated);
        File::open(self.harness.path(&name)).unwrap().set_modified(time).unwrap();
        self.rotations.push(name);
        if self.style != Style::CopyTruncateWithHole {
            self.writer = File::create(&log).unwrap();
        }
        self.maybe_ship();
        self.write_header();
    }

    /// Compresses the oldest plain rotation in two steps, so that the shipper may see an incomplete file.
    fn compress(&mut self) {
        let Some(at) = self.rotations.iter().position(|name| !name.ends_with(".gz")) else { return };
        let plain = self.harness.path(&self.rotations[at]);
        let name = format!("{}.gz", self.rotations[at]);
        let bytes = gzip(&fs::read(&plain).unwrap());
        for half in bytes.chunks(bytes.len() / 2 + 1) {
            self.harness.append(&name, half);
            self.maybe_ship();
        }
        let time = plain.metadata().unwrap().modified().unwrap();
        File::open(self.harness.path(&name)).unwrap().set_modified(time).unwrap();
        fs::remove_file(plain).unwrap();
        self.rotations[at] = name;
    }
}

#[test]
fn every_line_arrives_exactly_once() {
    let mut failures = Vec::new();
    for seed in 0..SEEDS {
        let mut model = Model::new(seed);
        for _ in 0..STEPS {
            model.step();
        }
        model.write();
        // Match each written message with a received one. What remains was received twice, or never written.
        let mut extra = model.harness.ship();
        let mut missing = Vec::new();
        for line in model.written {
            match extra.iter().position(|received| *received == line) {
                Some(at) => drop(extra.remove(at)),
                None => missing.push(line),
            }
        }
        let notices = &model.harness.notices;
        if !(extra.is_empty() && missing.is_empty() && notices.is_empty()) {
            for line in extra.iter_mut().chain(&mut missing) {
                line.truncate(9);
            }
            let style = model.style;
            let header = model.has_header;
            let follow = model.harness.follow;
            failures.push(format!(
                "seed {seed}, {style:?}, header {header}, follow {follow}: extra {extra:?}, missing {missing:?}, {notices:?}"
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

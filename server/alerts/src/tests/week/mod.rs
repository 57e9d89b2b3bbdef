//! Simulates a week of healthy but noisy traffic with some faults, and checks which alerts fire, how soon and how
//! often.
//!
//! Each of the `applications` gets a `story` of events. `traffic` turns the story into figures, and `pager` judges the
//! figures. `METLOG_WEEK_SEEDS`, as in `100..110`, chooses other weeks. With `--nocapture`, the test prints the score
//! and each mistake.
mod applications;
mod chance;
mod pager;
mod story;
mod traffic;

use chance::Chance;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_test_libraries::random_cases;
use pager::Page;
use story::{Fault, Kind, Story};
use traffic::Traffic;

const WEEK: Micros = 7 * DAY;
/// The number of faults of each kind in a week, besides those that precede a later one.
const FAULTS_PER_KIND: usize = 2;
const KINDS: [Kind; 10] = [
    Kind::Outage,
    Kind::SomeFail,
    Kind::Slow,
    Kind::Death,
    Kind::CrashLoop,
    Kind::DeathLoop,
    Kind::SlowThenOutage,
    Kind::FailuresThenDeath,
    Kind::Leak,
    Kind::LostTraffic,
];
/// A service counts as busy from this many samples a minute.
const BUSY: f64 = 30.0;
/// The deadline for notifying that all requests of a busy service fail, or that the service has stopped (its death) if
/// other data confirms that.
const CLEAR_SECONDS_MAX: i64 = 180;
/// The deadline for any death of a steady service, which may look like late rows: five minutes of waiting, plus the time
/// to the next evaluation.
const DEATH_SECONDS_MAX: i64 = 360;

#[derive(Debug, Default)]
struct Score {
    days: usize,
    needless: usize,
    faults: usize,
    told: usize,
    /// The notified faults whose first alert named the right cause.
    rightly_named: usize,
    /// The faults that were notified more than once, or more than twice if the fault got worse.
    repeated: usize,
    /// The faults that were notified while mild, and not again when no request was served.
    hidden: usize,
    /// The slowdowns whose waiting callers were notified as an incident of their own.
    mistaken_losses: usize,
    /// The deaths, and the crash loops of busy services, whose alert resolved while they lasted.
    resolved_early: usize,
    /// For each time that all requests of a busy service failed, the seconds until the notification.
    outage_seconds: Vec<i64>,
    /// The seconds until the notification, for each death of a busy service that other data confirms.
    death_seconds: Vec<i64>,
    /// The seconds until the notification, for each other death of a steady or busy service.
    other_death_seconds: Vec<i64>,
    /// The alerts that were still open at the end, hours after the last fault.
    left_open: usize,
}

impl Score {
    fn add(&mut self, seed: u64, story: &Story, start: Micros, mut pages: Vec<Page>) {
        for fault in &story.faults {
            let time = fault.time.start..fault.time.end + 5 * MINUTE;
            let own = Vec::from_iter(pages.extract_if(.., |page| time.contains(&page.at)));
            if time.start >= start && !self.add_fault(fault, &own) {
                println!("seed {seed}, day {}: {fault:?} gave {own:?}", (time.start - story.time.start) / DAY);
            }
        }
        for page in &pages {
            println!("seed {seed}, day {}: needless: {}", (page.at - story.time.start) / DAY, page.summary);
        }
        self.needless += pages.len();
    }

    /// Scores the pages (notifications) for one fault. Returns false if they are missing, late, repeated or otherwise
    /// wrong.
    fn add_fault(&mut self, fault: &Fault, pages: &[Page]) -> bool {
        self.faults += 1;
        let seconds = pages.first().map_or(i64::MAX, |page| (page.at - fault.time.start) / SECOND);
        let is_late = self.add_delay(fault, seconds, !pages.is_empty());
        let Some(first) = pages.first() else { return false };
        let gets_worse = matches!(fault.kind, Kind::SlowThenOutage | Kind::FailuresThenDeath | Kind::Leak);
        let is_repeated = pages.len() > 1 + usize::from(gets_worse);
        let lacks = |word: &str| !pages.iter().any(|page| page.summary.contains(word));
        let is_hidden = match fault.kind {
            Kind::SlowThenOutage => lacks(" fail"),
            Kind::FailuresThenDeath => fault.is_steady && pages.len() == 1 && lacks("silent"),
            _ => false,
        };
        let is_busy_loop = matches!(fault.kind, Kind::CrashLoop | Kind::DeathLoop) && fault.samples >= BUSY;
        let is_dead = matches!(fault.kind, Kind::Death | Kind::FailuresThenDeath);
        let is_resolved_early = (is_busy_loop || is_dead) && first.resolved.is_some_and(|at| at < fault.time.end);
        let is_mere_loss = |page: &Page| {
            let first_sentence = page.summary.split(". ").next().unwrap_or_default();
            ["less traffic", "nearly silent"].iter().any(|words| first_sentence.contains(words))
                && !first_sentence.contains("slow")
        };
        let is_mistaken = fault.kind == Kind::Slow && pages.iter().any(is_mere_loss);
        self.mistaken_losses += usize::from(is_mistaken);
        self.told += 1;
        self.resolved_early += usize::from(is_resolved_early);
        self.rightly_named += usize::from(first.cause == fault.node);
        self.repeated += usize::from(is_repeated);
        self.hidden += usize::from(is_hidden);
        first.cause == fault.node && !is_repeated && !is_hidden && !is_resolved_early && !is_late && !is_mistaken
    }

    /// Records the delay of a fault's notification, if that kind of fault has a deadline. Returns true if the deadline
    /// was missed.
    fn add_delay(&mut self, fault: &Fault, seconds: i64, was_told: bool) -> bool {
        let is_busy = fault.samples >= BUSY;
        let has_deadline = (is_busy && was_told) || (fault.is_steady && !fault.may_be_evening);
        let (delays, limit) = match fault.kind {
            Kind::Outage | Kind::CrashLoop if is_busy => (&mut self.outage_seconds, CLEAR_SECONDS_MAX),
            _ if !has_deadline => return false,
            Kind::Death | Kind::DeathLoop if is_busy && fault.has_witness => {
                (&mut self.death_seconds, CLEAR_SECONDS_MAX)
            }
            Kind::Death | Kind::DeathLoop => (&mut self.other_death_seconds, DEATH_SECONDS_MAX),
            _ => return false,
        };
        delays.push(seconds);
        seconds > limit
    }
}

/// Simulates and scores one week. With an even seed, metlog is installed as the week begins. With an odd seed, up to 16
/// days are already stored.
fn examine(seed: u64, score: &mut Score) {
    let mut chance = Chance(seed);
    let start = (20_000 + seed as Micros % 7) * DAY + chance.time(0..DAY) / HOUR * HOUR;
    let stored = start - seed as Micros % 2 * (chance.time(HOUR..16 * DAY) / HOUR * HOUR)..start + WEEK;
    let zone = chance.pick(&[-8, 0, 1, 10]) * HOUR;
    let stories =
        applications::all(&mut chance).into_iter().map(|it| Story::new(it, stored.clone(), zone, &mut chance));
    let mut stories = Vec::from_iter(stories);
    // An application gets faults in proportion to its paths.
    let places = Vec::from_iter(stories.iter().enumerate().flat_map(|(at, it)| vec![at; it.application.paths.len()]));
    for kind in KINDS.repeat(FAULTS_PER_KIND) {
        while !stories[*chance.pick(&places)].plant(kind, start + 2 * HOUR..stored.end - 10 * HOUR, &mut chance) {}
    }
    // The stored days have faults too. They shape the baseline, but are not scored.
    for _ in 0..(start - stored.start - 10 * HOUR) / (6 * HOUR) {
        stories[*chance.pick(&places)].plant(*chance.pick(&KINDS), stored.start..start - 10 * HOUR, &mut chance);
    }
    for story in &stories {
        let (pages, open) = pager::pages(story, &Traffic::new(story, &mut chance), start..stored.end - HOUR);
        score.add(seed, story, start, pages);
        score.left_open += open;
    }
    score.days += 7;
}

fn seeds() -> std::ops::Range<u64> {
    let Ok(named) = std::env::var("METLOG_WEEK_SEEDS") else { return 0..random_cases(2, 4) };
    let (first, end) = named.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn random_weeks_wake_somebody_once_for_each_fault_and_rarely_otherwise() {
    let mut score = Score::default();
    for seed in seeds() {
        examine(seed, &mut score);
    }
    println!("{score:?}");
    assert!(2 * score.needless < score.days, "a needless alert every other day");
    assert!(10 * score.told >= 9 * score.faults, "less than 90 % of the faults were told");
    assert!(10 * score.rightly_named >= 9 * score.told, "less than 90 % had the right cause");
    assert!(20 * score.repeated <= score.told, "more than one fault in twenty was told too often");
    assert!(score.left_open <= score.needless, "the alert of a fault did not resolve");
    assert_eq!(score.hidden, 0, "an open alert hid an outage");
    assert_eq!(score.mistaken_losses, 0, "callers that waited were told as a loss of traffic");
    assert_eq!(score.resolved_early, 0, "a dead service was declared recovered");
    assert!(score.outage_seconds.iter().all(|seconds| *seconds <= CLEAR_SECONDS_MAX), "an outage was told late");
    assert!(score.death_seconds.iter().all(|seconds| *seconds <= CLEAR_SECONDS_MAX), "a dead service was told late");
    assert!(
        score.other_death_seconds.iter().all(|seconds| *seconds <= DEATH_SECONDS_MAX),
        "a death was not told within six minutes"
    );
}

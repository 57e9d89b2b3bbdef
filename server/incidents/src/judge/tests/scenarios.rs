//! Random traffic, and the incidents that the rules must or must not find in that traffic.
//!
//! An incident is written as `{symptoms} cause > effect + companion`. So `{Slow} stock > api + nginx` says that `stock`
//! is slow, that `api` suffers because of it, and that the trouble of `nginx` merely began at the same time. `deployed`
//! marks an incident that is blamed on a deploy, and `over` one that has ended.
//!
//! The rules are statistical, so only 98 % of the seeds must pass all scenarios. `METLOG_SCENARIO_SEEDS=1000..1300`
//! chooses other seeds.
use super::recording::{Recording, record};
use super::shop::Fault::{Dead, Fails, LacksCpu, Repeated, Slow, SlowNetwork};
use super::shop::{Fault, Shop};
use super::{Random, deploy, in_words, requests, second, seeds};
use crate::judge::figures::{Figures, Micros};
use crate::judge::incidents::Diagnosis;
use crate::judge::system::Operation;
use metlog_model::time::{DAY, MINUTE, SECOND, minute_of};

const PASSING_MIN: f64 = 0.98;

/// Each case has the faults, how many seconds the faults have lasted, and the expected incidents.
const FAULTS: &[(&[Fault], i64, &[&str])] = &[
    (&[Dead("Redis")], 60, &["{Failing} Redis > api > stock + nginx"]),
    (&[Slow("Redis", 1.0)], 60, &["{Slow} Redis > api > stock + nginx"]),
    (&[Dead("api")], 180, &["{Silent} api > mailer > stock + nginx"]),
    (&[Dead("stock")], 120, &["{Silent} stock > api + nginx"]),
    // The failing calls are reported before the callee's silence is long enough to count.
    (&[Dead("stock")], 30, &["{Failing} stock > api + nginx"]),
    // One bad host of eight.
    (&[Fails("api", 0.125)], 120, &["{Failing} api + nginx"]),
    (&[Dead("cron")], 60, &[]),
    (&[Dead("cron")], 180, &["{Silent} cron"]),
    (&[Fails("cron", 1.0)], 60, &[]),
    (&[SlowNetwork("stock")], 120, &["{Slow} stock > api + nginx"]),
    (&[LacksCpu("api")], 120, &["{Slow} api + nginx"]),
    (&[Repeated("Redis")], 120, &["{Slow} stock > api + nginx"]),
    (&[Fails("mailer", 0.5), Slow("PostgreSQL", 1.0)], 120, &["{Failing} mailer", "{Slow} PostgreSQL > api + nginx"]),
    (&[Dead("cron"), Fails("Redis", 0.5)], 240, &["{Failing} Redis > api > stock + nginx", "{Silent} cron"]),
    // A long fault is still reported: the rules must not come to take it for the usual behaviour.
    (&[Slow("api", 1.0), Fails("api", 0.2)], 6_000, &["{Failing, Slow} api + nginx"]),
    (&[Dead("cron")], 3_000, &["{Silent} cron"]),
];

/// Runs the scenarios with one seed, and collects the mismatches.
struct Trial {
    seed: u64,
    mistakes: Vec<String>,
}

impl Trial {
    #[track_caller]
    fn expect(&mut self, recording: &Recording, expected: &[&str]) -> Vec<Diagnosis> {
        let incidents = recording.incidents();
        let found = in_words(&recording.system, &incidents);
        if found != expected {
            let line = std::panic::Location::caller().line();
            self.mistakes.push(format!("seed {}, line {line}: {found:?} instead of {expected:?}", self.seed));
            for it in incidents.iter().flat_map(Diagnosis::troubles).flat_map(|trouble| &trouble.findings) {
                println!("  at {}: {:?} because of {:?}", recording.system.observed.end, it.finding, it.verdict.cause);
            }
        }
        incidents
    }

    fn expect_near(&mut self, time: Option<Micros>, expected: Micros, tolerance: Micros) {
        if time.is_none_or(|time| (time - expected).abs() > tolerance) {
            self.mistakes.push(format!("seed {}: at {time:?} instead of {expected}", self.seed));
        }
    }

    fn lasting_faults(&mut self, healthy: &Shop) {
        for (faults, seconds, expected) in FAULTS {
            let recording = healthy.after(seconds * SECOND, faults).recording;
            let incidents = self.expect(&recording, expected);
            incidents.iter().for_each(|it| self.expect_near(Some(it.since()), healthy.now(), 2 * MINUTE));
        }
        for (fault, expected) in [
            (Fails("stock", 0.3), "{Failing} stock deployed > api + nginx"),
            (Slow("stock", 0.5), "{Slow} stock deployed > api + nginx"),
        ] {
            let mut recording = healthy.after(MINUTE, &[fault]).recording;
            recording.system.deploys.push(deploy("stock", healthy.now()));
            self.expect(&recording, &[expected]);
        }
    }

    fn recoveries(&mut self, healthy: &Shop) {
        let broken = healthy.after(8 * MINUTE, &[Fails("stock", 0.1), Slow("stock", 0.3)]);
        let mended = broken.after(5 * MINUTE, &[]).recording;
        let incidents = self.expect(&mended, &["{Failing, Slow} stock > api + nginx over"]);
        self.expect_near(
            incidents.first().and_then(|it| it.origins[0].until()).map(minute_of),
            minute_of(broken.now()),
            MINUTE,
        );

        let mut resumed = healthy.after(10 * MINUTE, &[Dead("cron")]).after(2 * MINUTE, &[]).recording;
        self.expect(&resumed, &["{Silent} cron over"]);
        resumed.system.is_partial = true;
        self.expect(&resumed, &[]);
    }

    fn earlier_events(&mut self, healthy: &Shop) {
        let slow = Slow("PostgreSQL", 1.0);
        let both = healthy.after(20 * MINUTE, &[slow]).after(2 * MINUTE, &[slow, Fails("api", 0.3)]);
        self.expect(&both.recording, &["{Failing} api + nginx", "{Slow} PostgreSQL > api + nginx"]);

        let mut recording = healthy.after(2 * MINUTE, &[Dead("Redis")]).recording;
        recording.system.deploys = vec![deploy("api", healthy.now()), deploy("stock", healthy.now() - 8 * MINUTE)];
        self.expect(&recording, &["{Failing} Redis > api > stock + nginx"]);

        let outage = |shop: &Shop| shop.after(4 * MINUTE, &[Dead("mailer")]).after(11 * MINUTE, &[]);
        let third = outage(&outage(healthy)).after(2 * MINUTE, &[Dead("mailer")]);
        self.expect(&third.recording, &["{Silent} mailer", "{Silent} mailer over", "{Silent} mailer over"]);
    }

    /// Simulates one healthy service, and expects no incident at any time. `rate` gives the requests per second at each
    /// time, and `failing` is the share of requests that fail.
    #[track_caller]
    fn expect_calm(&mut self, rate: impl Fn(Micros) -> f64, failing: f64, ms: impl Fn(&mut Random, Micros) -> f64) {
        self.expect_calm_in(Recording::default(), rate, failing, ms);
    }

    /// Like `expect_calm`, for a service that had the same rate yesterday.
    #[track_caller]
    fn expect_daily_calm(&mut self, rate: impl Fn(Micros) -> f64, ms: impl Fn(&mut Random, Micros) -> f64) {
        let mut recording = Recording::default();
        let earlier = &mut recording.system.services.entry("api".to_owned()).or_default().earlier;
        let buckets = earlier.requests.entry(Operation::default()).or_default();
        let mut random = Random(!self.seed);
        for at in (0..240 * MINUTE).step_by(SECOND as usize).filter(|at| rate(*at) > 0.0) {
            let request = Figures::from_row(at - DAY, ms(&mut random, at), random.chance(0.01));
            buckets.entry(at - DAY - at % (10 * MINUTE)).or_default().add(&request.scaled(rate(at)));
        }
        self.expect_calm_in(recording, rate, 0.01, ms);
    }

    #[track_caller]
    fn expect_calm_in(
        &mut self,
        mut recording: Recording,
        rate: impl Fn(Micros) -> f64,
        failing: f64,
        ms: impl Fn(&mut Random, Micros) -> f64,
    ) {
        let mut random = Random(self.seed);
        let mut at = 0;
        for end in (7 * MINUTE..180 * MINUTE).step_by(433 * SECOND as usize) {
            let minutes = requests(&mut recording, "");
            // Generate 5 requests a second and drop some at random, which gives a rate that varies over time.
            while at < end {
                if random.chance(rate(at) / 5.0) {
                    record(minutes, at, ms(&mut random, at), random.chance(failing));
                }
                at += random.pause(5.0);
            }
            recording.system.observed = 0..end;
            self.expect(&recording, &[]);
        }
    }

    fn healthy_traffic(&mut self) {
        self.expect_calm(|_| 3.0, 0.002, |random, _| random.ms(30.0, 0.5));
        self.expect_calm(|_| 3.0, 0.03, |random, _| random.ms(30.0, 1.5));
        self.expect_calm(|_| 1.0, 0.0, |random, _| if random.chance(0.05) { 900.0 } else { 5.0 });
        // Traffic that comes in bursts. `bursts(10, 60)` is busy for 10 of every 60 minutes, and otherwise silent.
        let ms = |random: &mut Random, _| random.ms(30.0, 0.7);
        let bursts =
            |busy: i64, every: i64| move |at: Micros| if (at / MINUTE + 2) % every >= every - busy { 5.0 } else { 0.0 };
        self.expect_calm(bursts(1, 7), 0.01, ms);
        self.expect_daily_calm(bursts(10, 60), ms);
        self.expect_daily_calm(bursts(20, 30), ms);
        self.expect_daily_calm(|at| if (70..110).contains(&(at / MINUTE)) { 2.0 } else { 0.0 }, ms);
        self.expect_calm(|at| if at / MINUTE % 20 == 9 { 5.0 } else { 0.1 }, 0.01, ms);
        // The load falls, or rises, a hundredfold within three hours, as between day and night. The latency follows the
        // load.
        for direction in [-1.0, 1.0] {
            let load = |at: Micros| (0.5 + direction * (at as f64 / (180 * MINUTE) as f64 - 0.5)).powi(2).max(0.01);
            self.expect_calm(|at| 3.0 * load(at), 0.005, |random, at| random.ms(40.0 + 20.0 * load(at), 0.5));
        }
        for per_hour in [3.0, 15.0, 90.0] {
            self.expect_calm(|_| per_hour / 3_600.0, 0.03, |random, _| random.ms(200.0, 1.0));
        }
    }
}

#[test]
fn random_traffic_passes_every_scenario_for_nearly_all_seeds() {
    let seeds = seeds(1, 6);
    let mut passed = 0;
    for seed in seeds.clone() {
        let mut trial = Trial { seed, mistakes: Vec::new() };
        let healthy = Shop::new(seed).after(60 * MINUTE + second(seed), &[]);
        trial.lasting_faults(&healthy);
        trial.recoveries(&healthy);
        trial.earlier_events(&healthy);
        trial.healthy_traffic();
        match trial.mistakes.first() {
            Some(mistake) => println!("{mistake}"),
            None => passed += 1,
        }
    }
    println!("{passed} of the seeds {seeds:?} passed");
    assert!(f64::from(passed) >= PASSING_MIN * seeds.count() as f64);
}

//! The windows of which nobody can know whether carbon has them, and that are not sent again. No I/O or clock.
use super::label::Times;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// How long a doubt is reported.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Unconfirmed,
    BrokenAfterReceipt,
    ForgottenTotal,
}

impl Cause {
    pub fn describe(self, times: Times) -> String {
        let why = match self {
            Cause::Unconfirmed => "they were sent, but the receiver has not confirmed them",
            Cause::BrokenAfterReceipt => {
                "they were confirmed, but a connection broke later. Some are lost only if carbon crashed before it \
                 stored them, or if a proxy confirmed them in its place"
            }
            Cause::ForgottenTotal => "values with their own timestamp came too late to be added to any earlier ones",
        };
        format!("the windows {times} are in doubt: {why}")
    }
}

/// For each cause, the windows, and when the last of them was added.
#[derive(Debug, Default, Clone)]
pub struct Doubts(BTreeMap<Cause, (Times, SystemTime)>);

impl Doubts {
    pub fn add(&mut self, cause: Cause, times: Times, now: SystemTime) {
        let earlier = self.0.get(&cause).filter(|(_, at)| now < *at + REPORTED_FOR);
        let times = earlier.map_or(times, |(earlier, _)| earlier.join(times));
        self.0.insert(cause, (times, now));
    }

    pub fn describe(&self, now: SystemTime) -> Vec<String> {
        let recent = self.0.iter().filter(|(_, (_, at))| now < *at + REPORTED_FOR);
        recent.map(|(cause, (times, _))| cause.describe(*times)).collect()
    }
}

//! Decides up to what time a rule's data has arrived, since a rule is evaluated only up to that time.
//!
//! | what is behind | the rule |
//! |---|---|
//! | forwarding hosts, or a [`Sender`] of the rule's metrics | waits |
//! | all its senders, for longer than [`GRACE_PERIOD`] | waits, and has a gap, so that somebody is told |
//! | some of its senders, for that long | has a gap and goes on, but doubts the alerts that may be theirs |
//!
//! A rule with `absent()` is there to report a silence, so it goes on once its senders are silent, and may fire.
//!
//! Senders are found in the stored samples, so it does not matter which listener receives them, or whether metlog
//! scrapes them itself. A job without `up`, as from a Pushgateway, may stem from any sender that it has not outlived.
use super::senders::{Sender, Target};
use crate::rule::instances::Labels;
use crate::runner::Alerts;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;
use metlog_engine::{Permissions, Round};
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND, rfc3339};
use metlog_reports::range::Micros;
use metlog_reports::report::promql_words;
use metlog_reports::statement::Prepared;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

/// A sender is *silent* once its samples are overdue by this much.
const GRACE_PERIOD: Micros = 30 * SECOND;
/// A backlog comes in several requests, and `up` may be in the first. So what a late sender has sent counts only after
/// this time, which is twice Prometheus's longest wait between attempts. If the sender stalls again meanwhile, the
/// rest of the backlog is held up too, and it counts only after [`GRACE_PERIOD`].
const SETTLING: Micros = 10 * SECOND;
/// How much of the past shows a sender's rhythm.
const HISTORY: Micros = 10 * MINUTE;
/// A silent sender is forgotten after this time if others go on.
const WAIT_BESIDE_OTHERS: Micros = HOUR;
/// A silent sender is forgotten after this time in any case.
const WAIT_MAX: Micros = DAY;
/// The longest time after a hole in which results are doubted.
const RECOVERY_MAX: Micros = 5 * MINUTE;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What a server remembers from one look at the senders to the next.
#[derive(Default)]
pub(crate) struct Watch {
    /// The latest looks, back to one that is [`GRACE_PERIOD`] old: the time, and each late sender's newest sample.
    looks: VecDeque<(Micros, BTreeMap<Labels, Micros>)>,
    /// For each sender that has just stalled, the time of the last look that showed it, and its newest sample then.
    stalls: BTreeMap<Labels, (Micros, Micros)>,
    /// When the metrics' names were last read.
    names_read: Micros,
    known: Arrivals,
}

/// How far the data has arrived, as of one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arrivals {
    /// Forwarding hosts have stored everything up to this time.
    present: Micros,
    /// When rules were last evaluated before this process started, and when it started.
    downtime: Option<(Micros, Micros)>,
    senders: Vec<Progress>,
    /// For each metric, the jobs that have it, each with the time of its newest known sample.
    jobs: Arc<BTreeMap<String, BTreeMap<String, Micros>>>,
    /// True if the query reads only jobs without `up`, whose senders are a guess.
    lacks_up: bool,
    /// True if the last look failed or lacked rows, so that there may be senders that it did not show.
    is_incomplete: bool,
}

#[derive(Debug, Clone)]
struct Progress {
    sender: Sender,
    until: Micros,
    /// The sender is silent for a rule that wants a later time than this.
    silent_after: Micros,
    /// Recorded results lack the sender's samples up to this time.
    unrecorded_until: Micros,
}

impl Arrivals {
    /// Keeps the senders of the metrics in `promql` that `user` may read. For SQL, `promql` is empty. `latest` is the
    /// time at which the rule would be evaluated if nothing were late.
    pub(crate) fn for_query(&self, promql: &str, user: &Permissions, latest: Micros) -> Arrivals {
        let jobs = Vec::from_iter(promql_words(promql).filter_map(|word| self.jobs.get(word)).flatten());
        let with_up = BTreeSet::from_iter(self.senders.iter().map(|it| it.sender.job()).filter(|job| !job.is_empty()));
        let reads_all = is_heartbeat(promql) || promql.contains("__name__");
        let is_read = |progress: &Progress| {
            let sender = &progress.sender;
            jobs.iter().any(|&(job, &newest)| {
                let has_ended_apart = is_late(sender, newest) || newest < sender.newest - HISTORY;
                let is_ruled_out = with_up.contains(job.as_str()) || (self.is_silent(progress) && has_ended_apart);
                job == sender.job() || sender.job().is_empty() || !is_ruled_out
            })
        };
        let mut own = Arrivals { present: self.present.min(latest), ..self.clone() };
        own.senders.retain(|it| (reads_all || is_read(it)) && user.sees_logger(it.sender.job()));
        let is_without_up = |job: &str| !job.is_empty() && !with_up.contains(job);
        own.lacks_up = !with_up.is_empty() && !jobs.is_empty() && jobs.iter().all(|(job, _)| is_without_up(job));
        own
    }

    /// Returns the labels of the silent senders that rules go on without.
    pub(crate) fn left_behind(&self) -> Vec<Labels> {
        let silent = self.senders.iter().filter(|it| self.is_silent(it));
        if self.stands_still() { Vec::new() } else { silent.map(|it| it.sender.labels.clone()).collect() }
    }

    /// Notes up to what time the recorded results lack each sender, even if its backlog has arrived since.
    pub(crate) fn doubt_results(&mut self, left_behind: &[(Labels, Micros)]) {
        for progress in &mut self.senders {
            let own = left_behind.iter().filter(|(labels, _)| *labels == progress.sender.labels);
            progress.unrecorded_until = own.map(|(_, until)| *until).max().unwrap_or(0);
        }
    }

    /// Returns the time up to which the data has arrived. Silent senders count only if there are no others.
    pub(crate) fn until(&self) -> Micros {
        let live = self.senders.iter().filter(|it| !self.is_silent(it)).map(|it| it.until).min();
        let until = live.or(self.senders.iter().map(|it| it.until).max());
        until.map_or(self.present, |until| until.min(self.present))
    }

    fn is_silent(&self, progress: &Progress) -> bool {
        self.present > progress.silent_after
    }

    /// Like [`Arrivals::until`], but does not wait for silent senders.
    pub(super) fn until_without_silent(&self) -> Micros {
        if self.stands_still() { self.present } else { self.until() }
    }

    /// True if there are such labels, and all belong to silent senders.
    pub(super) fn are_silent(&self, senders: &[Labels]) -> bool {
        !senders.is_empty()
            && senders
                .iter()
                .all(|labels| self.senders.iter().any(|it| it.sender.labels == *labels && self.is_silent(it)))
    }

    /// True if there are senders, and all are silent.
    pub(super) fn stands_still(&self) -> bool {
        !self.senders.is_empty() && self.senders.iter().all(|it| self.is_silent(it))
    }

    /// True if no sender is known, but a silent one may be hidden, as on a listener that does not respond yet.
    pub(super) fn may_stand_still(&self) -> bool {
        self.senders.is_empty() && self.is_incomplete
    }

    /// Says which senders are silent, if any, and what to do.
    pub(super) fn silence(&self) -> Option<String> {
        let silent = Vec::from_iter(self.senders.iter().filter(|it| self.is_silent(it)));
        let Sender { labels, newest, .. } = &silent.first()?.sender;
        let labels: String = labels.iter().map(|(name, value)| format!(" {name}={value:?}")).collect();
        let more = if silent.len() > 1 { format!(", and from {} more", silent.len() - 1) } else { String::new() };
        Some(format!(
            "no samples newer than {}Z have come from the sender{labels}{more}. Start it again, or let metlog scrape \
             the same jobs. Otherwise rules stop waiting after an hour, or after a day if no sender is left",
            &rfc3339(*newest)[..19]
        ))
    }

    /// Returns the labels of each sender whose samples are missing from the `range` before `end`. Empty labels stand
    /// for any data. `every` is the rule's interval.
    pub(super) fn lacking(&self, end: Micros, range: Micros, every: Micros) -> Vec<Labels> {
        // A hole spoils a result until the range has filled again, or has as much data after the hole as it lacks.
        let spoils = |(start, stop): (Micros, Micros), interval: Micros| {
            start < end && end <= stop + interval + range.min(stop - start).min(RECOVERY_MAX)
        };
        // Data other than samples does not show whether it was lost while this process was down.
        let is_unwatched = self.senders.is_empty() || self.lacks_up;
        if is_unwatched && self.downtime.is_some_and(|it| it.1 - it.0 > every && spoils(it, 0)) {
            return vec![Labels::new()];
        }
        let lacks = |Progress { sender, until, unrecorded_until, .. }: &&Progress| {
            *until < end || end < *unrecorded_until || sender.holes.iter().any(|hole| spoils(*hole, sender.interval))
        };
        self.senders.iter().filter(lacks).map(|it| it.sender.labels.clone()).collect()
    }
}

/// True for an expression such as `vector(1)`, which always fires, to show that the way from scraping to paging works.
pub(super) fn is_heartbeat(promql: &str) -> bool {
    let mut words = promql.split(|it: char| !it.is_alphabetic()).filter(|word| !word.is_empty());
    words.next() == Some("vector") && words.next().is_none()
}

impl Watch {
    /// True if a backlog may be arriving, and the next look should not wait for the next rule.
    fn is_eager(&self, now: Micros) -> bool {
        let is_held = |it: &Progress| it.until < it.sender.newest.min(self.known.present);
        let has_just_started = self.known.downtime.is_some_and(|(_, started)| now - started < GRACE_PERIOD);
        self.looks.back().is_some_and(|(at, late)| {
            now - at >= SETTLING / 4 && (self.known.senders.iter().any(is_held) || has_just_started && !late.is_empty())
        })
    }

    fn update(&mut self, senders: Vec<Sender>, now: Micros) {
        let Arrivals { present, downtime, .. } = self.known;
        // A sender from before the start has a backlog, even if it is this backlog that first shows the sender.
        if let Some((stopped, started)) = downtime {
            let is_new = |sender: &&Sender| !self.known.senders.iter().any(|it| it.sender.labels == sender.labels);
            let with_backlog = senders.iter().filter(is_new).filter(|it| self.looks.is_empty() || it.oldest < started);
            let late = BTreeMap::from_iter(with_backlog.map(|it| (it.labels.clone(), stopped)));
            if !late.is_empty() {
                self.looks.push_back((now, late));
            }
        }
        let late = senders.iter().filter(|it| is_late(it, present));
        self.looks.push_back((now, late.map(|it| (it.labels.clone(), it.newest)).collect()));
        while self.looks.get(1).is_some_and(|(at, _)| (now - at).abs() >= GRACE_PERIOD) {
            self.looks.pop_front();
        }

        self.stalls.retain(|_, (at, _)| (now - *at).abs() < SETTLING);

        self.known.senders.clear();
        for sender in senders {
            let arrived = sender.arrived_until(present);
            // Prometheus keeps samples for up to 5 s to fill a request.
            if present - arrived > sender.interval + SETTLING / 2 {
                self.stalls.insert(sender.labels.clone(), (now, sender.newest));
            }

            let stalled = self.stalls.get(&sender.labels).map(|(_, newest)| *newest);
            let settling = if stalled.is_some() { GRACE_PERIOD } else { SETTLING };
            let first = self.looks.iter().rposition(|(at, _)| (now - at).abs() >= settling).unwrap_or(0);
            let settled = self.looks.range(first..).find_map(|(_, late)| late.get(&sender.labels).copied());
            let until = arrived.min(settled.unwrap_or(present)).min(stalled.unwrap_or(present));

            // A sender could not deliver while this process was down, so its time begins again at the start, unless
            // it was silent before.
            let allowed = 2 * sender.interval + GRACE_PERIOD;
            let excuse = downtime.filter(|(stopped, _)| *stopped <= sender.newest + allowed);
            let silent_after = excuse.map_or(sender.newest, |(_, started)| started.max(sender.newest)) + allowed;
            self.known.senders.push(Progress { sender, until, silent_after, unrecorded_until: 0 });
        }
    }
}

fn is_late(sender: &Sender, present: Micros) -> bool {
    present - sender.newest > sender.interval + SETTLING
}

impl Alerts {
    /// Finds out how far the data has arrived. Rows from after `stored_until` may still be on their way from forwarding
    /// hosts. Samples are looked at only if `reads_samples`, or if a backlog is arriving. Queries that rely on the
    /// result must run in `round`, or in a later one.
    pub(crate) async fn arrivals(
        &self,
        now: Micros,
        stored_until: Option<Micros>,
        reads_samples: bool,
        round: &Arc<Round>,
    ) -> Arrivals {
        let present = stored_until.map_or(now, |until| until.min(now));
        let downtime = self.schedule.downtime.get().copied().flatten();
        let is_eager = || self.schedule.watch.try_lock().is_ok_and(|watch| watch.is_eager(now));
        if !self.can_rewind || !(reads_samples || is_eager()) {
            return Arrivals { present, downtime, ..Arrivals::default() };
        }

        let mut watch = self.schedule.watch.lock().await;
        if watch.looks.back().is_some_and(|(at, _)| *at == now) {
            return Arrivals { present, ..watch.known.clone() };
        }
        watch.known.present = present;
        watch.known.downtime = downtime;

        if let Err(error) = self.look(&mut watch, now, round).await {
            tracing::warn!(%error, "cannot tell how far the senders of samples have got");
            watch.known.is_incomplete = true;
            // A lasting failure must not stop the rules of senders that were doing well.
            let late = watch.looks.back().map(|(_, late)| late.clone()).unwrap_or_default();
            watch.known.senders.retain(|it| late.contains_key(&it.sender.labels));
        }
        watch.known.clone()
    }

    async fn look(&self, watch: &mut Watch, now: Micros, round: &Arc<Round>) -> Result<(), Failure> {
        let gap = Arc::new(OnceLock::new());
        let everything = Permissions::everything();
        let run = |columns: &str, since: Micros, rest: &str| {
            let times = format!("timestamp >= '{}' and timestamp <= '{}'", rfc3339(since.max(0)), rfc3339(now));
            let query = Prepared::from_text(&format!("select {columns} from samples where {times} {rest}"), None);
            self.rows(Prepared { round: Some(Arc::clone(round)), ..query }, &everything, Arc::clone(&gap))
        };

        // What metlog records itself says nothing about senders.
        let sent = format!("and samples.labels not like '%{}%'", metlog_promql::RECORDED_LABEL);

        // A server that knows no sender must find those that it would still be waiting for if it had always looked.
        let started = self.schedule.started.get().copied().unwrap_or(now);
        let mut awaited = self.state.lock().samples_awaited_since;
        if awaited.is_none() || (!watch.looks.is_empty() && watch.known.senders.is_empty()) {
            let mut newest = latest_time(&run("max(timestamp)", now - WAIT_MAX, "and name = 'up'").await?)?;
            // Old samples without `up` that a running server finds are more likely an import than a sender's last.
            if newest.is_none() && now == started {
                newest = latest_time(&run("max(timestamp)", now - WAIT_MAX, &sent).await?)?;
            }
            awaited = newest.map(|newest| newest - WAIT_BESIDE_OTHERS).into_iter().chain(awaited).min();
        }
        let since = awaited.unwrap_or(now).clamp(now - WAIT_MAX, now) - HISTORY;
        let columns = |labels: &str, time: &str| {
            format!(
                "{labels} as labels, array_agg(distinct case when value is not null then {time} end) as times, \
                 max(case when value is null then {time} end) as ended"
            )
        };

        let mut targets =
            read_targets(&run(&columns("labels", "timestamp"), since, "and name = 'up' group by 1").await?)?;
        // Where nobody sends `up`, all samples together stand for one target.
        if targets.is_empty() {
            targets = read_targets(&run(&columns("'{}'", "date_trunc('second', timestamp)"), since, &sent).await?)?;
        }

        let mut senders = Sender::from_targets(targets, &metlog_promql::Settings::installed().replica_labels());
        let newest = senders.iter().map(|it| it.newest).max().unwrap_or(now);
        senders.retain(|it| now - it.newest < WAIT_MAX && newest - it.newest.max(started) < WAIT_BESIDE_OTHERS);

        // Reading all metrics' names is costly, and matters only when a sender is new, is behind or returns.
        let has_changed = |sender: &&Sender| {
            let was_late = watch.looks.back().is_some_and(|(_, late)| late.contains_key(&sender.labels));
            was_late != is_late(sender, watch.known.present)
                || !watch.known.senders.iter().any(|it| it.sender.labels == sender.labels)
        };
        let changed = senders.iter().filter(has_changed).map(|it| it.newest - 2 * it.interval).min();
        let is_any_late = senders.iter().any(|it| is_late(it, watch.known.present));
        let repeated = (is_any_late && now - watch.names_read >= GRACE_PERIOD).then_some(watch.names_read);
        if let Some(since) = changed.or(repeated) {
            for batch in run("name, job, max(timestamp)", since - MINUTE, &format!("{sent} group by 1, 2")).await? {
                let times = cast(batch.column(2), &DataType::Int64)?;
                let rows = texts(&batch, 0)?.into_iter().zip(texts(&batch, 1)?);
                for ((name, job), newest) in rows.zip(times.as_primitive::<Int64Type>().values()) {
                    Arc::make_mut(&mut watch.known.jobs).entry(name).or_default().insert(job, *newest);
                }
            }
            watch.names_read = now;
        }

        watch.known.is_incomplete = gap.get().is_some();
        // A sender that a partial result lacks must not be forgotten.
        if !watch.known.is_incomplete {
            let holes = senders.iter().flat_map(|it| &it.holes).filter(|(_, stop)| now - stop < HISTORY);
            let awaited = holes.map(|(start, _)| *start).chain(senders.iter().map(|it| it.newest)).min();
            self.state.lock().samples_awaited_since = Some(awaited.unwrap_or(now));
        }
        watch.update(senders, now);
        Ok(())
    }
}

fn texts(batch: &RecordBatch, column: usize) -> Result<Vec<String>, ArrowError> {
    let column = cast(batch.column(column), &DataType::Utf8)?;
    Ok(column.as_string::<i32>().iter().map(|text| text.unwrap_or_default().to_owned()).collect())
}

fn latest_time(batches: &[RecordBatch]) -> Result<Option<Micros>, ArrowError> {
    let Some(batch) = batches.iter().find(|batch| batch.num_rows() > 0) else { return Ok(None) };
    Ok(cast(batch.column(0), &DataType::Int64)?.as_primitive::<Int64Type>().iter().flatten().max())
}

fn read_targets(batches: &[RecordBatch]) -> Result<Vec<Target>, Failure> {
    let mut targets = Vec::new();
    for batch in batches {
        let ends = cast(batch.column(2), &DataType::Int64)?;
        let lists = cast(batch.column(1), &DataType::new_list(DataType::Int64, true))?;
        let rows = lists.as_list::<i32>().iter().zip(ends.as_primitive::<Int64Type>());
        for (labels, (list, ended)) in texts(batch, 0)?.iter().zip(rows) {
            let mut times = Vec::from_iter(list.iter().flat_map(|list| list.as_primitive::<Int64Type>()).flatten());
            times.sort_unstable();
            let has_ended = ended > times.last().copied();
            targets.push(Target { labels: serde_json::from_str(labels)?, times, has_ended });
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks once a second at a sender that scrapes each second. Returns how far its data counts at each second.
    fn counted(newest: impl Fn(i64) -> i64) -> Vec<i64> {
        let mut watch = Watch::default();
        let look = |now: i64| {
            watch.known.present = now * SECOND;
            watch.update(vec![sender(0, newest(now))], now * SECOND);
            watch.known.until() / SECOND
        };
        (0..100).map(look).collect()
    }

    fn sender(oldest: i64, newest: i64) -> Sender {
        let (oldest, newest) = (oldest * SECOND, newest * SECOND);
        Sender { labels: Labels::new(), interval: SECOND, oldest, newest, holes: Vec::new() }
    }

    #[test]
    fn a_backlog_that_first_shows_its_sender_after_a_restart_is_awaited_too() {
        // The server was down from 3 to 12, and the sender shows at 15.
        let counted = |oldest: i64| {
            let mut watch = Watch::default();
            watch.known.downtime = Some((3 * SECOND, 12 * SECOND));
            let look = |now: i64| {
                watch.known.present = now * SECOND;
                watch.update(Vec::from_iter((now >= 15).then(|| sender(oldest, now))), now * SECOND);
                watch.known.until() / SECOND
            };
            Vec::from_iter((12..=25).map(look).skip(3))
        };

        assert_eq!(counted(0), [3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 25]);
        assert_eq!(counted(13), Vec::from_iter(15..=25));
    }

    #[test]
    fn a_backlog_counts_once_the_sender_has_kept_up() {
        let short = counted(|now| if (10..19).contains(&now) { 10 } else { now });
        assert_eq!([short[19], short[27], short[28]], [10, 10, 28]);
        let long = counted(|now| if (10..30).contains(&now) { 10 } else { now });
        assert_eq!([long[30], long[39], long[40]], [10, 10, 40]);
        let twice = counted(|now| match now {
            10..30 => 10,
            32..42 => 32,
            _ => now,
        });
        assert_eq!([twice[40], twice[50], twice[51]], [10, 10, 51]);
    }

    #[test]
    fn a_sender_that_batches_or_lags_never_stops_the_rules() {
        assert_eq!(counted(|now| now / 5 * 5)[99], 95);
        assert_eq!(counted(|now| now / 10 * 10)[99], 90);
        assert_eq!(counted(|now| now - 20)[99], 49);
    }
}

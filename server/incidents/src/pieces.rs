//! Judges a long time range in pieces. What is usual depends on the time of day, so one judgement can cover only a few
//! hours. The pieces are judged from the oldest on, and each continues the findings of the one before.
//!
//! The pieces [share their queries](crate::read::ahead), except those that explain an incident.
use crate::describe::incident::Incident;
use crate::describe::sentence::{Phrase, time_of_day};
use crate::judge::figures::Micros;
use crate::judge::harm::LASTING;
use crate::judge::memory::Memory;
use crate::read::ahead::{PIECE, ReadAhead};
use crate::read::peers::Answers;
use crate::read::survey::Survey;
use crate::read::warehouse::{Error, Warehouse};
use crate::report::Report;
use futures::future::BoxFuture;
use metlog_model::time::{HOUR, MINUTE};
use std::cmp::Reverse;
use std::ops::Range;
use std::task::Poll;

/// A piece begins this long before its seam, since both the beginning and the end of a fault show only minutes later.
const OVERLAP: Micros = 30 * MINUTE;

/// Lets other tasks run. Most pieces wait for no query, so a long range would otherwise hold its thread throughout.
async fn yield_now() {
    let mut has_yielded = false;
    let once = std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    once.await;
}

impl Report {
    /// Judges a time range. `uncached` reads all pieces but the last, whose results would fill the caches that
    /// judgements of the present rely on. The future is boxed so that it is compiled once.
    ///
    /// # Errors
    /// If the figures cannot be read.
    pub fn read<'w>(
        warehouse: &'w dyn Warehouse,
        uncached: &'w dyn Warehouse,
        range: Range<Micros>,
        now: Micros,
        memory: &'w Memory,
    ) -> BoxFuture<'w, Result<Report, Error>> {
        Box::pin(async move {
            let end = range.end.min(now);
            let last_seam = end.div_euclid(HOUR) * HOUR + HOUR - PIECE;
            let seams = (last_seam - range.start - OVERLAP - 1).div_euclid(PIECE) + 1;
            if seams <= 0 {
                return Report::read_piece(warehouse, range, end, now, memory, &mut Answers::default()).await;
            }

            let survey = Survey::read(uncached, &(range.start..end)).await?;
            let mut ahead = ReadAhead::new(uncached, &survey);
            let mut answers = Answers::default();
            let mut known = memory.clone();
            let mut before = None;
            for back in (0..seams).rev() {
                let seam = last_seam - back * PIECE;
                if !survey.has_rows_before(seam) {
                    continue;
                }
                let start = if back == seams - 1 { range.start } else { seam - PIECE - OVERLAP };
                ahead.next_piece(last_seam - seam);
                let piece =
                    Report::read_piece(&ahead, start..seam, end, now, &known, &mut answers).await?.after(before);
                known = piece.learnt.clone().with(memory);
                before = Some(piece);
                yield_now().await;
            }
            drop(ahead);

            let cached = ReadAhead::new(warehouse, &survey);
            let time = last_seam - OVERLAP..range.end;
            Ok(Report::read_piece(&cached, time, end, now, &known, &mut Answers::default()).await?.after(before))
        })
    }

    /// Adds the incidents of the pieces `before` this one. An incident that both have is listed once.
    fn after(mut self, before: Option<Report>) -> Report {
        let Some(before) = before else { return self };
        let seam = before.system.observed.end;
        let mut past = Vec::new();
        for earlier in before.incidents {
            match self.incidents.iter_mut().find(|later| later.continues(&earlier, seam)) {
                Some(later) => later.absorb(earlier),
                None if earlier.until.is_some() => past.push(earlier),
                // This piece has seen all of it, and knows what came next. It was no fault.
                None if earlier.began >= self.system.judged_from => (),
                None => past.push(earlier.cut_off(seam)),
            }
        }
        self.incidents.extend(past);
        self.incidents.sort_by_key(|incident| incident.until.map(Reverse));
        self.trace_error = self.trace_error.or(before.trace_error);
        self.histogram_error = self.histogram_error.or(before.histogram_error);
        self.may_lack_known_incident |= before.may_lack_known_incident;
        self
    }
}

impl Incident {
    /// Returns true if this is the same fault as one of an earlier piece, even if the pieces name different causes.
    fn continues(&self, earlier: &Incident, seam: Micros) -> bool {
        let overlaps =
            self.began < earlier.until.unwrap_or(seam) && self.until.is_none_or(|until| earlier.began < until);
        let shares_member = self.members.iter().any(|own| earlier.members.iter().any(|it| it.name == own.name));
        let began_together = (self.began - earlier.began).abs() <= LASTING;
        let is_alike = self.cause == earlier.cause && self.symptom == earlier.symptom;
        overlaps && (is_alike || (shares_member && began_together))
    }

    /// Takes over what only the earlier piece saw of this fault, such as a service that had recovered by the seam.
    fn absorb(&mut self, earlier: Incident) {
        if earlier.until.zip(self.until).is_some_and(|(earlier, own)| own <= earlier + LASTING) {
            *self = earlier;
            return;
        }
        self.began = self.began.min(earlier.began);
        for member in earlier.members.into_iter().filter(|member| member.until.is_some()) {
            if self.members.iter().all(|own| own.name != member.name) {
                self.members.push(member);
            }
        }
    }

    /// Ends an incident that the next piece cannot follow, as when a service's requests come from another source there.
    fn cut_off(mut self, seam: Micros) -> Incident {
        let text =
            format!("From {} to at least {}, {}", time_of_day(self.since), time_of_day(seam), self.in_past_tense);
        for member in &mut self.members {
            member.until.get_or_insert(seam);
        }
        self.environments.values_mut().for_each(|harm| *harm = None);
        Incident { until: Some(seam), harm: None, sentence: vec![Phrase { text, ..Phrase::default() }], ..self }
    }
}

//! Judges a long time range in pieces. What is usual depends on the time of day, so one judgement can cover only a few
//! hours. The pieces are judged from the oldest on, and each continues the findings of the one before.
use crate::describe::incident::Incident;
use crate::describe::sentence::{Phrase, time_of_day};
use crate::judge::figures::Micros;
use crate::judge::harm::LASTING;
use crate::judge::memory::Memory;
use crate::read::warehouse::{Error, Warehouse, iso};
use crate::report::Report;
use futures::future::BoxFuture;
use metlog_model::time::{DAY, HOUR, MINUTE, minute_of};
use std::cmp::Reverse;
use std::ops::Range;

/// The most days of a range that are judged. Each piece takes as long as a judgement of the present without its caches.
const DAYS_MAX: i64 = 3;
/// The length of a piece, which leaves two of the hours that a judgement reads for comparison.
const PIECE: Micros = 4 * HOUR;
/// A piece begins this long before its seam, since both the beginning and the end of a fault show only minutes later.
const OVERLAP: Micros = 30 * MINUTE;

/// Returns a sentence for the reader if a range is too long to be judged whole.
pub fn left_out(range: &Range<Micros>, now: Micros) -> Option<String> {
    let start = range.end.min(now) - DAYS_MAX * DAY;
    (range.start < minute_of(start)).then(|| {
        let start = iso(minute_of(start));
        format!(
            "Incidents are listed for only the last {DAYS_MAX} days of a range. For those before {start}, end it there."
        )
    })
}

impl Report {
    /// Judges a time range, except what is [`left_out`]. `uncached` reads all pieces but the last, whose results would
    /// fill the caches that judgements of the present rely on. The future is boxed so that it is compiled once.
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
            let mut start = range.start.max(minute_of(end - DAYS_MAX * DAY));
            let last_seam = end.div_euclid(HOUR) * HOUR + HOUR - PIECE;
            let seams = (0..).map(|back| last_seam - back * PIECE);
            let seams = Vec::from_iter(seams.take_while(|seam| *seam > start + OVERLAP));
            let mut known = memory.clone();
            let mut before = None;
            for seam in seams.into_iter().rev() {
                let piece = Report::read_piece(uncached, start..seam, end, now, &known).await?.after(before);
                known = piece.learnt.clone().with(memory);
                before = Some(piece);
                start = seam - OVERLAP;
            }
            Ok(Report::read_piece(warehouse, start..range.end, end, now, &known).await?.after(before))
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

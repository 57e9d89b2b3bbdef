//! Constructs the components, such as [`Planner`], that work on one day. Each component borrows only the state that it
//! needs, and only for one step, so a component's fields show what that step can change. The module `compact` has a
//! table of the components and their jobs.
use super::DayJob;
use crate::compact::Compactor;
use crate::compact::expire::Expirer;
use crate::compact::garbage::GarbageCollector;
use crate::compact::integrity::history::DayHistory;
use crate::compact::integrity::leftovers::RowRescuer;
use crate::compact::merge::HourMerger;
use crate::compact::merge::sides::SideBuilder;
use crate::compact::plan::Planner;
use crate::compact::replace::Replacer;
use crate::compact::work::JobRunner;

impl DayJob<'_> {
    pub(super) fn planner(&self) -> Planner<'_> {
        let Compactor { context, outlines, crashes, .. } = &*self.compactor;
        Planner { context, task: self.task, table: self.table, outlines, crashes, first_listed: &self.first_listed }
    }

    pub(super) fn merger(&mut self) -> HourMerger<'_> {
        let DayJob { task, table, .. } = *self;
        let Compactor { context, outlines, crashes, lease, workers, patience, skipped, table_job_bytes, pace, .. } =
            &mut *self.compactor;
        let planner = Planner { context, task, table, outlines, crashes, first_listed: &self.first_listed };
        HourMerger {
            context,
            task,
            table,
            planner,
            runner: JobRunner { context, crashes, lease, workers: *workers, patience: *patience },
            skipped,
            table_job_bytes,
            pace,
            uncommitted: &mut self.uncommitted,
            report: self.report,
        }
    }

    pub(super) fn side_builder(&mut self) -> SideBuilder<'_> {
        let Compactor { context, skipped, .. } = &mut *self.compactor;
        SideBuilder { context, task: self.task, table: self.table, skipped, report: self.report }
    }

    pub(super) fn replacer(&mut self) -> Replacer<'_> {
        let DayJob { task, table, .. } = *self;
        let Compactor { context, outlines, crashes, lease, workers, patience, skipped, unsound, .. } =
            &mut *self.compactor;
        let planner = Planner { context, task, table, outlines, crashes, first_listed: &self.first_listed };
        Replacer {
            context,
            task,
            table,
            day: self.day,
            started_at: self.started_at,
            planner,
            runner: JobRunner { context, crashes, lease, workers: *workers, patience: *patience },
            skipped,
            unsound,
            report: self.report,
        }
    }

    pub(super) fn expirer(&mut self) -> Expirer<'_> {
        let Compactor { context, skipped, .. } = &mut *self.compactor;
        Expirer { context, task: self.task, table: self.table, skipped, report: self.report }
    }

    pub(super) fn rescuer(&mut self) -> RowRescuer<'_> {
        let index = self.compactor.index_keeper();
        RowRescuer { context: index.context, table: self.table, index, report: self.report }
    }

    pub(super) fn history(&mut self) -> DayHistory<'_> {
        let context = &self.compactor.context;
        DayHistory { context, table: self.table, day: self.day, mode: self.task.mode, report: self.report }
    }

    pub(super) fn garbage(&self) -> GarbageCollector<'_> {
        let context = &self.compactor.context;
        GarbageCollector { context, table: self.table, day: self.day, copies: &self.copies }
    }
}

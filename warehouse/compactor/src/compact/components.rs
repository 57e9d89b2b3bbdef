//! Constructs the components, such as [`Exporter`], that work on whole tables. Each component borrows only the fields
//! of the [`Compactor`] that it needs, so a component's fields show what it can change. The parent module has a table
//! of the components and their jobs, and `day::components` constructs the components that work on one day.
use super::Compactor;
use super::backlog::BacklogPublisher;
use super::daily::DailyBuilder;
use super::daily::tallies::TallyBuilder;
use super::expire::cap::CapPlanner;
use super::export::Exporter;
use super::integrity::heal::Healer;
use super::integrity::indexed::IndexKeeper;
use super::integrity::losses::Surveyor;
use super::integrity::unpartitioned::UnpartitionedKeeper;
use super::moves::Mover;
use super::work::JobRunner;

impl Compactor {
    pub(super) fn job_runner(&mut self) -> JobRunner<'_> {
        let Compactor { context, crashes, lease, workers, patience, .. } = self;
        JobRunner { context, crashes, lease, workers: *workers, patience: *patience }
    }

    pub(super) fn mover(&mut self) -> Mover<'_> {
        let Compactor { context, crashes, freed, outlines, lease, skipped, begins_moves, .. } = self;
        Mover { context, crashes, freed, outlines, lease, skipped, begins_moves: *begins_moves }
    }

    pub(super) fn exporter(&mut self) -> Exporter<'_> {
        let Compactor { context, outlines, lease, .. } = self;
        Exporter { context, outlines, lease }
    }

    pub(super) fn cap_planner(&self) -> CapPlanner<'_> {
        let Compactor { context, outlines, .. } = self;
        CapPlanner { context, outlines }
    }

    pub(super) fn daily_builder(&mut self) -> DailyBuilder<'_> {
        let Compactor { context, crashes, outlines, skipped, daily_parts_min, .. } = self;
        DailyBuilder { context, crashes, outlines, skipped, parts_min: *daily_parts_min }
    }

    pub(super) fn tally_builder(&mut self) -> TallyBuilder<'_> {
        let Compactor { context, crashes, outlines, skipped, unfinished_tally, .. } = self;
        TallyBuilder { context, crashes, outlines, skipped, unfinished: unfinished_tally }
    }

    pub(super) fn backlog(&mut self) -> BacklogPublisher<'_> {
        let Compactor { context, outlines, pace, .. } = self;
        BacklogPublisher { context, outlines, pace }
    }

    pub(super) fn surveyor(&self) -> Surveyor<'_> {
        let Compactor { context, freed, .. } = self;
        Surveyor { context, freed }
    }

    pub(super) fn healer(&mut self) -> Healer<'_> {
        let Compactor { context, incurable, skipped, .. } = self;
        Healer { context, incurable, skipped }
    }

    pub(super) fn unpartitioned(&mut self) -> UnpartitionedKeeper<'_> {
        let Compactor { context, freed, outlines, .. } = self;
        UnpartitionedKeeper { context, freed, outlines }
    }

    pub(super) fn index_keeper(&mut self) -> IndexKeeper<'_> {
        let Compactor { context, freed, outlines, index_health, .. } = self;
        IndexKeeper { context, freed, outlines, index_health }
    }
}

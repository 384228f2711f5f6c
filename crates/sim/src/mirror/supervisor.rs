//! Checkpoints, the cutover and the rollback. The task is restarted at random, and then knows only what the metadata says.

use std::{sync::Arc, time::Duration};

use semel_control::Request;
use semel_metadata::mirror::{ChangeMirror, Mirror, MirrorChange, Phase, Position};
use semel_mirror::proof::{self, Observation, SourceEnd};
use semel_model::MetadataIndex;
use semel_partition::Isolation::{ReadCommitted, ReadUncommitted};

use super::{IDLE, MirrorEnding, NAME, Side, Simulation, State};
use crate::Flaw;

const QUIET: Duration = Duration::from_millis(500);
/// From the cutover to copying back.
const TRIAL: Duration = Duration::from_secs(4);

impl State {
    /// The request may be lost, or arrive twice and late.
    pub(super) fn change(&mut self, revision: Option<MetadataIndex>, change: MirrorChange) {
        let request = ChangeMirror { name: NAME.to_owned(), revision, change };
        self.target.cluster.ask_controllers(&Request::ChangeMirror(Box::new(request)));
    }

    fn mirror(&self) -> Arc<Mirror> {
        self.target.image.mirror(NAME).expect("it was created").clone()
    }

    fn ending(&self) -> Option<MirrorEnding> {
        let mirror = self.mirror();
        self.promoted_at.filter(|at| self.now() >= *at + TRIAL)?;
        Some(match (mirror.is_forced, self.has_stopped) {
            _ if mirror.phase == Phase::RolledBack => MirrorEnding::RolledBack,
            (true, true) => MirrorEnding::Stopped,
            (true, false) => MirrorEnding::Forced,
            _ if mirror.alarm.is_some() => MirrorEnding::Alarmed,
            (false, true) => MirrorEnding::StoppedBack,
            (false, false) => return None,
        })
    }
}

impl Simulation {
    pub(super) async fn supervise(&self) {
        while self.with(|state| state.ending.is_none()) {
            self.round(&self.with(|state| state.mirror())).await;
            self.sleep(IDLE).await;
            self.with(|state| state.ending = state.ending());
        }
        self.read_everything().await;
    }

    /// `None` if something was in the way.
    async fn round(&self, mirror: &Mirror) -> Option<MetadataIndex> {
        let (revision, plan) = (mirror.revision, self.with(|state| state.plan));
        if matches!(mirror.phase, Phase::Copying | Phase::CopyingBack) {
            self.with(|state| {
                let positions = state
                    .reports(revision)
                    .iter()
                    .map(|(id, report)| proof::position(*id, report, None))
                    .collect();
                state.change(Some(revision), MirrorChange::Checkpoint(positions));
            });
        }
        match mirror.phase {
            Phase::Copying if self.now() < plan.cutover_at => self.wait(2 * QUIET, |_| None).await,
            Phase::Copying if plan.forces || self.with(|state| state.has_stopped) => {
                let revision = self.enter(revision, Phase::Promoting).await?;
                self.force(revision, false).await?;
                self.apply(revision, MirrorChange::Force(Vec::new()), Phase::Forcing).await
            }
            Phase::Copying => self.move_topics(revision, Phase::Promoting, Phase::Promoted).await,
            Phase::Promoting => self.enter(revision, Phase::Copying).await,
            Phase::Forcing => {
                self.complete(revision, self.force(revision, true).await?, Phase::Promoted).await
            }
            Phase::Promoted => self.watch_source(revision).await,
            Phase::CopyingBack => self.move_topics(revision, Phase::RollingBack, Phase::RolledBack).await,
            Phase::RollingBack => self.enter(revision, Phase::CopyingBack).await,
            Phase::RolledBack => None,
        }
    }

    async fn move_topics(&self, revision: MetadataIndex, through: Phase, to: Phase) -> Option<MetadataIndex> {
        if to == Phase::Promoted && self.with(|state| state.has(Flaw::SourceUnobserved)) {
            let revision = self.enter(revision, through).await?;
            return self.complete(revision, self.force(revision, true).await?, to).await;
        }
        let (first, since) = (self.observe(revision).await, self.now());
        self.sleep(QUIET).await;
        let mut positions = self.prove(revision, &first, since).await?;
        // A coordinator also writes markers to partitions that got no record.
        if to == Phase::Promoted
            && self.with(|state| state.source.cluster.world.truth.has_unfinished_transactions())
        {
            return None;
        }
        // Group offsets are copied here.
        self.sleep(QUIET).await;
        let revision = self.enter(revision, through).await?;
        if to == Phase::Promoted || !self.with(|state| state.has(Flaw::LastObservationSkipped)) {
            positions = self.prove(revision, &first, since).await?;
        }
        self.complete(revision, positions, to).await
    }

    async fn prove(
        &self,
        revision: MetadataIndex,
        first: &Observation,
        since: Duration,
    ) -> Option<Vec<Position>> {
        let (elapsed, later) = (self.now() - since, self.observe(revision).await);
        self.with(|state| {
            let proof = proof::prove(&state.target.image, NAME, first, &later, elapsed);
            proof
                .inspect_err(|obstacles| state.note(None, || format!("waits for {:?}", obstacles.lines())))
                .ok()
        })
    }

    async fn force(&self, revision: MetadataIndex, is_last: bool) -> Option<Vec<Position>> {
        let observed = self.observe(revision).await;
        self.with(|state| proof::force(&state.target.image, NAME, &observed, is_last).ok())
    }

    /// Raises the alarm, or begins to copy back once the source's clients are gone.
    async fn watch_source(&self, revision: MetadataIndex) -> Option<MetadataIndex> {
        let is_due = self.with(|state| {
            state.promoted_at.is_some_and(|at| state.now() >= at.max(state.plan.writers_stop_at) + TRIAL)
                && !state.source.cluster.world.truth.has_unfinished_transactions()
        });
        let source = self.observe(revision).await.source;
        if let Some(alarm) = self.with(|state| proof::alarm(&state.target.image, NAME, &source)) {
            self.with(|state| state.change(Some(revision), MirrorChange::Alarm(alarm)));
            return None;
        }
        if !is_due || source.len() < self.with(|state| state.partitions.len()) {
            return None;
        }
        self.enter(revision, Phase::CopyingBack).await
    }

    async fn observe(&self, revision: MetadataIndex) -> Observation {
        let reports = self.wait(QUIET, |state| {
            Some(state.reports(revision)).filter(|all| all.len() == state.partitions.len())
        });
        let mut observed =
            Observation { reports: reports.await.unwrap_or_default(), ..Observation::default() };
        for id in self.with(|state| state.ids()) {
            let Ok(route) = self.route(Side::Source, id) else { break };
            let Ok((stable, end)) =
                self.list_offsets(route, [Some(ReadCommitted), Some(ReadUncommitted)]).await
            else {
                break;
            };
            observed.source.insert(id, SourceEnd { stable, end, leader_epoch: route.leader_epoch });
        }
        observed
    }

    async fn complete(
        &self,
        revision: MetadataIndex,
        positions: Vec<Position>,
        to: Phase,
    ) -> Option<MetadataIndex> {
        self.with(|state| {
            if state.phase.precedes_cutover() {
                state.cut = positions.iter().map(|one| (one.partition, one.end)).collect();
            }
        });
        self.apply(revision, MirrorChange::Complete(positions, Vec::new()), to).await
    }

    async fn enter(&self, revision: MetadataIndex, phase: Phase) -> Option<MetadataIndex> {
        self.apply(revision, MirrorChange::Enter(phase), phase).await
    }

    /// The next revision, if the mirror reaches `phase` with it.
    async fn apply(
        &self,
        revision: MetadataIndex,
        change: MirrorChange,
        phase: Phase,
    ) -> Option<MetadataIndex> {
        self.with(|state| state.change(Some(revision), change));
        let mirror = self
            .wait(4 * QUIET, |state| Some(state.mirror()).filter(|mirror| mirror.revision != revision))
            .await?;
        (mirror.phase == phase).then_some(mirror.revision)
    }
}

//! The simulated clusters as the shell of [`semel_mirror::cutover`]. Under a [`Flaw`] it lies to the cutover.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange, Phase},
};
use semel_mirror::{
    Now, Report,
    catalog::{
        Side,
        commits::GroupMemory,
        groups::{CopyMode, Ends, Groups, GroupsCopied},
    },
    cutover::{Basis, CallResult, Shell},
    proof::{Observation, SourceEnd},
};
use semel_model::{MetadataIndex, Offset, TopicPartition};
use semel_partition::Isolation::{LogEnd, ReadCommitted, ReadUncommitted};

use super::{Side::Source, Simulation};
use crate::Flaw;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);
const REPORTS_TIMEOUT: Duration = Duration::from_millis(500);
/// Long enough for a writer to get between the proof and the closing of the logs.
const COPY_TIME: Duration = Duration::from_millis(500);

/// The shell of one attempt.
pub(super) struct SimShell<'a> {
    sim: &'a Simulation,
    wave: usize,
    memory: &'a mut GroupMemory,
    last: RefCell<Observation>,
}

impl<'a> SimShell<'a> {
    pub(super) fn new(sim: &'a Simulation, wave: usize, memory: &'a mut GroupMemory) -> Self {
        Self { sim, wave, memory, last: RefCell::default() }
    }

    fn phase(&self) -> Phase {
        self.sim.with(|state| state.waves[self.wave].phase)
    }

    fn ids(&self) -> Vec<TopicPartition> {
        self.sim.with(|state| state.waves[self.wave].ids.clone())
    }

    fn repeats_last_observation(&self) -> bool {
        self.sim.with(|state| state.has(Flaw::LastObservationSkipped)) && self.phase() == Phase::RollingBack
    }
}

impl Shell for SimShell<'_> {
    fn name(&self) -> &str {
        self.sim.with(|state| state.waves[self.wave].name)
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.sim.with(|state| Arc::new(state.target.image.clone()))
    }

    fn now(&self) -> Now {
        self.sim.with(|state| Now { monotonic: state.now(), wall: state.target.cluster.world.true_time() })
    }

    async fn sleep(&self, span: Duration) {
        self.sim.sleep(span).await;
    }

    /// The controller's response is read from the metadata.
    async fn change(&self, revision: MetadataIndex, change: MirrorChange) -> CallResult<MetadataIndex> {
        let (sim, name) = (self.sim, self.name());
        let phase = match &change {
            MirrorChange::Enter(phase) => *phase,
            // The forced cutover then counts as a proven one.
            MirrorChange::Force(_) if sim.with(|state| state.has(Flaw::SourceUnobserved)) => {
                return Ok(revision);
            }
            MirrorChange::Force(_) => Phase::Forcing,
            _ if self.phase().precedes_cutover() => Phase::Promoted,
            _ => Phase::RolledBack,
        };
        sim.with(|state| state.change(name, Some(revision), change));
        let revised = sim.wait(CONTROLLER_TIMEOUT, |state| {
            Some(state.mirror(self.wave)).filter(|now| now.revision != revision)
        });
        match revised.await {
            Some(now) if now.phase == phase && !sim.with(|state| state.goes_wrong(100)) => Ok(now.revision),
            _ => Err("refused, or no response".to_owned()),
        }
    }

    async fn reports(&self, image: &ClusterImage) -> BTreeMap<TopicPartition, Report> {
        if !self.repeats_last_observation() {
            let complete = self.sim.wait(REPORTS_TIMEOUT, |state| {
                let reports = &mut self.last.borrow_mut().reports;
                *reports = state.reports(state.waves[self.wave].name, image.index());
                (reports.len() == state.waves[self.wave].ids.len()).then_some(())
            });
            complete.await;
        }
        self.last.borrow().reports.clone()
    }

    async fn reports_of(&self, image: &ClusterImage, mirror: &str) -> BTreeMap<TopicPartition, Report> {
        self.sim.with(|state| state.reports(mirror, image.index()))
    }

    async fn source_ends(&self, _: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, SourceEnd>> {
        if self.repeats_last_observation()
            || self.sim.with(|state| state.has(Flaw::SourceUnobserved)) && self.phase().precedes_cutover()
        {
            return Ok(self.last.borrow().source.clone());
        }
        let (mut ends, which) = (BTreeMap::new(), [Some(ReadCommitted), Some(ReadUncommitted)]);
        for id in self.ids() {
            let Ok(route) = self.sim.route(Source, id) else { break };
            let Ok((stable, replicated)) = self.sim.list_offsets(route, which).await else { break };
            let Ok((_, end)) = self.sim.list_offsets(route, [None, Some(LogEnd)]).await else { break };
            ends.insert(id, SourceEnd { stable, replicated, end, leader_epoch: route.leader_epoch });
        }
        self.last.borrow_mut().source.clone_from(&ends);
        Ok(ends)
    }

    async fn source_starts(&self, _: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, Offset>> {
        self.sim.with(|state| {
            Ok(state.waves[self.wave].ids.iter().map(|&id| (id, state.log(Source, id).start())).collect())
        })
    }

    /// Only the source has coordinators.
    async fn open_transactions(&self, side: Side) -> CallResult<Vec<String>> {
        let has_some = self.sim.with(|state| state.source.cluster.world.truth.has_unfinished_transactions());
        Ok(Vec::from_iter((has_some && side == Side::Source).then(|| "some".to_owned())))
    }

    async fn groups(&self, side: Side, _: &Mirror) -> CallResult<Groups> {
        Ok(self.sim.with(|state| state.groups(self.wave, side)))
    }

    async fn copy_groups(
        &mut self,
        to: Side,
        groups: &Groups,
        ends: &Ends,
        _: CopyMode,
    ) -> CallResult<GroupsCopied> {
        self.sleep(COPY_TIME).await;
        let blocked = self.sim.with(|state| state.copy_group(to, groups, ends, self.memory));
        Ok(GroupsCopied { blocked, ..GroupsCopied::default() })
    }

    /// The copy of the one simulated group is a single step.
    async fn turn(&self) -> Box<dyn Send> {
        Box::new(())
    }

    async fn hand_over(&mut self, to: Side, groups: &Groups) -> CallResult<()> {
        self.sim.with(|state| state.hand_over(to, groups));
        Ok(())
    }

    async fn copy_acls_and_schemas(&mut self, _: &Mirror) -> CallResult<()> {
        Ok(())
    }

    async fn raise_fence(&self, _: bool) -> CallResult<Vec<String>> {
        Ok(Vec::new())
    }

    async fn settle_fence(&self) -> CallResult<()> {
        Ok(())
    }

    async fn copy_topics(&mut self, _: &Mirror) -> CallResult<Vec<String>> {
        Ok(Vec::new())
    }

    fn evidence(&self, _: &Mirror, _: &ClusterImage, _: &Observation, basis: Basis) -> Vec<u8> {
        if self.wave == 0 {
            let is_left = !matches!(basis, Basis::Proven { warnings, .. } if !warnings.iter().any(|text| text.contains("do not start") || text.contains("still committing")));
            self.sim.with(|state| state.job.is_left_behind = is_left);
        }
        Vec::new()
    }

    fn ends_in(&self, _: &[u8]) -> Ends {
        Ends::new()
    }
}

//! The workers' group. In the source it has real members. In the target, which has no coordinators, a model reads on in their place.
//!
//! The product's rules decide what is copied, and who owns the group.

use std::time::Duration;

use semel_metadata::mirror::Phase;
use semel_mirror::catalog::{
    Side,
    commits::{GroupMemory, Round, Standing},
    groups::{Ends, Group, Groups, Offsets, Partitions, Topics, common_ends},
    offsets::Committed,
    owners::{Owner, Survey, Verdict},
};
use semel_model::MetadataIndex;

use super::{IDLE, Side::Target, Simulation, State};
use crate::{cluster::SOURCE, random::Random};

const GROUP: &str = "workers";
const MOVES_WHOLE: &str = "a job's offsets move with its output";
/// After the cutover of its output, if its input has another mirror.
const RUNS_FOR: Duration = Duration::from_secs(30);

pub(super) struct Job {
    random: Random,
    owner: Option<Owner>,
    /// In the target.
    offsets: Offsets,
    marked: Partitions,
    has_members: bool,
    /// They replace what the workers have committed in the source.
    copied_back: Offsets,
    /// How far it has really read, once it has moved.
    position: Option<Offsets>,
    /// Whether the last evidence has told the operator not to rely on its offsets.
    pub(super) is_left_behind: bool,
}

impl Job {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed.rotate_left(8)),
            owner: None,
            offsets: Offsets::new(),
            marked: Partitions::new(),
            has_members: false,
            copied_back: Offsets::new(),
            position: None,
            is_left_behind: false,
        }
    }
}

impl Simulation {
    /// It often commits between two rounds of a mirror, which then never sees its members.
    pub(super) async fn work(&self) {
        loop {
            self.sleep(self.with(|state| state.job.random.between(IDLE, 15 * IDLE))).await;
            self.with(State::read_on);
        }
    }
}

impl State {
    pub(super) fn is_job_due(&self) -> bool {
        self.waves.len() > 1 && self.waves[0].promoted_at.is_some_and(|at| self.now() < at + RUNS_FOR)
    }

    fn read_on(&mut self) {
        let is_running = self.is_job_due() && self.now() > self.plan.writers_stop_at;
        self.job.has_members = is_running && self.job.random.chance(300);
        let Some(mut position) = self.job.position.clone().filter(|_| is_running) else { return };
        self.check_offsets(Side::Here, &position);
        let input = self.waves[1].ids.clone();
        let id = self.job.random.pick(&input);
        let partition = (SOURCE.to_owned(), id.partition.0);
        let Some(at) = position.get_mut(&partition).filter(|at| at.offset < self.end(Target, id)) else {
            return;
        };
        at.offset = at.offset.next();
        self.job.offsets.insert(partition.clone(), at.clone());
        self.job.marked.remove(&partition);
        self.job.position = Some(position);
    }

    /// After a proven move of the job's output.
    pub(super) fn check_job(&mut self, to: Side) {
        if to == Side::Here {
            self.job.position = Some(self.offsets(Side::Source));
        }
        if let Some(position) = self.job.position.take().filter(|_| !self.job.is_left_behind) {
            self.check_offsets(to, &position);
            self.job.position = Some(position);
        }
    }

    fn check_offsets(&mut self, side: Side, expected: &Offsets) {
        let found = self.offsets(side);
        if found != *expected && !self.have_workers_gone_on() {
            self.fail(MOVES_WHOLE, None, format!("{found:?} {side}, in place of {expected:?}"));
        }
    }

    /// In the source, after the cutover. That is for the alarm.
    fn have_workers_gone_on(&self) -> bool {
        self.waves[0].ids.iter().any(|id| {
            self.log(super::Side::Source, *id).last_client_offset.is_some_and(|offset| offset >= self.cut[id])
        })
    }

    fn offsets(&self, side: Side) -> Offsets {
        if side == Side::Here {
            return self.job.offsets.clone();
        }
        let truth = &self.source.cluster.world.truth;
        let committed = |id| Committed { offset: truth.consumed(id), metadata: String::new() };
        let inputs = self.partitions.values().filter(|id| id.topic == truth.topics.source);
        let own = inputs.map(|id| ((SOURCE.to_owned(), id.partition.0), committed(*id)));
        own.chain(self.job.copied_back.clone()).collect()
    }

    fn with_group<T>(&self, side: Side, look: impl FnOnce(Group<'_>) -> T) -> T {
        let (marked, has_members) = match side {
            Side::Here => (&self.job.marked, self.job.has_members),
            Side::Source => (&Partitions::new(), self.now() < self.plan.writers_stop_at),
        };
        look(Group { offsets: &self.offsets(side), marked, has_members, is_share: false })
    }

    pub(super) fn groups(&self, wave: usize, side: Side) -> Groups {
        let (mut groups, topics) = (Groups::default(), Topics::of(&self.target.image, self.waves[wave].name));
        self.with_group(side, |group| {
            groups.add((side, &topics), GROUP, self.job.owner.as_ref(), group, &[])
        });
        groups
    }

    /// A supervisor's regular round.
    pub(super) fn follow_group(&mut self, wave: usize, memory: &mut GroupMemory) {
        let (phase, groups) = (self.mirror(wave).phase, self.groups(wave, Side::Source));
        if groups.tied().next().is_none()
            || !matches!(phase, Phase::Copying | Phase::Promoted | Phase::CopyingBack)
        {
            return;
        }
        let (image, name, stored) = (&self.target.image, self.waves[wave].name, self.job.owner.as_ref());
        let (survey, ends) = (
            Survey::new(image, name, &groups, !phase.precedes_cutover()),
            common_ends(image, name, &self.reports(name, MetadataIndex::ZERO)),
        );
        let review = |here: Group<'_>| {
            survey.review(GROUP, stored, Some(here).filter(|here| !here.offsets.is_empty()))
        };
        if survey.may_change(GROUP, stored)
            && let Verdict::Store(owner) = self.with_group(Side::Here, review)
        {
            self.job.owner = Some(owner);
        }
        self.copy_group(Side::Here, &groups, &ends, memory);
    }

    /// Returns the group if its members prevent that.
    pub(super) fn copy_group(
        &mut self,
        to: Side,
        groups: &Groups,
        ends: &Ends,
        memory: &mut GroupMemory,
    ) -> Vec<String> {
        if !groups.offsets.contains_key(GROUP) {
            return Vec::new();
        }
        let (round, mut scratch) = (Round { to, groups, ends }, GroupMemory::default());
        let memory = if to == Side::Here { memory } else { &mut scratch };
        let plan =
            self.with_group(to, |group| memory.plan(round, GROUP, self.job.owner.as_ref(), group, false));
        for (partition, committed, is_marked) in plan.commits {
            if to == Side::Source {
                self.job.copied_back.insert(partition.clone(), committed);
                continue;
            }
            self.job.offsets.insert(partition.clone(), committed);
            self.job.marked.remove(partition);
            self.job.marked.extend(is_marked.then(|| partition.clone()));
        }
        Vec::from_iter((plan.standing == Standing::Blocked).then(|| GROUP.to_owned()))
    }

    pub(super) fn hand_over(&mut self, to: Side, groups: &Groups) {
        if groups.offsets.contains_key(GROUP) {
            let owner = Owner::after_move(to, groups, GROUP, self.job.owner.as_ref(), &self.offsets(to));
            self.job.owner = owner.or(self.job.owner.take());
        }
    }
}

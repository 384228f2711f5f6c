//! The tasks of a mirrored partition's leader: copying in either direction, and comparing (the shell is `broker-mirror`).

use std::{cell::RefCell, collections::BTreeMap, ops::ControlFlow, rc::Rc};

use semel_metadata::mirror::{MirrorChange, MirroredTopic, Phase};
use semel_mirror::{
    Bounds, ENDS_AGE_MAX, Fault, Job, Local, Next, Now, PartitionMirror, Read, Report, Write,
};
use semel_model::{LeaderEpoch, MetadataIndex, Offset, TopicPartition};
use semel_partition::{
    Isolation::{self, LogEnd, ReadCommitted, ReadUncommitted},
    TransactionVersion,
};
use semel_record::Outcome;

use super::{
    IDLE, Side, Simulation, State, Task,
    network::{Route, retry},
};
use crate::{Flaw, broker::Broker, message::Fetched, world::World};

/// Below the smallest segment.
const BATCH_BYTES_MAX: usize = 900;

/// For as long as this stays the same, one [`PartitionMirror`] lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Leadership {
    pub(super) id: TopicPartition,
    epoch: LeaderEpoch,
    pub(super) broker: usize,
    opening: u64,
    is_back: bool,
    is_stopped: bool,
}

pub(super) struct Leader {
    of: Leadership,
    mirror_name: &'static str,
    mirror: RefCell<PartitionMirror>,
}

/// What the leader's broker knows at one moment.
struct View {
    phase: Phase,
    revision: MetadataIndex,
    topic: MirroredTopic,
    local: Local,
    now: Now,
}

impl State {
    /// Every replica that believes that it leads, replaced ones too.
    pub(super) fn update_leaders(&mut self) -> BTreeMap<Leadership, Rc<Leader>> {
        let mut before = std::mem::take(&mut self.leaders);
        for (at, broker) in self.target.cluster.brokers.iter().enumerate() {
            self.leaders.extend(self.partitions.keys().filter_map(|&id| {
                let ((opening, epoch), topic) = (broker.leadership(id)?, broker.image()?.mirrored(id.topic)?);
                let (is_back, is_stopped) = (!topic.cut_offsets.is_empty(), topic.stopped.is_some());
                let of = Leadership { id, epoch, broker: at, opening, is_back, is_stopped };
                before.remove_entry(&of).or_else(|| {
                    let mirror =
                        RefCell::new(PartitionMirror::new(topic, id.partition, epoch, &broker.local(id)?));
                    let mirror_name = self.waves.iter().find(|wave| wave.ids.contains(&id))?.name;
                    Some((of, Rc::new(Leader { of, mirror_name, mirror })))
                })
            }));
        }
        self.leaders.clone()
    }

    /// From a mirror's leaders that can answer and have applied `revision`.
    pub(super) fn reports(&self, mirror: &str, revision: MetadataIndex) -> BTreeMap<TopicPartition, Report> {
        let awake = self
            .leaders
            .iter()
            .filter(|(of, leader)| leader.mirror_name == mirror && !self.is_paused(of.broker));
        let reports = awake.filter_map(|(of, leader)| {
            let broker = &self.target.cluster.brokers[of.broker];
            broker.image().filter(|image| {
                image.index() >= revision && broker.leadership(of.id) == Some((of.opening, of.epoch))
            })?;
            let mut report = leader.mirror.borrow().report(broker.local(of.id)?, self.now());
            if self.has(Flaw::ComparisonSkipped) {
                report.progress.compared = report.local.bounds.stable;
            }
            Some((of.id, report))
        });
        reports.collect()
    }
}

impl Leader {
    pub(super) fn tasks(self: Rc<Self>, sim: &Simulation) -> Vec<Task<'_>> {
        vec![Box::pin(self.clone().run(Job::Copy, sim)), Box::pin(self.run(Job::Compare, sim))]
    }

    async fn run(self: Rc<Self>, job: Job, sim: &Simulation) {
        let mut route = None;
        loop {
            match self.step(job, &mut route, sim).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(fault) => {
                    sim.with(|state| {
                        state.note(Some(self.of.id), || {
                            format!("{job:?} in epoch {}: {fault:?}", self.of.epoch)
                        })
                    });
                    self.mirror.borrow_mut().failed(job, fault, sim.now());
                    route = None;
                }
            }
            sim.sleep(IDLE).await;
        }
    }

    /// Whether there is more to do at once.
    async fn step(&self, job: Job, route: &mut Option<Route>, sim: &Simulation) -> Result<bool, Fault> {
        let (view, Leadership { id, epoch, .. }) = (self.view(sim)?, self.of);
        if view.phase == Phase::Forcing {
            let markers = view.local.abort_markers(view.now.wall);
            self.at_broker(sim, |broker, world| {
                broker.append_mirrored(id, (epoch, Phase::Forcing), &markers, world)
            })
            .map_err(retry)?;
        }
        if self.of.is_stopped || matches!(view.phase, Phase::Forcing | Phase::Promoted | Phase::RolledBack) {
            return Ok(false);
        }
        if let Some(why) = self.mirror.borrow().diverged() {
            sim.with(|state| {
                state.change(
                    self.mirror_name,
                    Some(view.revision),
                    MirrorChange::Stop(id, epoch, why.to_owned()),
                )
            });
        }
        if !self.mirror.borrow().is_due(job, view.now.monotonic) {
            return Ok(false);
        }
        // It stays with a leader of the source until a call fails, even if that leader was replaced.
        let known = route.map_or_else(|| sim.route(Side::Source, id), Ok)?;
        *route = Some(known);
        self.mirror.borrow_mut().set_source_epoch(known.leader_epoch);
        match job {
            Job::Copy if self.of.is_back => self.copy_back(known, view.now, sim).await,
            Job::Copy => self.copy(known, &view, sim).await,
            Job::Compare => self.compare(known, &view, sim).await,
        }
    }

    async fn copy(&self, route: Route, sent: &View, sim: &Simulation) -> Result<bool, Fault> {
        let offset = self.mirror.borrow().fetch_offset(&sent.local);
        let Some(fetched) = sim.fetch(route, offset, ReadUncommitted).await? else {
            let (start, end) = sim.list_offsets(route, [None, Some(ReadUncommitted)]).await?;
            return self.mirror.borrow_mut().out_of_range(&sent.local, start..end, sent.now).map(|()| true);
        };
        let (View { topic, mut local, .. }, Leadership { id, epoch, .. }) = (self.view(sim)?, self.of);
        if sim.with(|state| state.has(Flaw::GapsUnsearched)) {
            local.open.clear();
        }
        let end = fetched.high_watermark;
        let step = self.mirror.borrow_mut().fetched(
            &topic,
            &local,
            &|at| self.read_local(at, LogEnd, sim),
            read(offset, fetched, true)?,
            sent.now,
        )?;
        let Some(step) = step else { return Ok(true) };
        let appended = self.at_broker(sim, |broker, world| {
            broker.follow_source_start(id, step.start, world);
            broker.append_mirrored(id, (epoch, Phase::Copying), &step.batches, world)
        });
        appended
            .map(|()| step.batches.last().is_some_and(|last| last.header.next_offset() < end))
            .map_err(retry)
    }

    async fn copy_back(&self, route: Route, mut now: Now, sim: &Simulation) -> Result<bool, Fault> {
        let mut ends = sim.list_offsets(route, [Some(ReadUncommitted), Some(LogEnd)]).await?;
        while sim.now() <= now.monotonic + ENDS_AGE_MAX {
            let sent = self.view(sim)?.now;
            match self.write_back(route, ends, now, sim).await? {
                ControlFlow::Continue(end) => (ends, now) = ((end, end), sent),
                ControlFlow::Break(has_more) => return Ok(has_more),
            }
        }
        Ok(false)
    }

    /// It continues with the source's end if the write has shown that.
    async fn write_back(
        &self,
        route: Route,
        ends: (Offset, Offset),
        now: Now,
        sim: &Simulation,
    ) -> Result<ControlFlow<bool, Offset>, Fault> {
        let next = self.mirror.borrow_mut().source_ends(&self.view(sim)?.local, ends, now)?;
        let write = match next {
            Next::Wait => None,
            Next::ReadSource(offset) => {
                let last = sim
                    .fetch(route, offset, ReadUncommitted)
                    .await?
                    .map(|fetched| read(offset, fetched, true))
                    .transpose()?;
                return self
                    .mirror
                    .borrow_mut()
                    .source_read(offset, last.as_ref())
                    .map(|()| ControlFlow::Break(true));
            }
            Next::ReadLocal(offset) => self.mirror.borrow_mut().local_read(
                &self.read_local(offset, ReadCommitted, sim)?,
                BATCH_BYTES_MAX,
                now,
            )?,
        };
        let end = match write {
            None => return Ok(ControlFlow::Break(false)),
            Some(Write::Batch(batch)) => {
                let base_offset = sim.produce(route, &batch).await?;
                self.mirror.borrow_mut().written(Some(base_offset))?
            }
            Some(Write::Markers(markers)) => {
                sim.with(|state| {
                    state.markers_in_doubt += markers.len();
                    state.note(Some(self.of.id), || format!("at {}: {markers:?}", ends.1));
                });
                sim.write_markers(route, (Outcome::Abort, TransactionVersion::V1), &markers).await?;
                sim.with(|state| state.markers_in_doubt -= markers.len());
                let (_, log_end) = sim.list_offsets(route, [None, Some(LogEnd)]).await?;
                self.mirror.borrow_mut().written(None)?.filter(|end| *end == log_end)
            }
        };
        Ok(end.map_or(ControlFlow::Break(true), ControlFlow::Continue))
    }

    async fn compare(&self, route: Route, sent: &View, sim: &Simulation) -> Result<bool, Fault> {
        if self.mirror.borrow().is_catching_up() || sim.with(|state| state.has(Flaw::ComparisonSkipped)) {
            return Ok(false);
        }
        let Some(ticket) = self.mirror.borrow_mut().comparison(&sent.local) else { return Ok(false) };
        let Some(fetched) = sim.fetch(route, ticket.offset, ReadCommitted).await? else {
            let (start, _) = sim.list_offsets(route, [None, None]).await?;
            let skipped = self.mirror.borrow_mut().source_starts_at(&sent.topic, &sent.local, start);
            if skipped.is_err() {
                // An operator does what the error says.
                self.at_broker(sim, |broker, world| broker.delete_before(self.of.id, start, world));
            }
            return skipped.map(|()| false);
        };
        let (source, here) =
            (read(ticket.offset, fetched, true)?, self.read_local(ticket.offset, ReadCommitted, sim)?);
        let unmatched_max = sim.with(|state| state.plan.unmatched_max);
        self.mirror.borrow_mut().compare(
            &self.view(sim)?.topic,
            ticket,
            (&source, &here),
            unmatched_max,
            sent.now,
        )
    }

    fn view(&self, sim: &Simulation) -> Result<View, Fault> {
        let view = self.at_broker(sim, |broker, world| {
            let (image, now) = (broker.image()?, Now { monotonic: world.now, wall: world.wall(broker.me) });
            let (mirror, topic) =
                (image.mirror(self.mirror_name)?, image.mirrored(self.of.id.topic)?.clone());
            Some(View {
                phase: mirror.phase,
                revision: mirror.revision,
                topic,
                local: broker.local(self.of.id)?,
                now,
            })
        });
        view.ok_or_else(|| retry("the log is closed"))
    }

    fn read_local(&self, offset: Offset, isolation: Isolation, sim: &Simulation) -> Result<Read, Fault> {
        let fetch = sim.fetch_request((self.of.id, self.of.epoch), offset, isolation);
        let fetched = self.at_broker(sim, |broker, world| broker.read_local(&fetch, world)).map_err(retry)?;
        read(offset, Fetched { high_watermark: fetched.high_watermark.max(fetched.end), ..fetched }, false)
    }

    fn at_broker<T>(&self, sim: &Simulation, act: impl FnOnce(&mut Broker, &mut World) -> T) -> T {
        sim.with(|state| {
            act(&mut state.target.cluster.brokers[self.of.broker], &mut state.target.cluster.world)
        })
    }
}

fn read(offset: Offset, fetched: Fetched, had_room: bool) -> Result<Read, Fault> {
    let bounds = Bounds {
        start: fetched.log_start_offset,
        stable: fetched.last_stable_offset,
        end: fetched.high_watermark,
    };
    Read::new(offset, fetched.batches, bounds, fetched.aborted, had_room)
}

//! The leaders' side of a cut: they hold their logs, note the ends, and upload one object each.

use std::{collections::BTreeMap, time::Duration};

use semel_model::{BrokerId, LeaderEpoch, TopicPartition};
use semel_object_storage::cut::{Copies, End, LeaderCall, LeaderUpload, Prepared};

use super::{Simulation, store::extent};
use crate::{
    Flaw,
    broker::{Broker, backup::HeldLog},
    bucket::BucketRequest,
    cluster::Cluster,
    world::World,
};

/// In how many of a thousand cases an upload's time ends before a partition.
const OUT_OF_TIME: u64 = 10;

type Logs = BTreeMap<TopicPartition, HeldLog>;

/// The latest attempt that one incarnation of a broker has heard of.
#[derive(Default)]
pub(super) struct HeldLogs {
    incarnation: u32,
    attempt: u64,
    taker: Option<BrokerId>,
    logs: Logs,
}

/// A broker's index in the cluster.
pub(super) const fn position(broker: BrokerId) -> usize {
    broker.0 as usize - 1
}

impl Simulation {
    pub(super) fn prepare(
        &self,
        taker: BrokerId,
        call: &LeaderCall,
        copies: Copies,
        repack_below: u64,
    ) -> Result<Prepared, String> {
        self.at_leader(call.leader, |held, broker, world| {
            let hold = |(id, copy)| Ok((id, broker.hold_log(id, copy, repack_below, world)?));
            held.logs = copies.into_iter().map(hold).collect::<Result<_, String>>()?;
            held.attempt = call.attempt;
            let starts = held.logs.iter().map(|(id, log)| (*id, log.copy.start)).collect();
            Ok(Prepared { starts, previous_taker: held.taker.replace(taker) })
        })
    }

    pub(super) fn note_ends(&self, call: &LeaderCall) -> Result<Vec<End>, String> {
        self.at_leader(call.leader, |held, broker, world| {
            let note = |id: &TopicPartition| {
                let log = held.of(call.attempt)?.get_mut(id).ok_or("a log is not held")?;
                if world.has(Flaw::StartNotedLate) {
                    *log = broker.hold_log(*id, log.copy.clone(), 0, world)?;
                }
                log.end.map_or_else(|| broker.note_end(*id, log), Ok)
            };
            call.partitions.iter().map(note).collect()
        })
    }

    /// [`Flaw::DataBeforeGroups`]: all leaders note the ends that they will be asked for later.
    pub(super) fn note_data_ends(&self) {
        self.cluster.with(|Cluster { brokers, world, .. }| {
            for (leader, held) in self.held.borrow_mut().iter_mut() {
                for (id, log) in held.logs.iter_mut().filter(|(id, _)| id.topic != world.truth.topics.groups)
                {
                    let _ = brokers[position(*leader)].note_end(*id, log);
                }
            }
        });
    }

    pub(super) fn take_logs(&self, leader: BrokerId, attempt: u64) -> Result<Logs, String> {
        self.at_leader(leader, |held, _, _| held.of(attempt).map(std::mem::take))
    }

    pub(super) async fn upload(
        &self,
        leader: BrokerId,
        attempt: u64,
        number: u64,
    ) -> Result<LeaderUpload, String> {
        let (cluster, is_unheld) = (&self.cluster, self.has(Flaw::CleanedToHighWatermark));
        let (node, delay) = self.at_leader(leader, |held, broker, world| {
            let ends = held.logs.iter().filter_map(|(id, log)| Some((*id, log.end?.high_watermark)));
            world.compaction_bounds.extend(ends.filter(|_| is_unheld));
            (broker.me, world.random.between(Duration::ZERO, self.plan.copy_delay))
        });
        cluster.sleep(delay).await;
        let (object, mut bytes, mut upload) = (self.new_object(number), Vec::new(), LeaderUpload::default());
        for (id, mut log) in self.take_logs(leader, attempt)? {
            let Some(End { high_watermark: end, last_stable_offset, last_epoch, .. }) = log.end else {
                continue;
            };
            if is_unheld {
                self.at_leader(leader, |_, broker, world| {
                    log = broker.hold_log(id, log.copy.clone(), 0, world)?;
                    if log.state.cleaned_to > end {
                        return Err("compacted beyond the high watermark".to_owned());
                    }
                    broker.note_end(id, &mut log)
                })?;
            }
            match log.read(end)? {
                _ if log.copy.end == end => {}
                _ if cluster.world(|world| world.goes_wrong(OUT_OF_TIME)) => upload.is_out_of_time = true,
                Some(batches) => {
                    log.copy.push(extent(object, bytes.len(), batches.len(), log.copy.end.0..end.0));
                    log.copy.last_epoch = last_epoch.unwrap_or(LeaderEpoch::NONE);
                    bytes.extend(batches);
                }
                None => {
                    log.copy.restart(&log.state);
                    upload.error = Some("new batches were compacted".to_owned());
                }
            }
            log.copy.last_stable_offset = last_stable_offset;
            upload.copies.insert(id, log.copy);
        }
        cluster.bucket(node, BucketRequest::Put(object.key(), bytes.into())).await.map(|_| upload)
    }

    fn at_leader<T>(&self, id: BrokerId, act: impl FnOnce(&mut HeldLogs, &mut Broker, &mut World) -> T) -> T {
        self.cluster.with(|Cluster { brokers, world, .. }| {
            let (broker, mut all) = (&mut brokers[position(id)], self.held.borrow_mut());
            let (held, incarnation) = (all.entry(id).or_default(), world.machines[broker.me.at()].life);
            if held.incarnation != incarnation {
                *held = HeldLogs { incarnation, ..HeldLogs::default() };
            }
            act(held, broker, world)
        })
    }
}

impl HeldLogs {
    fn of(&mut self, attempt: u64) -> Result<&mut Logs, String> {
        if self.attempt == attempt { Ok(&mut self.logs) } else { Err("it was not prepared".to_owned()) }
    }
}

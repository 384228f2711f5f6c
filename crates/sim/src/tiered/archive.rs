//! The archive's writers and its operator. The writers sit at the brokers, so a leader that is cut off goes on appending.

use std::time::Duration;

use semel_control::{Request, ops::elect_leaders::ElectLeaders};
use semel_log::AppendError;
use semel_metadata::tier::TierChange;
use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use semel_partition::Replica;
use semel_record::{Batch, BatchBuilder, EndTransactionMarker, control::end_txn_marker};
use semel_store::WriteError;

use super::{Simulation, newest_image};
use crate::{
    cluster::Cluster,
    truth::tiered::archived_outcome,
    world::{Cut, World},
};

const PACE: Duration = Duration::from_millis(100);
const OPEN_TRANSACTIONS_MAX: usize = 3;

impl Simulation {
    pub(super) async fn write_archive(&self, broker: usize) {
        let ids = self.archive();
        loop {
            self.rest(PACE).await;
            for &id in &ids {
                self.as_leader(broker, id, |store, world| {
                    let Some((batch, marker)) = next_batch(&store.replica, world) else { return Ok(None) };
                    let (end, epoch) = (store.replica.log_end_offset(), store.replica.leader_epoch());
                    match store.write(semel_store::ToWrite {
                        awaits_commit: true,
                        batch: &batch,
                        marker: marker.as_ref(),
                        base_offset: end,
                        leader_epoch: epoch,
                        now: world.true_time(),
                        keys: None,
                    }) {
                        Err(WriteError::Append(AppendError::Storage(cause)) | WriteError::Aborted(cause)) => {
                            Err(cause)
                        }
                        written => Ok(written.ok()),
                    }
                });
                if self.cluster.world(|world| world.goes_wrong(self.plan.deletions)) {
                    self.delete_records(broker, id);
                }
            }
        }
    }

    fn delete_records(&self, broker: usize, id: TopicPartition) {
        let checked = self.as_leader(broker, id, |store, world| {
            let span = world.random.pick(&[1, 10, 200]);
            let before = store.replica.high_watermark().plus(-world.random.below(span).cast_signed());
            Ok(store.check_delete_records(before).ok().map(|before| (store.replica.leader_epoch(), before)))
        });
        let Some((epoch, before)) = checked else { return };
        self.cluster.with(|cluster| {
            cluster.world.truth.tiered.deletion_requested(id, before);
            cluster.brokers[broker].change_tier(
                id,
                epoch,
                TierChange::DeleteBefore(before),
                &mut cluster.world,
            );
        });
    }

    pub(super) async fn elect_uncleanly(&self) {
        loop {
            self.rest(3 * PACE).await;
            let mut partitions = self.archive();
            self.cluster.with(|cluster| {
                let Some(image) = newest_image(&cluster.world) else { return };
                partitions.retain(|id| image.partition(*id).is_some_and(|state| state.leader.is_none()));
                if self.plan.has_unclean_elections && !partitions.is_empty() {
                    cluster
                        .ask_controllers(&Request::ElectLeaders(ElectLeaders { partitions, unclean: true }));
                }
            });
        }
    }

    pub(super) async fn isolate_in_turns(&self) {
        loop {
            let number = self.cluster.with(|Cluster { brokers, world, .. }| {
                let (number, spared) = (world.number(), brokers[world.random.index(brokers.len())].me);
                if self.plan.isolates_in_turns && world.goes_wrong(850) {
                    let inside = brokers
                        .iter()
                        .filter(|broker| broker.me != spared)
                        .map(|broker| broker.me.bit())
                        .sum();
                    world.history.note(world.now, None, None, || {
                        format!("fault: of the brokers only {spared} can be reached")
                    });
                    world.cuts.insert(number, Cut { inside, blocks_out: true, blocks_in: true });
                }
                number
            });
            self.rest(Duration::from_secs(8)).await;
            self.cluster.world(|world| world.cuts.remove(&number));
        }
    }

    fn archive(&self) -> Vec<TopicPartition> {
        self.ids()
            .into_iter()
            .filter(|id| self.cluster.world(|world| world.truth.tiered.is_archive(*id)))
            .collect()
    }
}

/// Plain records, or the next step of a transaction. After the faults, only the markers that are due.
fn next_batch(replica: &Replica, world: &mut World) -> Option<(Batch, Option<EndTransactionMarker>)> {
    let open: Vec<_> =
        replica.active_producers().filter(|one| one.current_txn_first_offset.is_some()).collect();
    let (is_over, now, epoch) = (world.now >= world.settings.duration, world.true_time(), ProducerEpoch(0));
    // An unclean election has lost its marker, and perhaps batches whose sequence numbers a follower remembers.
    let has_ended = |first| first < Some(replica.log_start_offset());
    let mut builder = match open.get(world.random.index(OPEN_TRANSACTIONS_MAX)) {
        Some(one) if is_over || world.random.chance(400) || has_ended(one.current_txn_first_offset) => {
            let marker = EndTransactionMarker {
                outcome: archived_outcome(one.producer_id),
                coordinator_epoch: CoordinatorEpoch(0),
            };
            return Some((end_txn_marker(marker, one.producer_id, epoch, now), Some(marker)));
        }
        Some(one) => {
            BatchBuilder::new().producer(one.producer_id, epoch, one.last_sequence.next()).transactional()
        }
        None if is_over => return None,
        None if world.random.chance(700) => BatchBuilder::new(),
        None => BatchBuilder::new()
            .producer(ProducerId(world.number().cast_signed()), epoch, Sequence(0))
            .transactional(),
    };
    for _ in 0..=world.random.below(3) {
        builder.push(now, None, Some(&world.number().to_be_bytes().repeat(12)), &[]);
    }
    Some((builder.build().ok()?, None))
}

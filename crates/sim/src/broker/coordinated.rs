//! What coordinators write: shards under their leases, and markers that end transactions (the shell's `grpc::shard_log`).

use semel_model::{Offset, ProducerId, TopicPartition};
use semel_record::Batches;
use semel_rsm::shard::Appended;
use semel_store::{Coordinated, Ending};

use super::{
    Running,
    partition::{Hosted, Waiting},
    produce::write,
};
use crate::{
    Flaw,
    message::{Append, Message, Refused},
    world::{StreamId, World},
};

impl Running {
    pub(super) fn append_leased(&mut self, stream: StreamId, append: Append, world: &mut World) {
        let (id, call) = (append.partition, append.call);
        let (lease, place) = (append.lease, append.place);
        let appended = self.append_batches(append, world);
        world
            .history
            .note(world.now, Some(self.me), Some(id), || format!("{lease:?} at {place:?}: {appended:?}"));
        match appended {
            Ok(appended) => {
                if let Some(hosted) = self.partitions.get_mut(&id) {
                    let until = if world.has(Flaw::AnsweredEarly) { Offset::ZERO } else { appended.end };
                    hosted.waiting.insert(until, (stream, call, Waiting::Appended(appended)));
                }
            }
            Err(refused) => world.send(self.me, stream, Message::Appended(call, Err(refused))),
        }
        self.moved(id, world);
    }

    fn append_batches(&mut self, append: Append, world: &mut World) -> Result<Appended, Refused> {
        let Append { partition: id, mut lease, mut place, batches, .. } = append;
        let now = world.wall(self.me);
        let Some(hosted) = self.partitions.get_mut(&id) else {
            return Err(Refused::Partition(self.not_hosted(id)));
        };
        let batches = Batches::new(batches)
            .map(|batch| Ok(Coordinated::new(batch.map_err(semel_store::Refusal::Batch)?)?));
        let batches = batches.collect::<Result<Vec<_>, Refused>>()?;
        let (mut trouble, before) = (None, hosted.store.replica.log_end_offset());
        let owner = lease;
        if world.has(Flaw::LeaseUnchecked) && place.is_some() {
            lease.producer_id = ProducerId(i64::MAX);
            place = Some(before);
        }
        let store = &mut hosted.store;
        let appended = match place {
            None => store
                .begin_lease(&batches, now, &mut |store, to| write(store, to, &mut trouble))
                .map(|begun_at| Appended { end: store.replica.log_end_offset(), begun_at }),
            Some(place) => store
                .append_leased(&lease, place, &batches, now, &mut |store, to| write(store, to, &mut trouble))
                .map(|end| Appended { end, begun_at: end }),
        };
        let (after, leader_epoch) = (store.replica.log_end_offset(), store.replica.leader_epoch());
        world.truth.appended_by(id, leader_epoch, before, after, owner);
        self.not_written(id, trouble, world);
        appended
    }

    /// Ends a transaction in a partition, unless its marker stands there.
    pub(super) fn mark(
        &mut self,
        stream: StreamId,
        call: u64,
        id: TopicPartition,
        ending: &Ending,
        world: &mut World,
    ) {
        let now = world.wall(self.me);
        let mut trouble = None;
        let marked = match self.partitions.get_mut(&id) {
            Some(Hosted { store, verifications, .. }) => {
                store.end_transaction(verifications, ending, now, &mut |store, to| {
                    write(store, to, &mut trouble)
                })
            }
            None => Err(Refused::Partition(self.not_hosted(id))),
        };
        world.history.note(world.now, Some(self.me), Some(id), || {
            let (producer, epoch, marker) = (ending.producer_id, ending.producer_epoch, ending.marker);
            format!("marker of {producer}/{epoch} {marker:?}: {marked:?}")
        });
        match marked {
            Ok(()) => {
                if let Some(hosted) = self.partitions.get_mut(&id) {
                    let until = hosted.store.replica.log_end_offset();
                    hosted.waiting.insert(until, (stream, call, Waiting::Marked));
                }
            }
            Err(refused) => world.send(self.me, stream, Message::Marked(call, Err(refused.code()))),
        }
        self.not_written(id, trouble, world);
        self.moved(id, world);
    }
}

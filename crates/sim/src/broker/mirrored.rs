//! What a mirror does to the partitions that a broker leads (the shell's `partition::mirrored`).

use semel_metadata::{
    ClusterImage,
    mirror::{MirrorRole, Phase},
};
use semel_mirror::{Bounds, Local, OpenTransaction};
use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_record::Batch;

use super::{Broker, produce::write};
use crate::{
    Flaw,
    message::{Fetch, Fetched},
    world::World,
};

impl Broker {
    pub(crate) fn image(&self) -> Option<&ClusterImage> {
        Some(self.running.as_ref()?.controllers.session.image())
    }

    /// Which opening of the log leads, and in which epoch.
    pub(crate) fn leadership(&self, id: TopicPartition) -> Option<(u64, LeaderEpoch)> {
        let hosted = self.running.as_ref()?.led(id).ok()?;
        Some((hosted.life, hosted.store.replica.leader_epoch()))
    }

    pub(crate) fn local(&self, id: TopicPartition) -> Option<Local> {
        let replica = self.replica(id)?;
        Some(Local {
            bounds: Bounds {
                start: replica.log_start_offset(),
                stable: replica.last_stable_offset(),
                end: replica.high_watermark(),
            },
            log_end: replica.log_end_offset(),
            open: replica.active_producers().filter_map(OpenTransaction::of).collect(),
        })
    }

    pub(crate) fn read_local(&mut self, fetch: &Fetch, world: &World) -> Result<Fetched, String> {
        let running = self.running_at(world).ok_or("the broker is down")?;
        running.read(fetch, true, world).map_err(|error| running.fetch_failed(&error).to_string())
    }

    pub(crate) fn append_mirrored(
        &mut self,
        id: TopicPartition,
        under: (LeaderEpoch, Phase),
        batches: &[Batch],
        world: &mut World,
    ) -> Result<(), String> {
        let Some((first, last)) = batches.first().zip(batches.last()) else { return Ok(()) };
        let running = self.running_at(world).ok_or("the broker is down")?;
        let store = &mut running.partitions.get_mut(&id).ok_or("the log is closed")?.store;
        let (role, mut trouble) = (store.replica.mirror_role(), None);
        if world.has(Flaw::ForeignProducersKept) {
            store.replica.set_mirror_role(MirrorRole { native_from: LeaderEpoch::NONE, ..role });
        }
        let appended = store.append_mirrored(under, batches, world.wall(running.me), &mut |store, to| {
            write(store, to, &mut trouble)
        });
        store.replica.set_mirror_role(role);
        world.history.note(world.now, Some(running.me), Some(id), || {
            format!("mirrored {}..{}: {appended:?}", first.header.base_offset, last.header.next_offset())
        });
        running.not_written(id, trouble, world);
        running.moved(id, world);
        appended.map_err(|refused| format!("{refused:?}"))
    }

    pub(crate) fn follow_source_start(&mut self, id: TopicPartition, start: Offset, world: &mut World) {
        if self.replica(id).is_some_and(|replica| replica.mirror_role().read_only == Some(Phase::Copying)) {
            self.delete_before(id, start, world);
        }
    }

    pub(crate) fn delete_before(&mut self, id: TopicPartition, start: Offset, world: &mut World) {
        let Some(replica) = self.replica(id) else { return };
        let before = start.min(replica.high_watermark());
        if before > replica.log_start_offset()
            && let Some(running) = self.running_at(world)
        {
            running.delete_records(id, before, world);
        }
    }
}

//! A mirrored partition that this broker leads. Its locks are held while the disk works, so every use is a `blocking` call.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{Failure, Isolation, Partition, ReadSpec, ServedBy};
use semel_metadata::mirror::MirroredTopic;
use semel_mirror::{Bounds, Fault, Local, OpenTransaction, PartitionMirror, Read, Report};
use semel_model::{LeaderEpoch, Offset};

use crate::kafka_client::Target;

pub(crate) struct Lane {
    pub(crate) partition: Arc<Partition>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) is_back: bool,
    pub(crate) is_stopped: bool,
    pub(crate) state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) core: PartitionMirror,
    /// The partition in the source, if it has a leader.
    pub(crate) target: Option<Target>,
    /// The connection that copies it, and the source's leader epoch. An answer by an earlier route is dropped.
    pub(crate) route: Option<(u64, LeaderEpoch)>,
}

impl Lane {
    pub(crate) fn new(
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        topic: &MirroredTopic,
    ) -> Option<Self> {
        let core = PartitionMirror::new(
            topic,
            partition.id.partition,
            leader_epoch,
            &local(&partition, leader_epoch)?,
        );
        Some(Self {
            partition,
            leader_epoch,
            is_back: !topic.cut_offsets.is_empty(),
            is_stopped: topic.stopped.is_some(),
            state: Mutex::new(State { core, target: None, route: None }),
        })
    }

    /// `None` once its leadership has ended.
    pub(crate) fn local(&self) -> Option<Local> {
        local(&self.partition, self.leader_epoch)
    }

    pub(crate) fn report(&self, now: Duration) -> Option<Report> {
        let state = self.state.lock();
        Some(state.core.report(self.local()?, now))
    }

    pub(crate) fn read(&self, offset: Offset, isolation: Isolation, max_bytes: u32) -> Result<Read, Fault> {
        let leader_epoch = Some(self.leader_epoch);
        let spec = ReadSpec {
            offset,
            max_bytes,
            isolation,
            at_least_one: true,
            leader_epoch,
            served_by: ServedBy::Leader,
            is_proven: true,
        };
        let read = self.partition.read(&spec).map_err(retry)?;
        let end = read.slice.as_ref().map_or(offset, |slice| slice.next_offset).max(read.high_watermark);
        let bytes = read
            .slice
            .map(|slice| slice.read())
            .transpose()
            .map_err(|error| retry(self.partition.feeding_failed(error)))?;
        let bounds = Bounds { start: read.log_start_offset, stable: read.last_stable_offset, end };
        let aborted =
            read.aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset)).collect();
        Read::new(offset, bytes.unwrap_or_default(), bounds, aborted, false)
    }
}

fn local(partition: &Partition, leader_epoch: LeaderEpoch) -> Option<Local> {
    partition.tend(|replica, _| {
        replica.validate_fetch_epoch(Some(leader_epoch), ServedBy::Leader).ok()?;
        let producers =
            replica.first_open_transaction_offset().into_iter().flat_map(|_| replica.active_producers());
        Some(Local {
            bounds: Bounds {
                start: replica.log_start_offset(),
                stable: replica.last_stable_offset(),
                end: replica.high_watermark(),
            },
            log_end: replica.log_end_offset(),
            open: producers.filter_map(OpenTransaction::of).collect(),
        })
    })?
}

pub(crate) fn retry(failure: Failure) -> Fault {
    Fault::Retry(format!("in this cluster, {}", failure.message))
}

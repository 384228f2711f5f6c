//! What a leader keeps for its readers beyond retention. The rules are in [`semel_partition::holds`].

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use semel_kafka_wire::ErrorCode;
use semel_log::RetentionLimits;
use semel_model::{Offset, OffsetRange, ReaderHold, Timestamp};
use semel_partition::holds::{GroupPositions, Positions};

use super::Partition;
use crate::{Failure, TierMode};

/// How long it is reported that a group has lost records.
const LOSS_SHOWN: Duration = Duration::from_hours(24);

#[derive(Default)]
pub(super) struct HoldState {
    known: Mutex<Known>,
    /// The queue for whose sake writes are refused.
    refused_for: ArcSwapOption<String>,
}

#[derive(Default)]
struct Known {
    positions: Positions,
    cost: HoldCost,
    /// The group whose hold was last given up, and when.
    given_up: Option<(String, Duration)>,
}

/// The disk space that a partition's holds take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldCost {
    /// For all readers.
    pub bytes: u64,
    /// For queues alone.
    pub queue_bytes: u64,
    /// The offsets that have outlived their retention, from the position of the reader that is furthest behind.
    pub unread: Option<OffsetRange>,
    /// That reader, for people; `None` if the positions are not known.
    pub reader: Option<String>,
}

/// A partition, for the task that looks up its readers.
pub struct ReaderHolds<'a>(pub &'a Partition);

impl ReaderHolds<'_> {
    /// What retention by age must leave now.
    #[must_use]
    pub fn hold(&self) -> ReaderHold {
        self.0.settings().readers.hold(&self.0.holds.known.lock().positions)
    }

    /// Changes what is known of the readers.
    pub fn update(&self, change: impl FnOnce(&mut Positions)) {
        change(&mut self.0.holds.known.lock().positions);
    }

    /// For a replica that does not lead: what it knew would be outdated by the time that it leads again.
    pub fn forget(&self) {
        let mut known = self.0.holds.known.lock();
        (known.positions, known.cost) = Default::default();
        self.0.holds.refused_for.store(None);
    }

    /// Works out what the holds cost at `now`. Blocks. Records in the object store take no disk space.
    pub fn measure(&self, now: Timestamp) -> HoldCost {
        let (settings, positions) = (self.0.settings(), self.0.holds.known.lock().positions.clone());
        let (readers, tier) = (&settings.readers, settings.tier);
        let hold = readers.hold(&positions);
        let measured = hold.start().and_then(|position| {
            self.0.with_store(|store| {
                let log_start = store.log.log_start_offset();
                let mut held = |hold: ReaderHold| {
                    let range = if tier.mode == TierMode::Copying {
                        let limits = RetentionLimits { age: tier.retention_ms, bytes: tier.retention_bytes };
                        let start = hold.start()?.max(log_start).max(store.replica.tier.end());
                        OffsetRange { start, end: store.expired_in_both_tiers(now, limits).ok()? }
                    } else {
                        store.log.held_by(hold, now, store.replica.high_watermark()).ok()?
                    };
                    let bytes =
                        || store.log.bytes_from(range.start).saturating_sub(store.log.bytes_from(range.end));
                    (range.start < range.end).then(|| (range, bytes()))
                };
                let (range, bytes) = held(hold)?;
                let queue_bytes = held(readers.hold_of_queues(&positions)).map_or(0, |(_, bytes)| bytes);
                let unread = Some(OffsetRange { start: position.max(log_start), end: range.end });
                Some(HoldCost { bytes, queue_bytes, unread, reader: None })
            })?
        });
        let mut cost = measured.unwrap_or_default();
        if cost.bytes > 0 {
            let queue = readers.last_queue(&positions).filter(|_| cost.queue_bytes == cost.bytes);
            let is_known = positions.queues.len() >= readers.queues.len();
            cost.reader = match queue {
                Some((_, name)) => is_known.then(|| format!("queue {name}")),
                None => last_group(&positions).map(|(_, name)| format!("group {name}")),
            };
        }
        cost
    }

    /// Keeps a [measured](Self::measure) cost for reports.
    pub fn note_cost(&self, cost: HoldCost) {
        self.0.holds.known.lock().cost = cost;
    }

    /// The last [noted](Self::note_cost) cost.
    #[must_use]
    pub fn cost(&self) -> HoldCost {
        self.0.holds.known.lock().cost.clone()
    }

    /// Lets retention delete what groups have yet to read, until their positions are next looked up.
    pub fn give_up_groups(&self) {
        let mut known = self.0.holds.known.lock();
        if known.cost.bytes > known.cost.queue_bytes {
            let group = last_group(&known.positions).map_or("unknown", |(_, name)| name).to_owned();
            tracing::warn!(
                partition = self.0.name(),
                group,
                "disk is running out of space, deleting expired records that a group has not read"
            );
            known.given_up = Some((group, self.0.clock.monotonic()));
            known.cost.bytes = known.cost.queue_bytes;
            known.cost.reader = known.cost.reader.take().filter(|_| known.cost.bytes > 0);
        }
        known.positions.groups = Some(GroupPositions::default());
    }

    /// The group whose hold was given up lately.
    #[must_use]
    pub fn given_up(&self) -> Option<String> {
        let (group, at) = self.0.holds.known.lock().given_up.clone()?;
        (self.0.clock.monotonic() < at + LOSS_SHOWN).then_some(group)
    }

    /// Refuses producers' records for the sake of the queue that is furthest behind, or no longer.
    pub fn refuse_writes(&self, refuses: bool) {
        let (settings, known) = (self.0.settings(), self.0.holds.known.lock());
        let queue = settings.readers.last_queue(&known.positions).filter(|_| refuses);
        let before = self.0.holds.refused_for.swap(queue.map(|(_, name)| Arc::new(name.to_owned())));
        if let (None, Some((_, queue))) = (before, queue) {
            tracing::warn!(
                partition = self.0.name(),
                queue,
                "a queue's backlog is filling the disk, refusing writes to its topic"
            );
        }
    }

    /// Errors: KAFKA_STORAGE_ERROR while writes are [refused](Self::refuse_writes).
    pub fn admit_append(&self) -> Result<(), Failure> {
        self.0.holds.refused_for.load().as_deref().map_or(Ok(()), |queue| {
            let why =
                format!("the backlog of queue {queue} is filling the disk: run its workers, or delete it");
            Err(Failure::new(ErrorCode::KafkaStorageError, why))
        })
    }
}

fn last_group(positions: &Positions) -> Option<(Offset, &str)> {
    let groups = positions.groups.as_ref()?;
    groups.live.iter().chain(&groups.idle).map(|(offset, name)| (*offset, &**name)).min()
}

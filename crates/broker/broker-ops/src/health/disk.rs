//! What is known of one log directory's health, readable while its disk hangs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{Directory, Partition};
use semel_metadata::ClusterImage;
use semel_model::{Offset, TopicPartition, causes::one_line};
use semel_proto::internal::v1::{
    NameSample,
    probe_broker_response::{self as wire, OpenTransaction},
};
use tokio::time::Instant;

use crate::health::{
    replicas::{Fault, ReplicaState, Standstill},
    sample::sample,
};

/// How long a report waits for an inspection; then it has the results of the one before.
const INSPECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// Inspects one log directory. No lock here is held while the disk is used, but for `inspecting`.
#[derive(Default)]
pub(crate) struct Inspector {
    /// Held by the inspection that runs: a disk that hangs takes one thread.
    inspecting: Arc<tokio::sync::Mutex<()>>,
    inspected: Mutex<Arc<Inspection>>,
}

/// What takes the disk, or a partition's lock, to find out.
#[derive(Default)]
struct Inspection {
    total_bytes: u64,
    usable_bytes: u64,
    /// Why its free space is not known; empty if it is.
    space_error: String,
    damaged: NameSample,
    /// Followers' too, so that a change of leader does not reset the age.
    open: BTreeMap<TopicPartition, FirstOpen>,
    standstills: BTreeMap<TopicPartition, Standstill>,
    faults: Vec<Fault>,
}

impl Inspector {
    /// Of the directory's replicas, as the last inspection found them.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        self.inspected.lock().faults.clone()
    }
}

/// The first open transaction of a log.
#[derive(Clone, Copy)]
struct FirstOpen {
    offset: Offset,
    since: Instant,
    /// Looked up when it is seen a second time, which most transactions never are.
    producer_id: Option<i64>,
    blocked_offsets: i64,
}

/// The state of a directory that holds `partitions`, and the transactions that hold back those for which `leads` is true.
pub(super) async fn report(
    inspector: &Arc<Inspector>,
    directory: &Arc<Directory>,
    partitions: Vec<Arc<Partition>>,
    image: &Arc<ClusterImage>,
    leads: impl Fn(TopicPartition) -> bool,
) -> (wire::Directory, Vec<OpenTransaction>) {
    let has_failed = directory.dir.has_failed();
    if !has_failed {
        let inspection = async {
            let running = inspector.inspecting.clone().lock_owned().await;
            let (inspector, directory, partitions, image) =
                (inspector.clone(), directory.clone(), partitions.clone(), image.clone());
            let inspected = tokio::task::spawn_blocking(move || {
                let before = inspector.inspected.lock().clone();
                let inspection = Arc::new(inspect(&directory, &partitions, &image, &before));
                *inspector.inspected.lock() = inspection;
                drop(running);
            });
            inspected.await
        };
        // One that does not end shows as a pending operation.
        let _ = tokio::time::timeout(INSPECTION_TIMEOUT, inspection).await;
    }
    let (inspection, now) = (inspector.inspected.lock().clone(), Instant::now());
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let transactions = partitions.iter().filter(|one| !has_failed && leads(one.id)).filter_map(|one| {
        let open = inspection.open.get(&one.id)?;
        Some(OpenTransaction {
            partition: one.name(),
            producer_id: open.producer_id?,
            first_offset: open.offset.get(),
            blocked_offsets: open.blocked_offsets,
            age_ms: millis(now - open.since),
        })
    });
    let transactions = transactions.collect();
    let replicas = Some(sample(&partitions, |one| one.name()));
    let disk = directory.health.status();
    let report = wire::Directory {
        path: directory.dir.path().display().to_string(),
        failure: if has_failed { "an I/O error took it offline" } else { &inspection.space_error }.to_owned(),
        total_bytes: inspection.total_bytes,
        usable_bytes: inspection.usable_bytes,
        // A quota refuses writes on a disk that has free space.
        refuses_writes: directory.is_full() || disk.refused_a_write,
        pending_ms: millis(disk.pending),
        slowest_ms: millis(disk.slowest),
        logs_set_aside: directory.dir.stray_count() as u64,
        replicas,
        damaged: Some(inspection.damaged.clone()),
    };
    (report, transactions)
}

/// Blocks. A write that hangs holds its partition's lock, so the wait for each lock counts as a disk operation.
fn inspect(
    directory: &Directory,
    partitions: &[Arc<Partition>],
    image: &ClusterImage,
    before: &Inspection,
) -> Inspection {
    let health = &directory.health;

    let (mut damaged, mut open) = (Vec::new(), BTreeMap::new());
    let (mut standstills, mut faults) = (BTreeMap::new(), Vec::new());
    for partition in partitions {
        health.timed(|| {
            if !partition.damaged().is_empty() || partition.has_damaged_keys() {
                damaged.push(partition);
            }
            open.extend(first_open(partition, before.open.get(&partition.id)).map(|one| (partition.id, one)));
            if let (Some(state), Some(assignment)) =
                (ReplicaState::of(partition), image.partition(partition.id))
            {
                let mut standstill = before.standstills.get(&partition.id).copied();
                let fault = state.fault(assignment, &mut standstill, Instant::now());
                faults.extend(fault.map(|(kind, reason)| Fault {
                    kind,
                    partition: partition.name(),
                    reason,
                }));
                standstills.extend(standstill.map(|one| (partition.id, one)));
            }
        });
    }
    let space = health.timed(|| directory.dir.space());
    let space_error = space.as_ref().err().map(|error| one_line(error)).unwrap_or_default();
    let (total_bytes, usable_bytes) = space.map_or((0, 0), |space| (space.total, space.free));
    Inspection {
        total_bytes,
        usable_bytes,
        space_error,
        damaged: sample(damaged, |one| one.name()),
        open,
        standstills,
        faults,
    }
}

/// Its age is measured here: the timestamps of records are their producers', and may be of any time.
fn first_open(partition: &Partition, before: Option<&FirstOpen>) -> Option<FirstOpen> {
    partition.tend(|replica, _| {
        let offset = replica.first_open_transaction_offset()?;
        let before = before.filter(|before| before.offset == offset);
        let owner = || replica.active_producers().find(|one| one.current_txn_first_offset == Some(offset));
        Some(FirstOpen {
            offset,
            since: before.map_or_else(Instant::now, |before| before.since),
            producer_id: before.map(|before| {
                before.producer_id.unwrap_or_else(|| owner().map_or(-1, |one| one.producer_id.get()))
            }),
            blocked_offsets: replica.high_watermark().get() - replica.last_stable_offset().get(),
        })
    })?
}

//! The search for damage where nobody reads: one thread that checks every file of every log, slowly.
//!
//! Damaged batches are noted, and make their replica step out; whatever is derived from intact ones is repaired in place. A log that
//! a reassignment waits for goes first, and at full speed.

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use semel_log::{ReadError, StorageError};
use semel_metadata::config::broker::SEMEL_LOG_SCRUB_INTERVAL_MS;
use semel_model::{Offset, causes::one_line};

use crate::{
    directory::{Attention, Call},
    partition::{Keys, Partition, ReplicaFaults},
    partitions::Partitions,
};

/// So many bytes are read, then the thread rests: 16 MiB a second at the most.
const BURST_BYTES: usize = 2 << 20;
const REST: Duration = Duration::from_millis(125);
/// The first pass begins after this at the latest, so that a broker which is restarted often has any.
const FIRST_PASS: Duration = Duration::from_secs(3600);
/// How often it is looked whether a pass is due; the setting may change.
const LOOK: Duration = Duration::from_secs(1);

/// The thread.
pub struct Scrubber {
    attention: Arc<Attention>,
    thread: JoinHandle<()>,
}

impl Scrubber {
    /// Errors: the system refused a thread.
    pub fn start(partitions: Arc<Partitions>) -> io::Result<Self> {
        // The seed says at which partition passes begin.
        let (seed, attention) = (partitions.entropy.next_u64(), partitions.given_up.scrubber.clone());
        let mut pace = Pace { partitions: partitions.clone(), unrested: 0, is_stopped: false };
        let run = semel_runtime::critical::thread(move || {
            let (mut began, mut longest) = (partitions.clock.monotonic(), FIRST_PASS);
            while pace.rest(LOOK) {
                let now = partitions.clock.monotonic();
                if interval(&partitions).is_some_and(|interval| now - began >= interval.min(longest)) {
                    (began, longest) = (now, Duration::MAX);
                    pass(&partitions, seed, &mut pace);
                }
            }
        });
        let thread = std::thread::Builder::new().name("scrubber".to_owned()).spawn(run)?;
        Ok(Self { attention, thread })
    }

    /// Ends the thread.
    pub fn stop(self) {
        self.attention.call(Call::Stop);
        drop(self.thread.join());
    }
}

struct Pace {
    partitions: Arc<Partitions>,
    unrested: usize,
    is_stopped: bool,
}

impl Pace {
    /// Whether so many more bytes are to be read; waits until they may.
    fn allows(&mut self, bytes: usize) -> bool {
        self.partitions.metrics.scrubbed_bytes.inc_by(bytes as u64);
        self.unrested += bytes;
        while self.unrested >= BURST_BYTES && self.rest(REST) {
            self.unrested -= BURST_BYTES;
        }
        !self.is_stopped
    }

    /// Scrubs the logs that reassignments wait for, and then waits. Whether to go on.
    fn rest(&mut self, longest: Duration) -> bool {
        let Self { partitions, is_stopped, .. } = self;
        let (reports, attention) = (&partitions.given_up.reports, &partitions.given_up.scrubber);
        let awaited = reports.reporter.lock().unscrubbed();
        for partition in awaited.into_iter().filter_map(|id| partitions.by_id(id).ok()) {
            let go_on = &mut |bytes| {
                partitions.metrics.scrubbed_bytes.inc_by(bytes as u64);
                *is_stopped = *is_stopped || bytes == 0 && attention.wait(Duration::ZERO).stop;
                !*is_stopped
            };
            let is_sound =
                || partition.damaged().is_empty() && !partition.has_damaged_keys() && !partition.is_offline();
            if is_sound() && scrub_replica(&partition, go_on) && is_sound() && !*is_stopped {
                reports.reporter.lock().scrubbed(partition.id);
                reports.changed.notify_one();
            }
        }
        let is_idle = || reports.reporter.lock().unscrubbed().is_empty();
        // A call may have come during the scrubs.
        *is_stopped = *is_stopped || attention.wait(if is_idle() { longest } else { REST }).stop;
        !*is_stopped
    }
}

/// `None`: never.
fn interval(partitions: &Partitions) -> Option<Duration> {
    let millis = partitions.settings.value(SEMEL_LOG_SCRUB_INTERVAL_MS);
    u64::try_from(millis).ok().map(Duration::from_millis)
}

fn pass(partitions: &Partitions, seed: u64, pace: &mut Pace) {
    // Held weakly: a pass may take days, and a partition that has gone must let go of its files.
    let mut hosted: Vec<_> = partitions.all().iter().map(Arc::downgrade).collect();
    let first = usize::try_from(seed % hosted.len().max(1) as u64).unwrap_or(0);
    hosted.rotate_left(first);
    for partition in hosted.iter().filter_map(std::sync::Weak::upgrade) {
        if pace.is_stopped || interval(partitions).is_none() {
            return;
        }
        let go_on = &mut |bytes| pace.allows(bytes) && (bytes > 0 || interval(partitions).is_some());
        scrub_replica(&partition, go_on);
    }
}

/// Checks a partition's log and its idempotency keys; whether both could be read.
fn scrub_replica(partition: &Partition, go_on: &mut dyn FnMut(usize) -> bool) -> bool {
    let is_read = scrub_log(partition, go_on);
    let keys = Keys(partition).index().map(|keys| keys.scrub(go_on)).transpose();
    keys.inspect_err(|error| partition.directory().trouble(error)).is_ok() && is_read
}

/// Checks a partition's log; whether it could be read. `go_on` is told the size of each batch before it is read, and 0 before each segment.
pub(crate) fn scrub_log(partition: &Partition, go_on: &mut dyn FnMut(usize) -> bool) -> bool {
    let mut scrub = || -> Result<(), ReadError> {
        for base in partition.tend(|_, log| log.segments().collect::<Vec<_>>()).unwrap_or_default() {
            if partition.is_offline() || !go_on(0) {
                return Ok(());
            }
            scrub_segment(partition, base, go_on)?;
        }
        let repaired =
            partition.with_store(|store| store.log.repair_state(&|| store.replica.snapshot_rows()));
        Ok(repaired.unwrap_or(Ok(()))?)
    };
    match scrub() {
        Ok(()) => return true,
        // A drive that refuses a read fails its directory, as it would for a consumer.
        Err(ReadError::Storage(error)) => partition.directory().trouble(&error),
        Err(error) => {
            tracing::warn!(partition = partition.name(), error = one_line(&error), "cannot check the log")
        }
    }
    false
}

fn scrub_segment(
    partition: &Partition,
    base: Offset,
    go_on: &mut dyn FnMut(usize) -> bool,
) -> Result<(), ReadError> {
    // Each round but the last notes other damage, or finds that the log has changed meanwhile.
    while let Some(scrub) = partition.tend(|_, log| log.scrub(base)).transpose()?.flatten() {
        let damaged = scrub.run(go_on).map_err(|cause| {
            let path = partition.directory().dir.path().join(partition.name());
            StorageError { doing: "check a segment in", path, cause }
        })?;
        if damaged.is_none() {
            return partition.tend(|_, log| log.repair_indexes(&scrub)).unwrap_or(Ok(()));
        }
        if partition.tend(|_, log| log.scrubbed(&scrub, damaged)) == Some(true) {
            ReplicaFaults(partition).found_damage();
        }
    }
    Ok(())
}

//! The search for damage where nobody reads: one thread that checks every file of every log, slowly.
//!
//! Damaged batches are noted, and make their replica step out; whatever is derived from intact ones is repaired in place.

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use semel_log::{ReadError, StorageError};
use semel_metadata::config::broker::SEMEL_LOG_SCRUB_INTERVAL_MS;
use semel_model::{Offset, causes::one_line};

use crate::{
    directory::{Attention, Call},
    metrics::PartitionMetrics,
    partition::Partition,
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
        let (metrics, seed) = (partitions.metrics.clone(), partitions.entropy.next_u64());
        let attention = Arc::new(Attention::default());
        let mut pace = Pace { attention: attention.clone(), metrics, unrested: 0, is_stopped: false };
        let run = semel_service::critical::thread(move || {
            let (mut began, mut longest) = (partitions.clock.monotonic(), FIRST_PASS);
            while !pace.is_stopped && !pace.attention.wait(LOOK).stop {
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
    attention: Arc<Attention>,
    metrics: Arc<PartitionMetrics>,
    unrested: usize,
    is_stopped: bool,
}

impl Pace {
    /// Whether so many more bytes are to be read; waits until they may.
    fn allows(&mut self, bytes: usize) -> bool {
        self.metrics.scrubbed_bytes.inc_by(bytes as u64);
        self.unrested += bytes;
        while self.unrested >= BURST_BYTES && !self.is_stopped {
            self.unrested -= BURST_BYTES;
            self.is_stopped = self.attention.wait(REST).stop;
        }
        !self.is_stopped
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
        scrub_log(&partition, go_on);
        if let Some(Err(error)) = partition.keys().map(|keys| keys.scrub(go_on)) {
            partition.directory().trouble(&error);
        }
    }
}

/// Checks a partition's log. `go_on` is told the size of each batch before it is read, and 0 before each segment.
pub(crate) fn scrub_log(partition: &Partition, go_on: &mut dyn FnMut(usize) -> bool) {
    let mut scrub = || -> Result<(), ReadError> {
        for base in partition.tend(|_, log| log.segments().collect::<Vec<_>>()).unwrap_or_default() {
            if partition.is_offline() || !go_on(0) {
                return Ok(());
            }
            scrub_segment(partition, base, go_on)?;
        }
        let repaired =
            partition.with_store(|store| store.log.repair_state(&|| store.replica.snapshot_producers()));
        Ok(repaired.unwrap_or(Ok(()))?)
    };
    match scrub() {
        Ok(()) => {}
        // A drive that refuses a read fails its directory, as it would for a consumer.
        Err(ReadError::Storage(error)) => partition.directory().trouble(&error),
        Err(error) => {
            tracing::warn!(partition = partition.name(), error = one_line(&error), "cannot check the log")
        }
    }
}

fn scrub_segment(
    partition: &Partition,
    base: Offset,
    go_on: &mut dyn FnMut(usize) -> bool,
) -> Result<(), ReadError> {
    // Each round but the last notes other damage.
    while let Some(scrub) = partition.tend(|_, log| log.scrub(base)).transpose()?.flatten() {
        let damaged = scrub.run_paced(go_on).map_err(|cause| {
            let path = partition.directory().dir.path().join(partition.name());
            StorageError { doing: "check a segment in", path, cause }
        })?;
        if partition.tend(|_, log| log.scrubbed(&scrub, damaged)) != Some(true) {
            return partition.tend(|_, log| log.repair_indexes(&scrub)).unwrap_or(Ok(()));
        }
        partition.found_damage();
    }
    Ok(())
}

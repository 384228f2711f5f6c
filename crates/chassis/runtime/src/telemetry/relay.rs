//! The queue in which clients' metrics (KIP-714) wait for the node's collector.

use std::{sync::OnceLock, time::Duration};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::exporter::Exporter;
use crate::budget::{Budget, Permit, Principal};

/// The largest push, and the size up to which pushes share a request: below the 4 MiB that a collector takes by default.
pub const PUSH_BYTES_MAX: usize = 3 << 20;
/// Of a user's pushes that wait or are being exported.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// There is one exporter in a process.
static OWN: OnceLock<MetricRelay> = OnceLock::new();

/// An encoded export request, and its part of [`QUEUE_BYTES_MAX`].
type Queued = (Vec<u8>, Permit);

/// The way to the collector for metrics that are not the node's own.
#[derive(Clone, Debug)]
pub struct MetricRelay {
    queue: mpsc::UnboundedSender<Queued>,
    capacity: Budget,
}

/// The other end of a [`MetricRelay`].
pub(super) struct RelayExporter {
    queue: mpsc::UnboundedReceiver<Queued>,
    exporter: Exporter,
    timeout: Duration,
}

/// The relay of this process; `None` unless it exports metrics.
#[must_use]
pub fn metric_relay() -> Option<&'static MetricRelay> {
    OWN.get()
}

impl MetricRelay {
    /// `timeout` is for one request with its retries.
    pub(super) fn new(exporter: Exporter, timeout: Duration) -> (Self, RelayExporter) {
        let (sender, queue) = mpsc::unbounded_channel();
        let capacity = Budget::new("client_metrics_queue_bytes", QUEUE_BYTES_MAX);
        (Self { queue: sender, capacity }, RelayExporter { queue, exporter, timeout })
    }

    pub(super) fn install(self) {
        OWN.get_or_init(|| self);
    }

    /// Queues what [`relabel`](super::relabel) has made, without waiting. Returns false if the principal's share of the queue is full.
    #[must_use]
    pub fn offer(&self, principal: Principal, request: Vec<u8>) -> bool {
        let permit = self.capacity.of(principal).try_acquire(request.capacity() + size_of::<Queued>());
        permit.is_some_and(|permit| self.queue.send((request, permit)).is_ok())
    }
}

impl RelayExporter {
    /// Exports until `stop` is cancelled and the queue is empty.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        let mut held = None;
        loop {
            let first = match held.take() {
                Some(first) => Some(first),
                None => self.next(stop).await,
            };
            let Some((mut request, permit)) = first else { return };
            let mut permits = vec![permit];
            // Protobuf messages that follow each other are one message with the entries of all.
            while let Ok((more, its_permit)) = self.queue.try_recv() {
                if request.len() + more.len() > PUSH_BYTES_MAX {
                    held = Some((more, its_permit));
                    break;
                }
                request.extend(more);
                permits.push(its_permit);
            }
            // A failure is logged there. Clients' counters are cumulative, so their next push makes up for a lost one.
            self.exporter.export(request, self.timeout).await;
            drop(permits);
        }
    }

    async fn next(&mut self, stop: &CancellationToken) -> Option<Queued> {
        match stop.run_until_cancelled(self.queue.recv()).await {
            Some(next) => next,
            None => self.queue.try_recv().ok(),
        }
    }
}

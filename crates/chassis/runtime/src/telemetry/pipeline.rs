//! The export of both signals, on a thread of its own, so that encoding and compressing take no time from a node's network threads.

use std::{
    io,
    sync::{Arc, OnceLock, mpsc},
    time::Duration,
};

use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{
    destination::Signal,
    exporter::Exporter,
    metrics::MetricReader,
    outages::Outages,
    relay::{MetricRelay, RelayExporter},
    settings::Settings,
    spans::{IS_EXPORT_THREAD, SpanBatcher},
};
use crate::metrics::Registry;

/// The longest that a stopping process waits for its last exports.
const FLUSH_MAX: Duration = Duration::from_secs(3);
/// The same for a collector that is known to fail. It may have come back since the last attempt.
const FAILING_FLUSH_MAX: Duration = Duration::from_millis(200);

/// All that exports, before it runs.
pub(super) struct Pipeline {
    spans: Option<(SpanBatcher, Arc<Outages>)>,
    metrics: Option<(MetricReader, RelayExporter, Arc<Outages>)>,
    pub(super) relay: Option<MetricRelay>,
    pub(super) registry: Arc<OnceLock<Registry>>,
    pub(super) stop: CancellationToken,
}

/// The handle of the thread on which a [`Pipeline`] runs.
#[derive(Debug)]
pub(super) struct ExportThread {
    pub(super) registry: Arc<OnceLock<Registry>>,
    stop: CancellationToken,
    /// Disconnected when the thread ends.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl Pipeline {
    /// With the provider of the spans that it exports, if it exports any.
    pub(super) fn new(settings: Settings) -> (Self, Option<SdkTracerProvider>) {
        let collectors: Vec<String> = settings.destinations().map(|one| one.endpoint.to_string()).collect();
        let of_traces = Arc::new(Outages::default());
        let of_metrics =
            if collectors.first() == collectors.last() { of_traces.clone() } else { Arc::default() };
        let (registry, stop) = (Arc::new(OnceLock::new()), CancellationToken::new());
        let Settings { resource, traces, metrics, .. } = settings;
        let (spans, provider) = traces
            .map(|(destination, settings)| {
                let exporter = Exporter::new(destination, of_traces.clone(), stop.clone());
                let (batcher, provider) = SpanBatcher::new(settings, &resource, exporter);
                ((batcher, of_traces), provider)
            })
            .unzip();
        let (metrics, relay) = metrics
            .map(|(destination, settings)| {
                // One each, so that clients' metrics never hold up the node's.
                let exporter = || Exporter::new(destination.clone(), of_metrics.clone(), stop.clone());
                let (relay, relayed) = MetricRelay::new(exporter(), settings.export_timeout);
                let reader = MetricReader::new(settings, &resource, exporter(), registry.clone());
                ((reader, relayed, of_metrics.clone()), relay)
            })
            .unzip();
        (Self { spans, metrics, relay, registry, stop }, provider)
    }

    pub(super) fn spawn(self) -> io::Result<ExportThread> {
        let (registry, stop) = (self.registry.clone(), self.stop.clone());
        let (started, start) = mpsc::channel();
        let (running, ended) = mpsc::channel();
        std::thread::Builder::new().name("semel-otlp".to_owned()).spawn(move || {
            let _running = running;
            IS_EXPORT_THREAD.set(true);
            // Built here: the caller may be in async code, where a runtime must not be dropped.
            match tokio::runtime::Builder::new_current_thread().enable_all().thread_name("semel-otlp").build()
            {
                Ok(runtime) => {
                    let _ = started.send(Ok(()));
                    runtime.block_on(crate::critical::task("telemetry", self.run()));
                    // A lookup of a name, or a disk, may hang.
                    runtime.shutdown_background();
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        start.recv().map_err(io::Error::other)??;
        Ok(ExportThread { registry, stop, ended: Mutex::new(ended) })
    }

    /// Runs until `stop` is cancelled and the last exports are done or given up.
    pub(super) async fn run(self) {
        let Self { spans, metrics, stop, .. } = self;
        let traces = async {
            if let Some((batcher, outages)) = spans {
                with_bounded_flush(batcher.run(&stop), Signal::Traces, &outages, &stop).await;
            }
        };
        let metrics = async {
            if let Some((reader, relayed, outages)) = metrics {
                let both = async {
                    tokio::join!(reader.run(&stop), relayed.run(&stop));
                };
                with_bounded_flush(both, Signal::Metrics, &outages, &stop).await;
            }
        };
        tokio::join!(traces, metrics);
    }
}

impl ExportThread {
    /// Blocks for little more than [`FLUSH_MAX`] at most.
    pub(super) fn flush_and_stop(&self) {
        self.stop.cancel();
        // The thread keeps that bound by itself, unless it gets no CPU.
        let _ = self.ended.lock().recv_timeout(FLUSH_MAX + Duration::from_millis(100));
    }
}

async fn with_bounded_flush(
    export: impl Future<Output = ()>,
    signal: Signal,
    outages: &Outages,
    stop: &CancellationToken,
) {
    let give_up = async {
        stop.cancelled().await;
        if outages.is_failing(signal) {
            tokio::time::sleep(FAILING_FLUSH_MAX).await;
        } else {
            tokio::time::sleep(FLUSH_MAX).await;
            tracing::info!(signal = signal.name(), "the last export was not finished in time");
        }
    };
    tokio::select! {
        () = export => {}
        () = give_up => {}
    }
}

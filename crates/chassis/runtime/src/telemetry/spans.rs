//! The batch span processor: a bounded queue of ended spans, and the loop that exports them.

use std::{
    cell::Cell,
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use opentelemetry::Context;
use opentelemetry_proto::{
    tonic::{
        collector::trace::v1::ExportTraceServiceRequest,
        common::v1::{AnyValue, any_value::Value},
        trace::v1::ResourceSpans,
    },
    transform::{
        common::tonic::ResourceAttributesWithSchema, trace::tonic::group_spans_by_resource_and_scope,
    },
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{SdkTracerProvider, Span, SpanData, SpanProcessor},
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{exporter::Exporter, settings::TraceSettings};

thread_local! {
    /// Set on the thread that exports. Under a wide filter, the spans of its HTTP library would make every export cause another.
    pub(super) static IS_EXPORT_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// The exporting end of the queue.
pub(super) struct SpanBatcher {
    queue: Arc<SpanQueue>,
    exporter: Exporter,
    resource: ResourceAttributesWithSchema,
    value_chars_max: Option<usize>,
    schedule_delay: Duration,
    export_timeout: Duration,
}

#[derive(Debug)]
struct SpanQueue {
    spans: Mutex<VecDeque<SpanData>>,
    capacity: usize,
    batch_size: usize,
    /// Notified once for a batch, so that a span costs no wake-up.
    has_batch: Notify,
    dropped: AtomicU64,
}

/// The SDK's end of the queue. It never waits: the [`SpanBatcher`] flushes when it is stopped.
#[derive(Debug)]
struct QueueProcessor(Arc<SpanQueue>);

impl SpanBatcher {
    /// With the provider whose spans it exports.
    pub(super) fn new(
        settings: TraceSettings,
        resource: &Resource,
        exporter: Exporter,
    ) -> (Self, SdkTracerProvider) {
        let TraceSettings { value_chars_max, schedule_delay, export_timeout, .. } = settings;
        let queue = Arc::new(SpanQueue {
            spans: Mutex::default(),
            capacity: settings.queue_size,
            batch_size: settings.batch_size,
            has_batch: Notify::new(),
            dropped: AtomicU64::new(0),
        });
        let provider = SdkTracerProvider::builder()
            .with_span_processor(QueueProcessor(queue.clone()))
            .with_sampler(settings.sampler)
            .with_span_limits(settings.limits)
            .build();
        let resource = resource.into();
        (Self { queue, exporter, resource, value_chars_max, schedule_delay, export_timeout }, provider)
    }

    /// Runs until `stop` is cancelled, and then until the queue is empty or an export fails.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        let mut has_warned = false;
        loop {
            let filled = tokio::time::timeout(self.schedule_delay, self.queue.until_full_batch());
            stop.run_until_cancelled(filled).await;
            let was_failing = self.exporter.is_failing();
            let is_exported = self.export_batch().await;
            if !is_exported && stop.is_cancelled() {
                return;
            }
            // What is dropped during an outage has its line already.
            let dropped = self.queue.dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 && is_exported && !was_failing && !has_warned {
                has_warned = true;
                tracing::warn!(
                    dropped,
                    "spans are created faster than they are exported: sample fewer, or raise OTEL_BSP_MAX_QUEUE_SIZE"
                );
            }
            // An export that began before the stop has not seen the last spans.
            if stop.is_cancelled() && self.queue.spans.lock().is_empty() {
                return;
            }
        }
    }

    /// Returns `false` if spans were lost.
    async fn export_batch(&mut self) -> bool {
        let batch = self.queue.take_batch();
        if batch.is_empty() {
            return true;
        }
        let mut resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        if let Some(chars_max) = self.value_chars_max {
            attribute_values(&mut resource_spans).for_each(|value| truncate(value, chars_max));
        }
        let message = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        self.exporter.export(message, self.export_timeout).await
    }
}

impl SpanQueue {
    async fn until_full_batch(&self) {
        while self.spans.lock().len() < self.batch_size {
            self.has_batch.notified().await;
        }
    }

    fn take_batch(&self) -> Vec<SpanData> {
        let mut spans = self.spans.lock();
        let count = spans.len().min(self.batch_size);
        spans.drain(..count).collect()
    }

    fn push(&self, span: SpanData) {
        let mut spans = self.spans.lock();
        if spans.len() >= self.capacity {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        spans.push_back(span);
        let fills_batch = spans.len() == self.batch_size;
        drop(spans);
        if fills_batch {
            self.has_batch.notify_one();
        }
    }
}

impl SpanProcessor for QueueProcessor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && !IS_EXPORT_THREAD.get() {
            self.0.push(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// Those of spans, their events and their links. The specification exempts the resource from limits.
fn attribute_values(all: &mut [ResourceSpans]) -> impl Iterator<Item = &mut AnyValue> {
    let spans = all.iter_mut().flat_map(|one| &mut one.scope_spans).flat_map(|scope| &mut scope.spans);
    let attributes = spans.flat_map(|span| {
        let of_events = span.events.iter_mut().flat_map(|event| &mut event.attributes);
        let of_links = span.links.iter_mut().flat_map(|link| &mut link.attributes);
        span.attributes.iter_mut().chain(of_events).chain(of_links)
    });
    attributes.filter_map(|attribute| attribute.value.as_mut())
}

fn truncate(value: &mut AnyValue, chars_max: usize) {
    match &mut value.value {
        Some(Value::StringValue(text)) => {
            if let Some((end, _)) = text.char_indices().nth(chars_max) {
                text.truncate(end);
            }
        }
        Some(Value::ArrayValue(array)) => array.values.iter_mut().for_each(|one| truncate(one, chars_max)),
        _ => {}
    }
}

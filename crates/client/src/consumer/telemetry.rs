//! What a consumer tells the caller's OpenTelemetry, by the semantic conventions for messaging.
//!
//! Without the feature `opentelemetry` this does nothing.

#[cfg(not(feature = "opentelemetry"))]
pub(super) use off::{Metrics, within};
#[cfg(feature = "opentelemetry")]
pub(super) use on::{Metrics, within};

#[cfg(not(feature = "opentelemetry"))]
mod off {
    use semel_client_core::consumer::{Rebalance, Record};

    #[derive(Debug)]
    pub(in super::super) struct Metrics;

    impl Metrics {
        pub(in super::super) fn new(_: Option<&str>) -> Self {
            Self
        }

        pub(in super::super) fn handed_out(&self, _: &[Record], _: Option<u64>) {}

        pub(in super::super) fn rebalanced(&self, _: &Rebalance) {}

        pub(in super::super) fn died(&self, _: &Record) {}
    }

    pub(in super::super) async fn within<T>(_: &[Record], handling: impl Future<Output = T>) -> T {
        handling.await
    }
}

#[cfg(feature = "opentelemetry")]
mod on {
    use opentelemetry::{
        Context, KeyValue, global,
        metrics::{Counter, Gauge},
        trace::{
            FutureExt as _, Link, SpanContext, SpanId, SpanKind, TraceContextExt as _, TraceFlags, TraceId,
            TraceState, Tracer as _,
        },
    };
    use semel_client_core::consumer::{Rebalance, Record, trace::TraceContext};

    #[derive(Debug)]
    pub(in super::super) struct Metrics {
        group: String,
        messages: Counter<u64>,
        bytes: Counter<u64>,
        lag: Gauge<u64>,
        rebalances: Counter<u64>,
        dead_letters: Counter<u64>,
    }

    impl Metrics {
        pub(in super::super) fn new(group: Option<&str>) -> Self {
            let meter = global::meter("semel-client");
            Self {
                group: group.unwrap_or_default().to_owned(),
                messages: meter
                    .u64_counter("messaging.client.consumed.messages")
                    .with_description("Records returned to the application")
                    .build(),
                bytes: meter
                    .u64_counter("semel.client.consumed.bytes")
                    .with_unit("By")
                    .with_description("Bytes of keys and values returned to the application")
                    .build(),
                lag: meter
                    .u64_gauge("semel.client.consumer.lag")
                    .with_description("Offsets between the position and the end of a partition")
                    .build(),
                rebalances: meter
                    .u64_counter("semel.client.consumer.rebalances")
                    .with_description("Times that partitions were assigned, revoked or lost")
                    .build(),
                dead_letters: meter
                    .u64_counter("semel.client.consumer.dead_letters")
                    .with_description("Records that could not be handled")
                    .build(),
            }
        }

        fn attributes(&self) -> Vec<KeyValue> {
            vec![
                KeyValue::new("messaging.system", "semel"),
                KeyValue::new("messaging.operation.name", "poll"),
                KeyValue::new("messaging.consumer.group.name", self.group.clone()),
            ]
        }

        pub(in super::super) fn handed_out(&self, records: &[Record], lag: Option<u64>) {
            let Some(first) = records.first() else { return };
            let mut attributes = self.attributes();
            let topic = first.partition.topic.to_string();
            attributes.push(KeyValue::new("messaging.destination.name", topic));
            let size = |record: &Record| {
                record.key.as_ref().map_or(0, bytes::Bytes::len)
                    + record.value.as_ref().map_or(0, bytes::Bytes::len)
            };
            self.messages.add(records.len() as u64, &attributes);
            self.bytes.add(records.iter().map(size).sum::<usize>() as u64, &attributes);
            let partition = first.partition.partition.to_string();
            attributes.push(KeyValue::new("messaging.destination.partition.id", partition));
            if let Some(lag) = lag {
                self.lag.record(lag, &attributes);
            }
        }

        pub(in super::super) fn died(&self, record: &Record) {
            let mut attributes = self.attributes();
            attributes.push(KeyValue::new("messaging.destination.name", record.partition.topic.to_string()));
            self.dead_letters.add(1, &attributes);
        }

        pub(in super::super) fn rebalanced(&self, rebalance: &Rebalance) {
            let kind = match rebalance {
                Rebalance::Assigned(_) => "assigned",
                Rebalance::Revoked(_) => "revoked",
                Rebalance::Lost(..) => "lost",
            };
            let mut attributes = self.attributes();
            attributes.push(KeyValue::new("semel.rebalance", kind));
            self.rebalances.add(1, &attributes);
        }
    }

    /// Handles records in a span that is linked to those which produced them. What it writes carries that span on.
    pub(in super::super) async fn within<T>(records: &[Record], handling: impl Future<Output = T>) -> T {
        let tracer = global::tracer("semel-client");
        let topic = records.first().map(|record| record.partition.topic.to_string()).unwrap_or_default();
        let links = records
            .iter()
            .filter_map(span_context)
            .take(LINKS_MAX)
            .map(|origin| Link::new(origin, Vec::new(), 0));
        let span = tracer
            .span_builder(format!("process {topic}"))
            .with_kind(SpanKind::Consumer)
            .with_links(links.collect())
            .start(&tracer);
        handling.with_context(Context::current_with_span(span)).await
    }

    /// OpenTelemetry keeps 128 links of a span unless told otherwise.
    const LINKS_MAX: usize = 128;

    /// The producer's span of a record, as a link or a parent for the one that handles it. `None`: it has none.
    ///
    /// ```
    /// fn handle(record: &semel_client::Record) {
    ///     use opentelemetry::{global, trace::{Link, Tracer as _}};
    ///
    ///     let tracer = global::tracer("billing");
    ///     let links = semel_client::span_context(record).map(|origin| Link::new(origin, Vec::new(), 0));
    ///     let span = tracer.span_builder("handle an order").with_links(links.into_iter().collect()).start(&tracer);
    /// }
    /// ```
    #[must_use]
    pub fn span_context(record: &Record) -> Option<SpanContext> {
        let TraceContext { trace_id, span_id, flags } = record.trace_context()?;
        let state =
            record.header("tracestate").and_then(|state| std::str::from_utf8(state).ok()?.parse().ok());
        Some(SpanContext::new(
            TraceId::from(trace_id),
            SpanId::from(span_id),
            TraceFlags::new(flags),
            true,
            state.unwrap_or(TraceState::NONE),
        ))
    }
}

#[cfg(feature = "opentelemetry")]
pub use on::span_context;

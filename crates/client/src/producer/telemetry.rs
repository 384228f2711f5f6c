//! What a producer tells the caller's OpenTelemetry: metrics, and the trace that a record belongs to.
//!
//! Without the feature `opentelemetry` both do nothing.

#[cfg(not(feature = "opentelemetry"))]
pub(super) use off::{Metrics, carry_trace};
#[cfg(feature = "opentelemetry")]
pub(super) use on::{Metrics, carry_trace};

#[cfg(not(feature = "opentelemetry"))]
mod off {
    use crate::{Delivery, ProducerRecord};

    pub(in super::super) struct Metrics;

    impl Metrics {
        pub(in super::super) fn new() -> Self {
            Self
        }

        pub(in super::super) fn delivered(&self, _: &Delivery<'_>, _: usize) {}
    }

    pub(in super::super) fn carry_trace(_: &mut ProducerRecord<'_>) {}
}

#[cfg(feature = "opentelemetry")]
mod on {
    use opentelemetry::{
        Context, KeyValue, global,
        metrics::{Counter, Histogram},
        trace::TraceContextExt as _,
    };

    use crate::{Delivery, ProducerRecord};

    /// W3C Trace Context, version 00.
    const TRACEPARENT: &str = "traceparent";
    const TRACESTATE: &str = "tracestate";

    /// By the semantic conventions for messaging, with the topic and, for failures, the error's kind.
    pub(in super::super) struct Metrics {
        messages: Counter<u64>,
        bytes: Counter<u64>,
        duration: Histogram<f64>,
    }

    impl Metrics {
        pub(in super::super) fn new() -> Self {
            let meter = global::meter("semel-client");
            Self {
                messages: meter
                    .u64_counter("messaging.client.sent.messages")
                    .with_description("Records that were acknowledged, or failed (then with error.type)")
                    .build(),
                bytes: meter
                    .u64_counter("semel.client.sent.bytes")
                    .with_unit("By")
                    .with_description("Bytes, before compression, that were acknowledged or failed")
                    .build(),
                duration: meter
                    .f64_histogram("messaging.client.operation.duration")
                    .with_unit("s")
                    .with_description("Time from a batch's first record to its acknowledgement or failure")
                    .build(),
            }
        }

        pub(in super::super) fn delivered(&self, delivery: &Delivery<'_>, size: usize) {
            let mut attributes = vec![
                KeyValue::new("messaging.system", "semel"),
                KeyValue::new("messaging.operation.name", "send"),
                KeyValue::new("messaging.destination.name", delivery.topic.to_owned()),
            ];
            if let Err(error) = delivery.outcome {
                let kind = error.kafka().map_or_else(|| "TIMED_OUT".to_owned(), |kafka| kafka.name.clone());
                attributes.push(KeyValue::new("error.type", kind));
            }
            self.messages.add(delivery.count.into(), &attributes);
            self.bytes.add(size as u64, &attributes);
            self.duration.record(delivery.took.as_secs_f64(), &attributes);
        }
    }

    /// Puts the caller's span into the record's headers, if there is one and the record has none.
    pub(in super::super) fn carry_trace(record: &mut ProducerRecord<'_>) {
        let context = Context::map_current(|context| context.span().span_context().clone());
        if !context.is_valid() || record.headers.iter().any(|header| header.key == TRACEPARENT.as_bytes()) {
            return;
        }
        let (trace, span, flags) = (context.trace_id(), context.span_id(), context.trace_flags().to_u8());
        let mut carried =
            std::mem::take(record).header(TRACEPARENT, format!("00-{trace}-{span}-{flags:02x}"));
        let state = context.trace_state().header();
        if !state.is_empty() {
            carried = carried.header(TRACESTATE, state);
        }
        *record = carried;
    }
}

#[cfg(all(test, feature = "opentelemetry"))]
mod tests {
    use opentelemetry::{
        Context,
        trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState},
    };

    use super::carry_trace;
    use crate::ProducerRecord;

    #[test]
    fn a_record_carries_the_span_that_sent_it_and_no_other() {
        let mut record = ProducerRecord::to("t");
        carry_trace(&mut record);
        assert!(record.headers.is_empty(), "there is no span");
        let span = SpanContext::new(
            TraceId::from(0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128),
            SpanId::from(0xb7ad_6b71_6920_3331_u64),
            TraceFlags::SAMPLED,
            false,
            TraceState::from_key_value([("vendor", "x")]).unwrap(),
        );
        let _entered = Context::new().with_remote_span_context(span).attach();
        // The second time it has them already.
        carry_trace(&mut record);
        carry_trace(&mut record);
        let headers: Vec<_> =
            record.headers.iter().map(|one| (&one.key[..], one.value.as_deref().unwrap())).collect();
        assert_eq!(
            headers,
            [
                (&b"traceparent"[..], &b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"[..]),
                (&b"tracestate"[..], &b"vendor=x"[..]),
            ]
        );
    }
}

//! W3C trace context (`traceparent`, `tracestate`) and baggage into and out of gRPC metadata.
//!
//! A process that exports no traces still passes on the context of the request it works for, so that a trace doesn't
//! break in the middle.

use std::sync::OnceLock;

use opentelemetry::{
    Context,
    propagation::{Extractor, Injector, TextMapPropagator as _},
    trace::TraceContextExt as _,
};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tonic::{
    codegen::http::{HeaderMap, HeaderName, HeaderValue},
    metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The longest `baggage` header that is passed on, in bytes: W3C's limit.
const BAGGAGE_BYTES_MAX: usize = 8192;

static PROPAGATORS: OnceLock<Propagators> = OnceLock::new();

/// The headers that a process reads and passes on (`OTEL_PROPAGATORS`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Propagators {
    pub(crate) trace_context: bool,
    pub(crate) baggage: bool,
}

/// A `baggage` header as it came. Semel reads no entry of it, and encoding it anew could make it longer.
struct Baggage(AsciiMetadataValue);

impl Propagators {
    pub(crate) const ALL: Self = Self { trace_context: true, baggage: true };

    /// Makes them this process's. Only the first call counts.
    pub(crate) fn install(self) {
        PROPAGATORS.get_or_init(|| self);
    }

    fn installed() -> Self {
        PROPAGATORS.get().copied().unwrap_or(Self::ALL)
    }

    fn extract(self, headers: &HeaderMap) -> Option<Context> {
        // Most requests inside a cluster carry none; parsing begins only where there is something to parse.
        let parent = (self.trace_context && headers.contains_key("traceparent"))
            .then(|| TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers)))
            .filter(|context| context.span().span_context().is_valid());
        let baggage = headers.get("baggage").filter(|value| self.baggage && value.len() <= BAGGAGE_BYTES_MAX);
        match baggage.and_then(|value| AsciiMetadataValue::try_from(value.as_bytes()).ok()) {
            Some(baggage) => Some(parent.unwrap_or_default().with_value(Baggage(baggage))),
            None => parent,
        }
    }

    fn inject(self, context: &Context, metadata: &mut MetadataMap) {
        if self.trace_context && context.span().span_context().is_valid() {
            TraceContextPropagator::new().inject_context(context, &mut Metadata(metadata));
        }
        if let Some(Baggage(baggage)) = context.get() {
            metadata.insert("baggage", baggage.clone());
        }
    }
}

/// The caller's context, if its headers carry a valid one, or baggage.
#[must_use]
pub fn extract(headers: &HeaderMap) -> Option<Context> {
    Propagators::installed().extract(headers)
}

/// The context that a call made now belongs to: the current span's, or, where spans are not recorded, the one of the
/// request being answered.
#[must_use]
pub fn current() -> Context {
    let of_span = Span::current().context();
    if of_span.span().span_context().is_valid() { of_span } else { Context::current() }
}

/// Writes `context` into a request's metadata; an invalid one writes only its baggage.
pub fn inject(context: &Context, metadata: &mut MetadataMap) {
    Propagators::installed().inject(context, metadata);
}

/// `context` as the value of a `traceparent` header, for messages that have no headers of their own.
#[must_use]
pub fn to_text(context: &Context) -> String {
    let mut metadata = MetadataMap::new();
    inject(context, &mut metadata);
    metadata.get("traceparent").and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

/// What [`to_text`] wrote; `None` if there was no context, or it is malformed.
#[must_use]
pub fn from_text(traceparent: &str) -> Option<Context> {
    if traceparent.is_empty() {
        return None;
    }
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", HeaderValue::from_str(traceparent).ok()?);
    extract(&headers)
}

/// The interceptor that [`inject`]s the [`current`] context into each call of a client.
#[derive(Clone, Copy, Debug, Default)]
pub struct InjectTrace;

impl tonic::service::Interceptor for InjectTrace {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        inject(&current(), request.metadata_mut());
        Ok(request)
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct Metadata<'a>(&'a mut MetadataMap);

impl Injector for Metadata<'_> {
    fn set(&mut self, key: &str, value: String) {
        // Both come from the propagator; a value that is no header (a bad `tracestate` of a caller) is left out.
        if let (Ok(key), Ok(value)) = (key.parse::<AsciiMetadataKey>(), HeaderValue::try_from(value))
            && let Ok(value) = tonic::metadata::MetadataValue::try_from(value.as_bytes())
        {
            self.0.insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::context::FutureExt as _;
    use tonic::service::Interceptor as _;

    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[tokio::test]
    async fn a_context_passes_through_a_process_that_records_nothing() {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", HeaderValue::from_static(PARENT));
        headers.insert("tracestate", HeaderValue::from_static("vendor=1"));
        let context = extract(&headers).unwrap();
        async {
            let request = InjectTrace.call(tonic::Request::new(())).unwrap();
            assert_eq!(request.metadata().get("traceparent").unwrap(), PARENT);
            assert_eq!(request.metadata().get("tracestate").unwrap(), "vendor=1");
        }
        .with_context(context)
        .await;
        let request = InjectTrace.call(tonic::Request::new(())).unwrap();
        assert!(request.metadata().get("traceparent").is_none());
        assert_eq!(to_text(&from_text(PARENT).unwrap()), PARENT);
        assert!(to_text(&Context::new()).is_empty() && from_text("").is_none());
    }

    #[test]
    fn only_the_chosen_propagators_pass_headers_on() {
        let passed = |trace_context, baggage, entries: &str| {
            let (propagators, mut metadata) = (Propagators { trace_context, baggage }, MetadataMap::new());
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", HeaderValue::from_static(PARENT));
            headers.insert("baggage", HeaderValue::from_str(entries).unwrap());
            propagators.inject(&propagators.extract(&headers).unwrap_or_default(), &mut metadata);
            [("traceparent", PARENT), ("baggage", entries)]
                .map(|(name, value)| metadata.get(name).is_some_and(|its| its == value))
        };
        for chosen in [[true, true], [true, false], [false, true], [false, false]] {
            assert_eq!(passed(chosen[0], chosen[1], "tenant=a%20b;p=1"), chosen);
        }
        assert_eq!(passed(true, true, &format!("k={}", "v".repeat(BAGGAGE_BYTES_MAX))), [true, false]);
    }

    #[test]
    fn a_malformed_context_is_none() {
        let mut headers = HeaderMap::new();
        assert!(extract(&headers).is_none());
        for bad in
            ["", "00-zz-b7ad6b7169203331-01", "00-00000000000000000000000000000000-b7ad6b7169203331-01"]
        {
            headers.insert("traceparent", HeaderValue::from_str(bad).unwrap());
            assert!(extract(&headers).is_none(), "{bad}");
        }
    }
}

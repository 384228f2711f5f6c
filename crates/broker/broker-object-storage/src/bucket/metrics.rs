//! The metrics of requests to the store.

use semel_bucket::RequestOutcome;
use semel_runtime::metrics::{LATENCY_BUCKETS, Registry};

pub(crate) fn request_observer(registry: &Registry) -> impl Fn(RequestOutcome<'_>) + Send + Sync + use<> {
    let requests = registry.counter_vec(
        "broker_object_store_requests_total",
        "Object store requests, by their result after retries: ok, not_found or error",
        &["operation", "result"],
    );
    let seconds = registry.histogram_vec(
        "broker_object_store_request_seconds",
        "The duration of object store requests, including retries",
        &["operation"],
        LATENCY_BUCKETS,
    );
    let bytes = registry.counter_vec(
        "broker_object_store_bytes_total",
        "Bytes written to (put) and read from (get) the object store",
        &["operation"],
    );
    move |RequestOutcome { operation, elapsed, result, .. }| {
        let label = match result {
            Ok(_) => "ok",
            Err(error) if error.is_not_found() => "not_found",
            Err(_) => "error",
        };
        requests.with_label_values(&[operation, label]).inc();
        seconds.with_label_values(&[operation]).observe(elapsed.as_secs_f64());
        if let Ok(size @ 1..) = result {
            bytes.with_label_values(&[operation]).inc_by(size);
        }
    }
}

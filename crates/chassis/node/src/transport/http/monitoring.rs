//! The HTTP port of each process: metrics and health, and whatever routes a role adds.

use std::{future::Future, io, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_util::sync::CancellationToken;

use super::{Limits, Listener};

/// The most connections to this port at a time.
pub const CONNECTIONS_MAX: usize = 256;

/// How long open requests may take after the stop.
pub const GRACE: Duration = Duration::from_secs(2);

/// A scraper may keep its connection idle for any time, and a service mesh may use HTTP/2.
const LIMITS: Limits = Limits {
    connections_max: CONNECTIONS_MAX,
    head_timeout: None,
    head_bytes_max: 408 << 10,
    has_http2: true,
    stop_grace: GRACE,
    ..Limits::new("http_connections")
};

/// `/metrics`, `/metrics/catalog`, `/livez`, `/readyz` and `/startupz`, to be merged with a role's own routes.
pub fn router(registry: Registry, health: Health) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/metrics/catalog", get(catalog))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/startupz", get(startupz))
        .with_state(Arc::new(Sources { registry, health, scrapes: Arc::new(Semaphore::new(1)) }))
}

/// Serves `routes` on `listener` until `stop` is cancelled and the open requests are done, for at most [`GRACE`]
/// longer.
///
/// Errors: the server failed as a whole; a single connection's failure isn't one.
pub fn serve(
    listener: TcpListener,
    routes: Router,
    stop: CancellationToken,
) -> impl Future<Output = io::Result<()>> + Send {
    let serving = Listener::new(listener, None, LIMITS).map(|bound| bound.serve(Arc::new(routes), stop));
    async {
        serving?.await;
        Ok(())
    }
}

struct Sources {
    registry: Registry,
    health: Health,
    /// One permit: scrapes queue here, and not each on a thread of its own.
    scrapes: Arc<Semaphore>,
}

async fn catalog(State(sources): State<Arc<Sources>>) -> String {
    sources.registry.catalog()
}

async fn metrics(State(sources): State<Arc<Sources>>) -> impl IntoResponse {
    let permit = sources.scrapes.clone().acquire_owned().await;
    // A scrape takes the locks of logs and asks for free space: a disk that hangs must not take a network thread with it.
    let encoded = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        sources.registry.encode()
    });
    encoded
        .await
        .map(|text| ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
        .map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

async fn livez(State(sources): State<Arc<Sources>>) -> impl IntoResponse {
    let state = sources.health.snapshot();
    answer(state.is_live(), || state.report())
}

async fn readyz(State(sources): State<Arc<Sources>>) -> impl IntoResponse {
    let state = sources.health.snapshot();
    let (status, text) = answer(state.is_ready(), || state.report());
    // One that is ready may have something to say all the same.
    (status, if status == StatusCode::OK { text + &state.report() } else { text })
}

async fn startupz(State(sources): State<Arc<Sources>>) -> impl IntoResponse {
    let state = sources.health.snapshot();
    answer(state.started, || state.report())
}

fn answer(good: bool, report: impl FnOnce() -> String) -> (StatusCode, String) {
    if good { (StatusCode::OK, "ok\n".to_owned()) } else { (StatusCode::SERVICE_UNAVAILABLE, report()) }
}

#[cfg(test)]
mod tests {
    use semel_runtime::health::Component;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn get(address: std::net::SocketAddr, path: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn metrics_and_health_are_served_until_the_stop() {
        let (registry, health) = (Registry::new(), Health::new());
        registry.counter("test_total", "a test").inc_by(3);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let routes =
            router(registry, health.clone()).route("/extra", axum::routing::get(|| async { "more" }));
        let server = tokio::spawn(serve(listener, routes, stop.clone()));

        let part = health.component("log");
        let text = get(address, "/readyz").await;
        assert!(text.starts_with("HTTP/1.1 503") && text.contains("log: starting"), "{text}");
        assert!(get(address, "/startupz").await.starts_with("HTTP/1.1 503"));
        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
        part.ready();
        assert!(get(address, "/readyz").await.ends_with("\r\n\r\nok\n"));
        part.set(Component::Impaired("it is alone".to_owned()));
        assert!(get(address, "/readyz").await.ends_with("\r\n\r\nok\nlog: ready, but it is alone\n"));
        assert!(get(address, "/startupz").await.starts_with("HTTP/1.1 200"));
        let text = get(address, "/metrics").await;
        assert!(
            text.contains("semel_test_total 3") && text.contains("process_resident_memory_bytes"),
            "{text}"
        );
        assert!(get(address, "/extra").await.ends_with("more"));

        // An open connection without a request does not hold the stop up.
        let idle = tokio::net::TcpStream::connect(address).await.unwrap();
        stop.cancel();
        server.await.unwrap().unwrap();
        drop(idle);
    }
}

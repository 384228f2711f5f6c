//! Serves one gRPC connection with hyper. tonic's server cannot give each connection its own [`Keepalive`] timer.

use std::{convert::Infallible, pin::pin};

use hyper::{Request, Response, body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Status, TimeoutExpired, body::Body};
use tower::{Service, ServiceExt as _};

use super::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES, Keepalive, STREAM_WINDOW_BYTES, ServerConfig, call_timeout,
    linger::Linger,
};
use crate::transport::net::Connection;

/// Room for a token of 64 KiB.
const HEADER_BYTES_MAX: u32 = 80 << 10;
/// No budget counts a frame before it is whole, so only so many connections at a time may send large ones.
static LARGE_FRAMES: Semaphore = Semaphore::const_new(64);
/// HTTP/2's default.
const SMALL_FRAME_BYTES: u32 = 16 << 10;

/// Returns when the connection is closed. After `stop`, it accepts no new calls.
pub(super) async fn serve<S>(
    connection: Connection,
    service: S,
    config: ServerConfig,
    stop: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    let (peer, keepalive) = (connection.peer().clone(), Keepalive::new(config.keepalive_interval));
    peer.buffers().keepalive.get_or_init(|| keepalive.clone());
    let large_frames = LARGE_FRAMES.try_acquire();
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(if large_frames.is_ok() { FRAME_BYTES } else { SMALL_FRAME_BYTES })
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(config.streams_per_connection_max)
        // Calls that are dropped before this server looks at them, as by a coordinator whose shards move. After
        // h2's twenty the connection would be closed, with everything else that is under way in it.
        .max_pending_accept_reset_streams(config.streams_per_connection_max as usize)
        // As in tonic. The count covers a connection's lifetime, and those between nodes last for months.
        .max_local_error_reset_streams(None)
        .timer(keepalive.clone())
        .keep_alive_interval(config.keepalive_interval)
        .keep_alive_timeout(config.keepalive_timeout);
    let linger = Linger::new(keepalive.clone(), stop.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(keepalive.clone());
        let timeout = call_timeout(request.headers());
        let response = service.clone().oneshot(request.map(|body| linger.wrap(body)));
        async move {
            let Some(timeout) = timeout else { return response.await };
            let expired = |_| Ok(Status::from_error(Box::new(TimeoutExpired(()))).into_http());
            tokio::time::timeout(timeout, response).await.unwrap_or_else(expired)
        }
    });
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let result = tokio::select! {
        result = &mut serving => result,
        () = stop.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a gRPC connection failed");
    }
}

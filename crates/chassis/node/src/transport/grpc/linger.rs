//! Keeps a request open for a while after its call has ended, so that the caller receives the status.
//!
//! When an unfinished request is dropped, h2 sends RST_STREAM right after the response. HAProxy 2.6 then discards the status, and a
//! permanent error looks like a broken connection.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, rt::Timer as _};
use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::sync::CancellationToken;

use super::{Keepalive, STREAM_WINDOW_BYTES};

/// Callers normally close the request as soon as they have the status. Slow ones have as long as pings are suspended.
const LINGER_MAX: Duration = Duration::from_secs(5);
/// Further requests of the connection are reset at once.
const REQUESTS_MAX: usize = 32;

/// The lingering requests of one connection.
pub(super) struct Linger {
    keepalive: Keepalive,
    stop: CancellationToken,
    requests: Arc<Semaphore>,
}

impl Linger {
    pub(super) fn new(keepalive: Keepalive, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self { keepalive, stop, requests: Arc::new(Semaphore::new(REQUESTS_MAX)) })
    }

    pub(super) fn wrap(self: &Arc<Self>, body: Incoming) -> tonic::body::Body {
        tonic::body::Body::new(LingeringBody { body: Some(body), linger: self.clone() })
    }

    async fn discard(&self, mut body: Incoming) {
        let discard = async {
            let mut bytes = 0;
            while bytes < STREAM_WINDOW_BYTES as usize
                && let Some(Ok(frame)) = body.frame().await
            {
                bytes += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        tokio::select! {
            () = discard => {}
            () = self.keepalive.sleep(LINGER_MAX) => {}
            () = self.stop.cancelled() => {}
        }
    }
}

struct LingeringBody {
    /// `None` only while it is dropped.
    body: Option<Incoming>,
    linger: Arc<Linger>,
}

impl Body for LingeringBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream())
            && let Ok(permit) = self.linger.requests.clone().try_acquire_owned()
            && let Ok(runtime) = Handle::try_current()
        {
            let linger = self.linger.clone();
            runtime.spawn(async move {
                linger.discard(body).await;
                drop(permit);
            });
        }
    }
}

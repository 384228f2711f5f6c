//! A response that a task writes piece by piece, as fast as the browser reads it.

use std::{io, time::Duration};

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use semel_node::transport::http::charged;
use semel_runtime::budget::{Permit, Share};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::record::LogRecord;
use crate::{
    auth::Session,
    error::{Failure, Result},
    memory,
};

/// The sending end of a response.
#[derive(Debug)]
pub(super) struct Output {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    pub(super) buffer: Vec<u8>,
    pub(super) memory: Share,
}

/// How a stream tells that it has failed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    /// Lines of JSON, of which the last is the error.
    Events,
    /// A file of this type. Its connection is cut, so that a part is not taken for the whole.
    Download(&'static str),
}

impl Output {
    pub(super) fn line(&mut self, value: &impl Serialize) {
        // Writing to memory can't fail, and neither can these types.
        let _ = serde_json::to_writer(&mut self.buffer, value);
        self.buffer.push(b'\n');
    }

    pub(super) fn record(&mut self, record: &LogRecord) {
        self.line(&json!({"type": "record", "record": record}));
    }

    pub(super) async fn flush(&mut self) {
        self.flush_from(None).await;
    }

    /// The `room` in which the buffer was filled is given back once its bytes are counted, and before the browser is waited for.
    pub(super) async fn flush_from(&mut self, room: Option<Permit>) {
        if !self.buffer.is_empty() {
            let piece = charged(std::mem::take(&mut self.buffer).into_boxed_slice().into(), &self.memory);
            drop(room);
            // The task ends when the browser has left.
            let _ = self.pieces.send(Ok(piece)).await;
        }
    }
}

/// Runs `job` until it ends, the browser leaves, the session ends or `timeout` has passed.
pub(super) fn respond<Job: Future<Output = Result<()>> + Send + 'static>(
    session: &Session,
    permit: Permit,
    format: Format,
    timeout: Duration,
    job: impl FnOnce(Output) -> Job,
) -> Result<Response> {
    let ended = session.ended.clone();
    let (pieces, receiver) = mpsc::channel(2);
    // Kept for a failure, which must be told also to a browser that does not read.
    let last = pieces.clone().try_reserve_owned().map_err(|error| Failure::unavailable(error.to_string()))?;
    let job =
        Box::pin(job(Output { pieces: pieces.clone(), buffer: Vec::new(), memory: memory::of(session) }));
    tokio::spawn(async move {
        let result = tokio::select! {
            biased;
            () = pieces.closed() => Ok(()),
            () = ended.cancelled() => Err(Failure::login_required()),
            () = tokio::time::sleep(timeout) => Err(Failure::unavailable("the request timed out")),
            result = job => result,
        };
        drop(permit);
        if let Err(failure) = result {
            last.send(match format {
                Format::Events => Ok(format!("{}\n", json!({"type": "error", "error": failure})).into()),
                Format::Download(_) => Err(io::Error::other(failure.message)),
            });
        }
    });
    let content_type = match format {
        Format::Events => "application/x-ndjson",
        Format::Download(content_type) => content_type,
    };
    // nginx would hold the pieces back.
    let headers = [(header::CONTENT_TYPE.as_str(), content_type), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(ReceiverStream::new(receiver))).into_response())
}

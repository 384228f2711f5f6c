//! A partition as server-sent events. An event's id is its record's offset.

use std::{convert::Infallible, future::ready, io::Write as _, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::header::HeaderValue;

use crate::{
    cursor::{Cursor, Page},
    headers::EVENT_STREAM,
    problem::Problem,
    response::response,
};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn serve(mut cursor: Cursor) -> Result<Response, Problem> {
    // Before the response begins, so that an error has its status.
    let first = cursor.next_page(Duration::ZERO, as_events).await?;
    let chunks = stream::once(ready(first)).chain(stream::unfold(Some(cursor), next_chunk));
    let mut response = response(EVENT_STREAM, Body::from_stream(chunks.map(Ok::<_, Infallible>)));
    // Otherwise nginx holds events back until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

async fn next_chunk(cursor: Option<Cursor>) -> Option<(Bytes, Option<Cursor>)> {
    let mut cursor = cursor.filter(|cursor| cursor.remaining > 0 && !cursor.request.stop.is_cancelled())?;
    Some(match cursor.next_page(KEEP_ALIVE_INTERVAL, as_events).await {
        Ok(events) => (events, Some(cursor)),
        // A browser that reconnects and gets 503 gives up for good.
        Err(problem) if problem.is_retriable() => {
            tokio::time::sleep(RETRY_DELAY).await;
            (format!(": retrying after {}\n\n", problem.to_json()).into(), Some(cursor))
        }
        Err(problem) => (format!("event: problem\ndata: {}\n\n", problem.to_json()).into(), None),
    })
}

fn as_events(page: &Page<'_>) -> serde_json::Result<Vec<u8>> {
    if page.records.is_empty() {
        // With the id, a client that began at `latest` misses nothing if it reconnects before its first record.
        return Ok(format!(": keep-alive\nid: {}\n\n", page.next_offset - 1).into());
    }
    let mut events = Vec::new();
    for record in &page.records {
        write!(events, "id: {}\ndata: ", record.0.offset).map_err(serde_json::Error::io)?;
        serde_json::to_writer(&mut events, record)?;
        events.extend_from_slice(b"\n\n");
    }
    Ok(events)
}

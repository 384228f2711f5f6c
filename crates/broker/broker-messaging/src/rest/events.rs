//! A response of server-sent events, and how it reports errors.

use std::{convert::Infallible, future::ready, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::{StatusCode, header::HeaderValue};

use crate::rest::{
    event_id::EventId, feed::Feed, headers::EVENT_STREAM, problem::Problem, response::response,
};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn serve(mut feed: Feed) -> Result<Response, Problem> {
    // Before the response begins, so that an error has its status.
    let first = feed.next_events(Duration::ZERO).await?;
    let chunks = stream::once(ready(first)).chain(stream::unfold(Some(feed), next_chunk));
    Ok(event_response(Body::from_stream(chunks.map(Ok::<_, Infallible>))))
}

/// The response to a request that cannot resume at `id`. After any status but 200, `EventSource` neither reconnects nor says why.
pub(crate) fn refuse_resumption(id: &EventId, problem: Problem) -> Result<Response, Problem> {
    if problem.is_retriable() {
        return Ok(event_response(retry_comment(&problem).into()));
    }
    // Streams of one partition were released with these statuses, and a browser needs 401 to ask for a login.
    if id.log_id.is_none() || problem.status == StatusCode::UNAUTHORIZED {
        return Err(problem);
    }
    Ok(event_response(problem_event(&problem).into()))
}

fn event_response(body: Body) -> Response {
    let mut response = response(EVENT_STREAM, body);
    // Otherwise nginx holds events back until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

async fn next_chunk(feed: Option<Feed>) -> Option<(Bytes, Option<Feed>)> {
    let mut feed = feed.filter(|feed| !feed.has_ended())?;
    Some(match feed.next_events(KEEP_ALIVE_INTERVAL).await {
        Ok(events) => (events, Some(feed)),
        Err(problem) if problem.is_retriable() => (retry_comment(&problem).into(), Some(feed)),
        Err(problem) => (problem_event(&problem).into(), None),
    })
}

fn retry_comment(problem: &Problem) -> String {
    format!(": retrying after {}\n\n", problem.to_json())
}

fn problem_event(problem: &Problem) -> String {
    format!("event: problem\ndata: {}\n\n", problem.to_json())
}

//! A read request: one page of JSON, or an event stream.

use std::time::Duration;

use axum::response::Response;
use hyper::HeaderMap;
use semel_budget::Share;

use crate::{
    cursor::{Cursor, Page},
    events,
    headers::{accepts_events, resumed_offset},
    problem::Problem,
    request::TopicRequest,
    response::json_response,
};

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;
const WAIT_MS_MAX: u64 = 60_000;

pub(crate) async fn serve(
    request: TopicRequest,
    headers: &HeaderMap,
    memory: Share,
) -> Result<Response, Problem> {
    let limit = request.parameters.number("limit", 1..=LIMIT_MAX)?;
    let wait_ms = request.parameters.number("wait_ms", 0..=WAIT_MS_MAX)?;
    let resumed = resumed_offset(headers)?;
    match (accepts_events(headers), wait_ms, resumed) {
        (true, None, _) => {
            events::serve(Cursor::open(request, memory, resumed, limit.unwrap_or(usize::MAX)).await?).await
        }
        (true, Some(_), _) => Err(Problem::invalid("wait_ms does not apply to an event stream")),
        (false, _, Some(_)) => Err(Problem::invalid("Last-Event-ID needs Accept: text/event-stream")),
        (false, _, None) => {
            let mut cursor = Cursor::open(request, memory, None, limit.unwrap_or(LIMIT)).await?;
            Ok(json_response(cursor.next_page(Duration::from_millis(wait_ms.unwrap_or(0)), as_json).await?))
        }
    }
}

fn as_json(page: &Page<'_>) -> serde_json::Result<Vec<u8>> {
    let mut json = serde_json::to_vec(page)?;
    json.push(b'\n');
    Ok(json)
}

//! A read request: one page of JSON, or an event stream.

use std::time::Duration;

use axum::response::Response;
use hyper::{HeaderMap, StatusCode};
use semel_model::{
    Offset, PartitionIndex, TopicId,
    lineage::{Lineage, Outlived},
};
use semel_proto::{error::reason::TOPIC_RESTORED, v1};
use semel_runtime::budget::Share;
use serde::Serialize;

use crate::rest::{
    cursor::{Cursor, Page},
    event_id::EventId,
    events,
    feed::Feed,
    headers::accepts_events,
    problem::Problem,
    read_options::{ReadOptions, Start},
    record_json::{Encoded, Encoding},
    request::ApiRequest,
    response::{json_line, json_response},
};

const LIMIT: usize = 100;
const WAIT_MS_MAX: u64 = 60_000;

#[derive(Serialize)]
struct PageJson<'a> {
    records: Vec<Encoded<'a, v1::Record>>,
    log_id: String,
    next_offset: i64,
    start_offset: i64,
    end_offset: i64,
}

/// `resumed` is from the request's `Last-Event-ID`.
pub(crate) async fn serve(
    request: ApiRequest,
    headers: &HeaderMap,
    resumed: Option<EventId>,
    memory: Share,
) -> Result<Response, Problem> {
    let options = ReadOptions::of(&request.parameters)?;
    let wait_ms = request.parameters.number("wait_ms", 0..=WAIT_MS_MAX)?;
    match (accepts_events(headers), wait_ms, resumed) {
        (true, ..) if request.parameters.get("log_id").is_some() => {
            Err(Problem::invalid("log_id does not apply to an event stream: resume it with last_event_id"))
        }
        (true, None, resumed) => events::serve(Feed::open(request, options, resumed, memory).await?).await,
        (true, Some(_), _) => Err(Problem::invalid("wait_ms does not apply to an event stream")),
        (false, _, Some(_)) => Err(Problem::invalid("Last-Event-ID needs Accept: text/event-stream")),
        (false, _, None) => {
            serve_page(request, options, Duration::from_millis(wait_ms.unwrap_or(0)), memory).await
        }
    }
}

async fn serve_page(
    mut request: ApiRequest,
    options: ReadOptions,
    wait: Duration,
    memory: Share,
) -> Result<Response, Problem> {
    let (partition, limit) = (request.required_partition().await?, options.limit.unwrap_or(LIMIT));
    let reader = request.call.reader(&request.name, partition, options.isolation, memory).await?;
    let lineage = reader.lineage();
    if let Some(log_id) = request.parameters.text("log_id")? {
        check_position(&lineage, log_id, PartitionIndex(partition), options.start)?;
    }
    let mut cursor = Cursor::open(reader, options.start).await?;
    let fetched = cursor.poll(&request, limit, wait).await;
    request.login.review().await?;
    let page = cursor.page(fetched?, limit);
    let json = request
        .compute(page.estimated_bytes(), move || as_json(&page, lineage.log_id, options.encoding))
        .await??;
    Ok(json_response(request.charged_page(json)))
}

fn check_position(
    lineage: &Lineage,
    log_id: &str,
    partition: PartitionIndex,
    start: Start,
) -> Result<(), Problem> {
    let (Some(log_id), Start::Offset(offset)) = (TopicId::parse(log_id), start) else {
        return Err(Problem::invalid("log_id and offset must be the log_id and next_offset of a page"));
    };
    lineage.check(log_id, partition, Offset(offset)).map_err(|outlived| match outlived {
        Outlived::Replaced => {
            let detail = "log_id is from another topic, an earlier topic of this name, or another restore of it";
            Problem::new(StatusCode::GONE, "INCONSISTENT_TOPIC_ID", detail)
        }
        Outlived::Restored { continue_at } => {
            let detail = format!(
                "the topic was restored from a backup, and may have lost records before this offset: to continue with its new records, \
                 use offset={continue_at}&log_id={}",
                lineage.log_id
            );
            Problem::new(StatusCode::GONE, TOPIC_RESTORED, detail)
        }
    })
}

fn as_json(page: &Page, log_id: TopicId, encoding: Encoding) -> serde_json::Result<Vec<u8>> {
    let &Page { next_offset, start_offset, end_offset, .. } = page;
    let records = page.records.iter().map(|record| Encoded(record, encoding)).collect();
    json_line(&PageJson { records, log_id: log_id.to_string(), next_offset, start_offset, end_offset })
}

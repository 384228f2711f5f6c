//! Dead letters, and their replay.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{Json, extract::State, http::StatusCode};
use semel_client::{Cluster, Offset, PartitionIndex, Timestamp};
use semel_model::causes;
use semel_schema::frame::{KEY_HEADER, VALUE_HEADER};
use semel_troubleshoot::dlq::{
    Filter, Found, Letters, Place, Progress, Replay, ReplayError, Span, Summary, Tally,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, Job, Params},
    page::{Paging, ROWS_MAX},
    records::{position::Cursor, record::PREVIEW_BYTES},
    schemas::decode::Schemas,
    state::{CALL_TIMEOUT, Shared},
};

/// The offsets that a list or a replay reads, and for how long a list does.
const OFFSETS_MAX: i64 = 100_000;
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The letters in one transaction of a replay.
const AT_ONCE: usize = 500;

#[derive(Debug, Deserialize)]
pub(crate) struct Listing {
    topic: String,
    from: Option<String>,
    group: Option<String>,
    cause: Option<String>,
    #[serde(default)]
    exact: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    topic: String,
    preview: bool,
    letters: Option<Vec<String>>,
    to: Option<String>,
    #[serde(default)]
    uncertain: bool,
    #[serde(default)]
    force: bool,
    from: Option<String>,
    group: Option<String>,
    cause: Option<String>,
    #[serde(default)]
    exact: bool,
    /// From the preview: letters that have come since then were not agreed to.
    ends: Option<String>,
}

pub(crate) async fn topics(Caller(session): Caller) -> Reply {
    let cluster = &session.cluster;
    let topics = cluster.admin().list_topics().await?;
    // Only a hint, and so no reason to fail or to wait.
    let inspector = cluster.inspector();
    let both = Box::pin(async {
        tokio::join!(inspector.group(semel_troubleshoot::dlq::GROUP), cluster.list_groups())
    });
    let (legacy, groups) = tokio::time::timeout(Duration::from_secs(1), both).await.ok().unzip();
    let positions = legacy.into_iter().flatten().flatten().flat_map(|group| group.positions);
    let groups = groups.into_iter().flatten().flatten();
    let own = groups.filter_map(|group| {
        group.group_id.strip_suffix(semel_troubleshoot::dlq::GROUP_SUFFIX).map(str::to_owned)
    });
    let replayed: BTreeSet<_> = positions.map(|position| position.topic).chain(own).collect();
    let is_one = |name: &String| {
        let lower = name.to_ascii_lowercase();
        replayed.contains(name) || ["dlq", "dlt", "dead"].iter().any(|word| lower.contains(word))
    };
    let topics = topics.into_iter().filter(|topic| !topic.internal);
    let names: Vec<_> = topics.map(|topic| topic.name).filter(is_one).take(ROWS_MAX).collect();
    Ok(Json(json!({"topics": names})))
}

pub(crate) async fn list(
    Job(session, _permit): Job,
    schemas: Schemas,
    Params(paging): Params<Paging>,
    Params(listing): Params<Listing>,
) -> Reply {
    let (cluster, topic) = (&session.cluster, &listing.topic);
    let filter = filter([listing.from, listing.group, listing.cause], listing.exact, Vec::new());
    let (spans, mut complete) = spans(cluster, topic).await?;
    let progress = Progress::load(cluster, topic, &spans).await?;
    let (mut summary, mut rows, mut total) = (Summary::default(), Vec::new(), 0);
    let deadline = Instant::now() + LIST_TIMEOUT;
    'spans: for span in spans {
        let mut letters = Letters::read(cluster, topic, span);
        while let Some(found) = letters.next().await? {
            if Instant::now() >= deadline {
                complete = false;
                break 'spans;
            }
            if filter.has(found.place, &found.letter) {
                let is_replayed =
                    progress.get(&span.partition).is_some_and(|progress| progress.has(found.place.offset));
                summary.add(&found, is_replayed);
                if paging.range().contains(&total) {
                    rows.push(row(&schemas, &found, is_replayed).await);
                }
                total += 1;
            }
        }
    }
    let summary = summary.iter().take(ROWS_MAX).map(|(kind @ (topic, group, cause), count)| {
        let is_whole = [topic, cause].into_iter().chain(group).all(|text| text.len() <= PREVIEW_BYTES);
        json!({
            "selectable": is_whole && *kind != Summary::others(),
            "topic": short(topic), "group": group.as_deref().map(short), "cause": short(cause),
            "letters": count.letters, "replayed": count.put_back,
            "last": count.last.map(Timestamp::get),
        })
    });
    Ok(Json(
        json!({"summary": summary.collect::<Value>(), "letters": paging.json(rows, total), "complete": complete}),
    ))
}

pub(crate) async fn replay(
    State(shared): State<Arc<Shared>>,
    Job(session, permit): Job,
    Body(request): Body<Request>,
) -> Reply {
    if !request.preview {
        shared.allow_change()?;
    }
    // To the filter no letter means any.
    if request.letters.as_ref().is_some_and(Vec::is_empty) {
        return Err(Failure::bad_request("no dead-letter record is selected"));
    }
    let place =
        |text: &String| text.parse::<Place>().map_err(|why| Failure::bad_request(format!("{text:?}: {why}")));
    let letters = request.letters.iter().flatten().map(place).collect::<Result<_, _>>()?;
    let replay = Replay {
        topic: request.topic,
        filter: filter([request.from, request.group, request.cause], request.exact, letters),
        to: request.to.filter(|to| !to.is_empty()),
        uncertain: request.uncertain,
        at_once: AT_ONCE,
        dry_run: request.preview,
        timeout: CALL_TIMEOUT,
    };
    let (mut spans, complete) = spans(&session.cluster, &replay.topic).await?;
    if !request.preview {
        let ends = request
            .ends
            .ok_or_else(|| Failure::bad_request("a replay requires the `ends` returned by its preview"))?;
        let ends = ends.parse::<Cursor>()?.offsets;
        for span in &mut spans {
            span.until = span.until.min(Offset(ends.get(&span.partition.get()).copied().unwrap_or(0)));
        }
    }
    let ends = Cursor {
        is_backward: false,
        offsets: spans.iter().map(|span| (span.partition.get(), span.until.get())).collect(),
    };
    let run = Box::pin(async move {
        let (_permit, mut tally) = (permit, Tally::default());
        let is_cancelled = || session.ended.is_cancelled();
        match replay.run(&session.cluster, &spans, request.force, &is_cancelled, &mut tally).await {
            Ok(report) => Ok((tally, report)),
            Err(error) => Err(failure(error, tally.count())),
        }
    });
    // A task of its own: a browser that leaves must not leave a transaction open, which would hold up the target's consumers.
    let (tally, report) = if request.preview { run.await? } else { tokio::spawn(run).await?? };
    let next = "if you trust them, select them and enter a \"Target topic\"";
    let unverified = report.unverified.map(|letters| format!("{letters}; {next}"));
    Ok(Json(json!({
        "replayed": tally.count(), "topics": tally.topics, "uncertain": tally.uncertain, "groups": tally.groups,
        "ends": ends.to_string(), "complete": complete, "unverified": unverified,
        "withheld": report.withheld, "risks": report.risks, "notes": report.notes,
    })))
}

/// The first [`OFFSETS_MAX`] offsets of a topic, and whether these are all.
async fn spans(cluster: &Cluster, topic: &str) -> Result<(Vec<Span>, bool)> {
    let (mut spans, mut left, mut complete) = (Span::all(cluster, topic).await?, OFFSETS_MAX, true);
    for span in &mut spans {
        let length = (span.until.get() - span.from.get()).max(0);
        complete &= length <= left;
        span.until = Offset(span.from.get() + length.min(left));
        left -= length.min(left);
    }
    Ok((spans, complete))
}

fn filter(texts: [Option<String>; 3], is_exact: bool, letters: Vec<Place>) -> Filter {
    if is_exact {
        let [from, group, cause] = texts;
        let kind = Some((from.unwrap_or_default(), group, cause.unwrap_or_default()));
        return Filter { kind, letters, ..Filter::default() };
    }
    let [from, group, cause] = texts.map(|text| text.filter(|text| !text.is_empty()));
    Filter { from, group, cause, kind: None, letters }
}

fn failure(error: ReplayError, replayed: i64) -> Failure {
    let message = causes::one_line_without_repeats(&error);
    let refusal =
        causes::chain(&error).find_map(|cause| cause.downcast_ref::<semel_client::Error>()).cloned();
    let mut failure = match (error, refusal) {
        (ReplayError::Client(error), _) | (_, Some(error)) => error.into(),
        (_, None) => Failure::new(StatusCode::CONFLICT, "REPLAY_FAILED", message),
    };
    if replayed > 0 {
        failure.message +=
            &format!("; records replayed so far: {replayed}; replay again to continue with the rest");
    }
    failure
}

async fn row(schemas: &Schemas, Found { place, died, letter, .. }: &Found, is_replayed: bool) -> Value {
    let record = &letter.record;
    let header = |name: &str| record.headers.iter().rfind(|header| header.key == name)?.value.as_deref();
    let key = schemas.data(record.key.as_deref(), header(KEY_HEADER), PREVIEW_BYTES).await;
    let value = schemas.data(record.value.as_deref(), header(VALUE_HEADER), PREVIEW_BYTES).await;
    json!({
        "id": place.to_string(), "died": died.map(Timestamp::get), "replayed": is_replayed, "topic": short(&letter.topic),
        "partition": letter.partition.map(PartitionIndex::get), "offset": letter.offset.map(Offset::get),
        "group": letter.group.as_deref().map(short), "attempts": letter.attempts, "uncertain": letter.is_uncertain,
        "cause": short(&letter.cause), "error": short(&letter.error),
        "key": key, "value": value,
    })
}

/// These texts come from headers, which anybody may have written.
fn short(text: &str) -> &str {
    &text[..text.floor_char_boundary(PREVIEW_BYTES)]
}

//! Groups of every kind, with their lag in readable records.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};
use semel_client::{Cluster, v1};
use semel_troubleshoot::explain::Lag;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{first_topics, lag_history::Point, topics::Named};
use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, Params, confirmed, done},
    page::{Paging, ROWS_MAX, given, merged},
    state::Shared,
};

#[derive(Debug, Deserialize)]
pub(crate) struct Id {
    pub(super) id: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfirmedId {
    id: String,
    confirm: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listing {
    r#type: String,
    state: String,
    sort: Sort,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Name,
    Type,
    State,
    Members,
    Lag,
}

/// A partition in which a group has an offset, or a member.
#[derive(Default)]
struct Partition<'a> {
    lag: Option<&'a Lag>,
    member: Option<&'a str>,
}

pub(crate) async fn list(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(listing): Params<Listing>,
) -> Reply {
    page(&session.cluster, v1::InspectGroupsRequest::default(), &paging, &listing).await
}

pub(crate) async fn of_topic(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(listing): Params<Listing>,
    Params(Named { name }): Params<Named>,
) -> Reply {
    page(
        &session.cluster,
        v1::InspectGroupsRequest { topic: Some(name), ..Default::default() },
        &paging,
        &listing,
    )
    .await
}

pub(crate) async fn describe(
    State(shared): State<Arc<Shared>>,
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(Id { id }): Params<Id>,
) -> Reply {
    let cluster = &session.cluster;
    let group = inspect(cluster, &id).await?;
    let handle = cluster.group(&id);
    let (described, mut lags) = tokio::try_join!(
        Box::pin(handle.describe()),
        Box::pin(semel_troubleshoot::explain::lag(cluster, std::slice::from_ref(&group)))
    )?;
    let lags = lags.pop().unwrap_or_default();
    let point = total(&lags).map(|lag| Point { time: cluster.now().get(), lag });
    let history = session.lag.lock().add(&id, shared.monotonic(), point);
    let rebalances = group.rebalances.iter().map(|one| {
        json!({"ageMs": one.age_ms, "reason": one.reason, "member": one.member.as_ref().map(|member| &member.member_id)})
    });
    let details = json!({
        "epoch": described.epoch,
        "assignor": given(&described.assignor),
        "lastRebalance": given(&described.last_rebalance),
        "rebalances": rebalances.collect::<Value>(),
        "memberList": described.members.iter().take(ROWS_MAX).map(member_row).collect::<Value>(),
        "lagHistory": history,
    });
    let partitions = json!({"partitionPage": partition_page(cluster, &described, &lags, &paging).await?});
    Ok(Json(merged(merged(row(&group, &lags), details), partitions)))
}

pub(crate) async fn delete(Caller(session): Caller, Body(given): Body<ConfirmedId>) -> Reply {
    confirmed(&given.id, &given.confirm)?;
    session.cluster.group(&given.id).delete().await?;
    done()
}

pub(super) async fn inspect(cluster: &Cluster, id: &str) -> Result<v1::GroupInspection> {
    cluster.inspector().group(id).await?.ok_or_else(|| Failure::not_found(format!("there is no group {id}")))
}

async fn page(
    cluster: &Cluster,
    request: v1::InspectGroupsRequest,
    paging: &Paging,
    listing: &Listing,
) -> Reply {
    let v1::InspectGroupsResponse { mut groups, truncated, .. } = cluster.inspector().groups(request).await?;
    let (matches, truncated) = (paging.matcher(), json!({"truncated": truncated}));
    let fits = |wanted: &str, found: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(found);
    groups.retain(|group| {
        fits(&listing.r#type, &group.r#type) && fits(&listing.state, &group.state) && matches(&group.group_id)
    });
    match listing.sort {
        Sort::Name => {}
        Sort::Type => groups.sort_by(|a, b| a.r#type.cmp(&b.r#type)),
        Sort::State => groups.sort_by(|a, b| a.state.cmp(&b.state)),
        Sort::Members => groups.sort_by_key(|group| group.members),
        Sort::Lag => {
            let lags = Box::pin(semel_troubleshoot::explain::lag(cluster, &groups)).await?;
            let mut all: Vec<_> = groups.iter().zip(lags).collect();
            all.sort_by_cached_key(|(_, lags)| total(lags));
            let (rows, total) = paging.select(all);
            return Ok(Json(merged(
                paging.json(rows.iter().map(|(group, lags)| row(group, lags)), total),
                truncated,
            )));
        }
    }
    let (groups, total) = paging.select(groups);
    let lags = Box::pin(semel_troubleshoot::explain::lag(cluster, &groups)).await?;
    Ok(Json(merged(
        paging.json(groups.iter().zip(&lags).map(|(group, lags)| row(group, lags)), total),
        truncated,
    )))
}

/// Of the partitions that can be counted; `None` if none can.
fn total(lags: &[Lag]) -> Option<i64> {
    lags.iter().filter_map(|lag| lag.readable).reduce(i64::saturating_add)
}

fn row(group: &v1::GroupInspection, lags: &[Lag]) -> Value {
    json!({
        "id": group.group_id,
        "type": group.r#type,
        "state": group.state,
        "members": (!group.restricted).then_some(group.members),
        "lag": total(lags),
        "blocked": lags.iter().filter_map(|lag| lag.blocked).sum::<i64>(),
        "lagExact": lags.iter().all(|lag| lag.exact && lag.readable.is_some()),
        "topics": first_topics(group.positions.iter().map(|position| &position.topic)),
    })
}

fn member_row(member: &v1::describe_group_response::Member) -> Value {
    let assigned =
        member.assigned.iter().map(|one| json!({"topic": one.topic, "partitions": one.partitions}));
    json!({
        "id": member.member_id, "instanceId": given(&member.instance_id), "clientId": member.client_id, "host": member.client_host,
        "epoch": member.member_epoch, "subscribed": member.subscribed, "assigned": assigned.collect::<Value>(),
    })
}

async fn partition_page(
    cluster: &Cluster,
    group: &v1::DescribeGroupResponse,
    lags: &[Lag],
    paging: &Paging,
) -> Result<Value> {
    let mut all = BTreeMap::<(&str, i32), Partition<'_>>::new();
    for lag in lags {
        all.entry((&lag.topic, lag.partition)).or_default().lag = Some(lag);
    }
    for member in &group.members {
        for assigned in &member.assigned {
            for partition in &assigned.partitions {
                all.entry((&assigned.topic, *partition)).or_default().member = Some(&member.member_id);
            }
        }
    }
    let (page, total) = paging.select(all.into_iter().collect());
    let mut uncommitted = Vec::new();
    for ((topic, partition), _) in page.iter().filter(|(_, one)| one.lag.is_none()) {
        uncommitted.push(v1::PartitionQuery {
            topic: (*topic).to_owned(),
            partition: *partition,
            count_from: Vec::new(),
        });
    }
    let mut logs = cluster.inspector().partitions(&uncommitted).await?.into_iter();
    let rows = page.iter().map(|((topic, partition), Partition { lag, member })| {
        let [start, stable, end] = match lag {
            Some(lag) => [lag.log_start_offset, lag.last_stable_offset, lag.high_watermark],
            None => logs.next().filter(|log| log.error.is_none()).map_or([None; 3], |log| {
                [log.log_start_offset, log.last_stable_offset, log.high_watermark].map(Some)
            }),
        };
        json!({
            "topic": topic, "partition": partition, "offset": lag.map(|lag| lag.committed), "member": member,
            "logStartOffset": start, "lastStableOffset": stable, "highWatermark": end,
            "lag": lag.and_then(|lag| lag.readable), "lagExact": lag.is_none_or(|lag| lag.exact),
        })
    });
    Ok(paging.json(rows, total))
}

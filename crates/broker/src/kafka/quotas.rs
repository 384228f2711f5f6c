//! Quotas of Kafka clients: DescribeClientQuotas, AlterClientQuotas, and what each client has used.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use semel_kafka_gateway::{Client, Traffic};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{alter_client_quotas as alter, describe_client_quotas as describe},
};
use semel_metadata::{
    ClusterImage,
    config::quota::{self, CONSUMER_BYTE_RATE, Entity, PRODUCER_BYTE_RATE, Who},
};
use semel_partition::throttle::Quota;
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use super::configs::{self, parts};
use crate::{failure::Failure, node::Node};

const USER: &str = "user";
const CLIENT: &str = "client-id";
/// Clients give a request up after 30 s. What is still owed then makes the next rest as long.
const REST_MAX: Duration = Duration::from_secs(20);
/// Clients whose use is known. Beyond that, those who owe nothing are forgotten, and then those who have owed for longest.
const KNOWN_MAX: usize = 100_000;

/// What clients have used of their quotas at this broker.
#[derive(Default)]
pub(crate) struct Usage(Mutex<BTreeMap<(Traffic, Entity), (Quota, Duration)>>);

impl Usage {
    /// Counts bytes; how long the client must rest for them.
    pub(super) fn charge(&self, node: &Node, client: &Client, traffic: Traffic, bytes: u64) -> Duration {
        let name = match traffic {
            Traffic::Produced => PRODUCER_BYTE_RATE,
            Traffic::Fetched => CONSUMER_BYTE_RATE,
        };
        let Some((entity, rate)) = quota::resolve(&node.metadata.image(), name, &client.user, &client.id)
        else {
            return Duration::ZERO;
        };
        let (now, mut known) = (node.clock.monotonic(), self.0.lock());
        if known.len() >= KNOWN_MAX {
            let mut times: Vec<_> = known.values().map(|(_, owes_until)| *owes_until).collect();
            let middle = *times.select_nth_unstable(KNOWN_MAX / 2).1;
            known.retain(|_, (_, owes_until)| *owes_until > middle);
        }
        let (used, owes_until) = known.entry((traffic, entity)).or_default();
        used.room(rate, now);
        used.take(bytes);
        let rest = if used.room(rate, now) > 0 { 0 } else { used.wait(rate).0.unsigned_abs() };
        *owes_until = now.saturating_add(Duration::from_millis(rest));
        Duration::from_millis(rest).min(REST_MAX)
    }
}

/// How large an answer may be for a client that has `asked` for so many bytes: one that is far over its quota could not be made up
/// for by a rest.
pub(super) fn fetch_bytes(node: &Node, client: &Client, asked: i32) -> i32 {
    let quota = quota::resolve(&node.metadata.image(), CONSUMER_BYTE_RATE, &client.user, &client.id);
    quota.and_then(|(_, rate)| i32::try_from(rate).ok()).map_or(asked, |rate| rate.min(asked))
}

fn invalid(why: String) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}

fn parts_of(entity: &Entity) -> impl Iterator<Item = (&'static str, &Who)> {
    [(USER, &entity.user), (CLIENT, &entity.client)].into_iter().filter(|(_, who)| **who != Who::All)
}

pub(super) fn describe(
    image: &ClusterImage,
    request: &describe::DescribeClientQuotasRequest,
) -> describe::DescribeClientQuotasResponse {
    // There are no quotas by address, so to ask for them finds none.
    let is_known = |one: &describe::ComponentData| {
        [USER, CLIENT, "ip"].contains(&&*one.entity_type)
            && matches!((one.match_type, &one.r#match), (0, Some(_)) | (1 | 2, None))
    };
    if let Some(wrong) = request.components.iter().find(|one| !is_known(one)) {
        let (error_code, error_message) = parts(Some(invalid(format!("cannot look for {wrong:?}"))));
        return describe::DescribeClientQuotasResponse {
            error_code,
            error_message,
            entries: None,
            throttle_time_ms: 0,
        };
    }
    let fits = |entity: &Entity| {
        let has = |asked: &describe::ComponentData| {
            parts_of(entity).filter(|(kind, _)| asked.entity_type == *kind).any(|(_, who)| {
                match asked.match_type {
                    0 => matches!(who, Who::Named(name) if asked.r#match.as_deref() == Some(name)),
                    1 => *who == Who::Default,
                    _ => true,
                }
            })
        };
        request.components.iter().all(has)
            && (!request.strict || parts_of(entity).count() == request.components.len())
    };
    let entries = image.quotas().filter(|(entity, _)| fits(entity)).map(|(entity, rates)| {
        let entity = parts_of(entity).map(|(kind, who)| describe::EntityData {
            entity_type: kind.into(),
            entity_name: if let Who::Named(name) = who { Some(KString::from(&**name)) } else { None },
        });
        let values = rates.iter().filter_map(|(key, rate)| {
            Some(describe::ValueData { key: KString::from(&**key), value: rate.parse().ok()? })
        });
        describe::EntryData { entity: entity.collect(), values: values.collect() }
    });
    describe::DescribeClientQuotasResponse {
        entries: Some(entries.collect()),
        error_message: None,
        ..Default::default()
    }
}

pub(super) async fn alter(
    node: &Node,
    request: alter::AlterClientQuotasRequest,
) -> alter::AlterClientQuotasResponse {
    let wanted = request.entries.into_iter().map(|entry| {
        let resource = resource(&entry);
        (entry.entity, KString::default(), resource)
    });
    let altered = configs::alter(node, wanted.collect(), request.validate_only).await;
    let entries = altered.into_iter().map(|altered| {
        let (error_code, error_message) = parts(altered.failure);
        alter::EntryResult { error_code, error_message, entity: altered.kind }
    });
    alter::AlterClientQuotasResponse { entries: entries.collect(), throttle_time_ms: 0 }
}

fn resource(entry: &alter::EntryData) -> Result<Resource, Failure> {
    let mut entity = Entity { user: Who::All, client: Who::All };
    for part in &entry.entity {
        let who = match &*part.entity_type {
            USER if entity.user == Who::All => &mut entity.user,
            CLIENT if entity.client == Who::All => &mut entity.client,
            other => {
                return Err(invalid(format!(
                    "quotas are for a {USER}, a {CLIENT}, or one of each; not for {other:?}"
                )));
            }
        };
        *who = part.entity_name.as_deref().map_or(Who::Default, |name| Who::Named(name.into()));
    }
    let changes = entry.ops.iter().map(|op| {
        let (name, value) = (op.key.to_string(), op.value.to_string());
        if !op.remove {
            quota::validate(&name, &value).map_err(|why| invalid(why.to_string()))?;
        }
        Ok(Change {
            name,
            value,
            operation: if op.remove { Operation::Delete } else { Operation::Set }.into(),
        })
    });
    let changes = changes.collect::<Result<_, Failure>>()?;
    Ok(Resource { r#type: ResourceType::Quota.into(), name: entity.to_string(), changes, replace: false })
}

//! DescribeClientQuotas, AlterClientQuotas.

use semel_broker_ops::{Admin, Cluster, Failure};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{alter_client_quotas as alter, describe_client_quotas as describe},
};
use semel_metadata::config::quota::{self, Address, Entity, Who};
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use crate::{
    call::Call,
    configs,
    errors::{error_fields, invalid},
};

const USER: &str = "user";
const CLIENT: &str = "client-id";
const IP: &str = "ip";

/// Kafka's entity types with their names; `None` is the default.
type Parts = Vec<(&'static str, Option<String>)>;

fn parts_of(entity: &Entity) -> Parts {
    let parts =
        [(USER, &entity.user), (CLIENT, &entity.client)].into_iter().filter_map(|(kind, who)| match who {
            Who::All => None,
            Who::Default => Some((kind, None)),
            Who::Named(name) => Some((kind, Some(name.to_string()))),
        });
    parts.collect()
}

pub(crate) fn describe(
    cluster: &Cluster,
    call: &Call,
    request: &describe::DescribeClientQuotasRequest,
) -> describe::DescribeClientQuotasResponse {
    let image = &*cluster.image(&call.context);

    let refusal = |one: &describe::ComponentData| {
        let code = match (&*one.entity_type, one.match_type, &one.r#match) {
            (USER | CLIENT | IP, 0, Some(_)) | (USER | CLIENT | IP, 1 | 2, None) => return None,
            (USER | CLIENT | IP | "", ..) => ErrorCode::InvalidRequest,
            _ => ErrorCode::UnsupportedVersion,
        };
        Some(Failure::new(code, format!("unsupported quota filter {one:?}")))
    };
    if let Some(failure) = request.components.iter().find_map(refusal) {
        let (error_code, error_message) = error_fields(Some(failure));
        return describe::DescribeClientQuotasResponse {
            error_code,
            error_message,
            entries: None,
            throttle_time_ms: 0,
        };
    }
    let fits = |parts: &Parts| {
        let has = |asked: &describe::ComponentData| {
            let mut of_kind = parts.iter().filter(|(kind, _)| asked.entity_type == *kind);
            of_kind.any(|(_, name)| asked.match_type == 2 || name.as_deref() == asked.r#match.as_deref())
        };
        request.components.iter().all(has) && (!request.strict || parts.len() == request.components.len())
    };
    let addresses =
        image.address_quotas().map(|(Address(ip), rates)| (vec![(IP, ip.map(|ip| ip.to_string()))], rates));
    let all = image.quotas().map(|(entity, rates)| (parts_of(entity), rates)).chain(addresses);
    let entries = all.filter(|(parts, _)| fits(parts)).map(|(parts, rates)| {
        let entity = parts.into_iter().map(|(kind, name)| describe::EntityData {
            entity_type: kind.into(),
            entity_name: name.map(KString::from),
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

pub(crate) async fn alter(
    admin: &Admin,
    call: &Call,
    request: alter::AlterClientQuotasRequest,
) -> alter::AlterClientQuotasResponse {
    let wanted = request.entries.into_iter().map(|entry| {
        let resource = resource(&entry);
        (entry.entity, KString::default(), resource)
    });
    let altered = configs::alter(admin, call, wanted.collect(), request.validate_only).await;
    let entries = altered.into_iter().map(|altered| {
        let (error_code, error_message) = error_fields(altered.failure);
        alter::EntryResult { error_code, error_message, entity: altered.kind }
    });
    alter::AlterClientQuotasResponse { entries: entries.collect(), throttle_time_ms: 0 }
}

/// The entity as the metadata names it, and whether it is an address.
fn entity(parts: &[alter::EntityData]) -> Result<(String, bool), Failure> {
    if let [part] = parts
        && part.entity_type == IP
    {
        let text = format!("ips/{}", part.entity_name.as_deref().unwrap_or("<default>"));
        let address =
            Address::parse(&text).ok_or_else(|| invalid(format!("{:?} is not an IP address", &text[4..])))?;
        return Ok((address.to_string(), true));
    }
    let mut entity = Entity { user: Who::All, client: Who::All };
    for part in parts {
        let who = match &*part.entity_type {
            USER if entity.user == Who::All => &mut entity.user,
            CLIENT if entity.client == Who::All => &mut entity.client,
            other => {
                return Err(invalid(format!(
                    "quotas are for a {USER}, a {CLIENT}, one of each, or an {IP}; not for {other:?}"
                )));
            }
        };
        *who = part.entity_name.as_deref().map_or(Who::Default, |name| Who::Named(name.into()));
    }
    Ok((entity.to_string(), false))
}

fn resource(entry: &alter::EntryData) -> Result<Resource, Failure> {
    let (entity, is_address) = entity(&entry.entity)?;
    let validate = if is_address { Address::validate } else { quota::validate };
    let changes = entry.ops.iter().map(|op| {
        let (name, value) = (op.key.to_string(), op.value.to_string());
        if !op.remove {
            if [quota::PRODUCER_BYTE_RATE, quota::CONSUMER_BYTE_RATE].contains(&&*name)
                && op.value > i64::MAX as f64
            {
                return Err(invalid(format!("{name} must be at most {}", i64::MAX)));
            }
            validate(&name, &value).map_err(invalid)?;
        }
        Ok(Change {
            name,
            value,
            operation: if op.remove { Operation::Delete } else { Operation::Set }.into(),
        })
    });
    let changes = changes.collect::<Result<_, Failure>>()?;
    Ok(Resource { r#type: ResourceType::Quota.into(), name: entity, changes, ..Default::default() })
}

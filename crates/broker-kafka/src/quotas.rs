//! DescribeClientQuotas, AlterClientQuotas.

use semel_broker_ops::{Admin, Cluster, Failure};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{alter_client_quotas as alter, describe_client_quotas as describe},
};
use semel_metadata::config::quota::{self, Entity, Who};
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use crate::{call::Call, configs, errors::error_fields};

const USER: &str = "user";
const CLIENT: &str = "client-id";

fn invalid(why: String) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}

fn parts_of(entity: &Entity) -> impl Iterator<Item = (&'static str, &Who)> {
    [(USER, &entity.user), (CLIENT, &entity.client)].into_iter().filter(|(_, who)| **who != Who::All)
}

pub(crate) fn describe(
    cluster: &Cluster,
    call: &Call,
    request: &describe::DescribeClientQuotasRequest,
) -> describe::DescribeClientQuotasResponse {
    let image = &*cluster.image(&call.context);
    // There are no quotas by address, so to ask for them finds none.
    let is_known = |one: &describe::ComponentData| {
        [USER, CLIENT, "ip"].contains(&&*one.entity_type)
            && matches!((one.match_type, &one.r#match), (0, Some(_)) | (1 | 2, None))
    };
    if let Some(wrong) = request.components.iter().find(|one| !is_known(one)) {
        let (error_code, error_message) = error_fields(Some(invalid(format!("cannot look for {wrong:?}"))));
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

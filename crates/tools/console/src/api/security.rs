//! Users, ACLs and quotas.

use std::collections::BTreeMap;

use axum::Json;
use semel_client::{
    ConfigChange, Resource,
    v1::{self, AclOperation, AclPatternType, AclPermission, AclResourceType},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::topic_changes::{Delete, changes};
use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, Params, confirmed, done},
    page::Paging,
};

/// What the names of the enums' values begin with in `proto/`; the API has the rest, in lower case.
const PERMISSION: &str = "ACL_PERMISSION_";
const OPERATION: &str = "ACL_OPERATION_";
const RESOURCE_TYPE: &str = "ACL_RESOURCE_TYPE_";
const PATTERN_TYPE: &str = "ACL_PATTERN_TYPE_";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct User {
    name: String,
    password: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Acl {
    principal: String,
    host: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Quota {
    entity: String,
    rates: BTreeMap<String, Option<f64>>,
}

pub(crate) async fn users(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let users = session.cluster.admin().describe_users().await?;
    Ok(Json(paging.of(
        users,
        |user| &user.name,
        |user| json!({"name": user.name, "mechanisms": user.mechanisms}),
    )))
}

pub(crate) async fn set_user(Caller(session): Caller, Body(User { name, password }): Body<User>) -> Reply {
    let hashed = tokio::task::spawn_blocking(move || ConfigChange::password(password.as_bytes())).await?;
    let changes = hashed.map_err(|why| Failure::bad_request(why.to_string()))?;
    session.cluster.admin().alter_configs(&Resource::User(name), &changes, false).await?;
    done()
}

pub(crate) async fn delete_user(
    Caller(session): Caller,
    Body(Delete { name, confirm }): Body<Delete>,
) -> Reply {
    confirmed(&name, &confirm)?;
    let admin = session.cluster.admin();
    let user = admin.describe_users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Failure::not_found(format!("there is no user {name}")))?;
    let changes: Vec<_> = user.mechanisms.into_iter().map(ConfigChange::Delete).collect();
    admin.alter_configs(&Resource::User(name), &changes, false).await?;
    done()
}

pub(crate) async fn acls(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let (mut acls, matches) =
        (session.cluster.admin().describe_acls(v1::AclFilter::default()).await?, paging.matcher());
    acls.retain(|acl| matches(&acl.principal) || matches(&acl.name));
    acls.sort_by(|a, b| a.principal.cmp(&b.principal));
    let (acls, total) = paging.select(acls);
    Ok(Json(paging.json(acls.iter().map(acl_row), total)))
}

pub(crate) async fn create_acl(Caller(session): Caller, Body(acl): Body<Acl>) -> Reply {
    session
        .cluster
        .admin()
        .alter_acls(v1::AlterAclsRequest { create: vec![acl.parse()?], ..Default::default() })
        .await?;
    done()
}

pub(crate) async fn delete_acl(Caller(session): Caller, Body(acl): Body<Acl>) -> Reply {
    let v1::Acl { resource_type, name, pattern_type, principal, host, operation, permission } =
        acl.parse()?;
    let (name, principal, host) = (Some(name), Some(principal), Some(host));
    let filter = v1::AclFilter { resource_type, name, pattern_type, principal, host, operation, permission };
    let altered = session
        .cluster
        .admin()
        .alter_acls(v1::AlterAclsRequest { delete: vec![filter], ..Default::default() })
        .await?;
    if altered.deleted.is_empty() { Err(Failure::not_found("there is no such ACL")) } else { done() }
}

pub(crate) async fn quotas(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let quotas = session.cluster.admin().describe_quotas().await?;
    Ok(Json(paging.of(
        quotas,
        |quota| &quota.entity,
        |quota| json!({"entity": quota.entity, "rates": quota.exact_rates}),
    )))
}

pub(crate) async fn set_quota(Caller(session): Caller, Body(quota): Body<Quota>) -> Reply {
    let rates = quota.rates.into_iter().map(|(name, rate)| (name, rate.map(|rate| rate.to_string())));
    session.cluster.admin().alter_quota(&quota.entity, &changes(rates)).await?;
    done()
}

fn acl_row(acl: &v1::Acl) -> Value {
    let word = |name: &str, prefix| name.trim_start_matches(prefix).to_ascii_lowercase();
    json!({
        "principal": acl.principal,
        "host": acl.host,
        "permission": word(acl.permission().as_str_name(), PERMISSION),
        "operation": word(acl.operation().as_str_name(), OPERATION),
        "resourceType": word(acl.resource_type().as_str_name(), RESOURCE_TYPE),
        "patternType": word(acl.pattern_type().as_str_name(), PATTERN_TYPE),
        "name": acl.name,
    })
}

impl Acl {
    fn parse(self) -> Result<v1::Acl> {
        Ok(v1::Acl {
            permission: value(&self.permission, PERMISSION, AclPermission::from_str_name)?,
            operation: value(&self.operation, OPERATION, AclOperation::from_str_name)?,
            resource_type: value(&self.resource_type, RESOURCE_TYPE, AclResourceType::from_str_name)?,
            pattern_type: value(&self.pattern_type, PATTERN_TYPE, AclPatternType::from_str_name)?,
            principal: self.principal,
            host: if self.host.is_empty() { "*".to_owned() } else { self.host },
            name: self.name,
        })
    }
}

/// Never one of the values by which a filter selects several ACLs.
fn value<E: Into<i32>>(word: &str, prefix: &str, find: fn(&str) -> Option<E>) -> Result<i32> {
    let name = word.to_ascii_uppercase();
    let found = find(&format!("{prefix}{name}")).filter(|_| name != "UNSPECIFIED" && name != "MATCH");
    let kind =
        || prefix.trim_start_matches("ACL_").trim_end_matches('_').replace('_', " ").to_ascii_lowercase();
    found
        .map(Into::into)
        .ok_or_else(|| Failure::bad_request(format!("{word:?} is not a valid ACL {}", kind())))
}

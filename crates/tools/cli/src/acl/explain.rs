//! `semel acl explain`. A broker decides; this prints its reason.

use std::net::IpAddr;

use clap::{ArgGroup, Args};
use semel_client::{
    Cluster,
    v1::{self, AclOperation, AclResourceType},
};
use semel_model::input::escaped;
use serde_json::json;

use super::rule;
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table},
};

/// The arguments of `semel acl explain`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("resource").required(true)))]
pub struct ExplainArgs {
    /// NAME or User:NAME; checking another principal requires describe permission on the cluster
    #[arg(value_parser = rule::principal)]
    principal: String,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs, …
    #[arg(value_parser = super::operation)]
    operation: AclOperation,
    /// On this topic
    #[arg(long, value_name = "NAME", group = "resource")]
    topic: Option<String>,
    /// On this group
    #[arg(long, value_name = "NAME", group = "resource")]
    group: Option<String>,
    /// On this transactional id
    #[arg(long, value_name = "ID", group = "resource")]
    transactional_id: Option<String>,
    /// On the cluster itself
    #[arg(long, group = "resource")]
    cluster: bool,
    /// For a client at this IP address [default: this machine's]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(super) async fn run(args: ExplainArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let named = [
        (AclResourceType::Topic, args.topic),
        (AclResourceType::Group, args.group),
        (AclResourceType::TransactionalId, args.transactional_id),
    ];
    let named = named.into_iter().find_map(|(kind, name)| Some((kind, name?)));
    let (kind, name) = named.unwrap_or((AclResourceType::Cluster, rule::CLUSTER_NAME.to_owned()));
    let request = v1::ExplainAccessRequest {
        principal: args.principal,
        host: args.host.map(|host| host.to_string()).unwrap_or_default(),
        operation: args.operation.into(),
        resource_type: kind.into(),
        name,
    };
    let access = global.connect().await?.admin().explain_access(request).await?;
    let printed = print(&access, global, io).and_then(|()| io.flush());
    // Also if nobody read to the end: `| head` must not turn the exit code into 0.
    match (access.allowed, access.enforced) {
        (true, _) => printed,
        (false, true) => Err(Failure::other("denied")),
        (false, false) => Err(Failure::other("denied, but only logged while semel.acl.mode is log")),
    }
}

/// Whether the client would be refused this, for a call that it can do without: asking leaves no denial in the audit log.
pub(crate) async fn is_denied(
    cluster: &Cluster,
    operation: AclOperation,
    kind: AclResourceType,
    name: &str,
) -> bool {
    let request = v1::ExplainAccessRequest {
        operation: operation.into(),
        resource_type: kind.into(),
        name: name.to_owned(),
        ..Default::default()
    };
    let access = Box::pin(cluster.admin().explain_access(request)).await;
    access.is_ok_and(|access| !access.allowed && access.enforced)
}

fn print(access: &v1::ExplainAccessResponse, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let command = |verb, acl| format!("semel acl {verb} {}{}", rule::arguments(acl), global.server_flag());
    let fix = match (&access.missing, &access.deciding) {
        _ if access.allowed => None,
        (Some(missing), _) => Some(command("add", missing)),
        (None, denial) => denial.as_ref().map(|denial| command("remove", denial)),
    };
    if io.is_json {
        return io.json(&json!({
            "allowed": access.allowed, "enforced": access.enforced, "explanation": access.explanation, "fix": fix,
            "deciding": access.deciding.as_ref().map(rule::json), "missing": access.missing.as_ref().map(rule::json),
        }));
    }
    io.print(&format!(
        "{}: {}\n",
        if access.allowed { "allowed" } else { "denied" },
        escaped(&access.explanation)
    ))?;
    if let Some(deciding) = &access.deciding {
        let mut table = Table::new(&rule::TITLES);
        table.row(rule::cells(deciding));
        io.print(&format!("\n{}", table.render()))?;
    }
    let purpose = if access.missing.is_some() { "to allow it" } else { "to lift the denial" };
    fix.map_or(Ok(()), |fix| io.print(&format!("\n{purpose}: {}\n", escaped(&fix))))
}

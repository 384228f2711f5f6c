//! `semel mirror alter` and `semel mirror delete`.

use clap::{ArgGroup, Args};
use semel_client::{
    Admin,
    mirror_v1::{AlterMirrorRequest, Phase},
};
use semel_troubleshoot::explain::mirror::is_writable;
use serde_json::json;

use super::{MirrorName, excluding, find, source_address};
use crate::{
    dry_run::print_dry_run,
    failure::Failure,
    flags,
    output::{Io, many},
};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(super) struct AlterArgs {
    #[command(flatten)]
    mirror: MirrorName,
    /// New addresses of the same source cluster
    #[arg(long, group = "change", value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = source_address)]
    from: Vec<String>,
    /// The topics to copy; those that are already mirrored stay so until you delete them here
    #[arg(long, group = "change", value_name = "REGEX")]
    topics: Option<String>,
    /// Leave out the topics that match this expression
    #[arg(long, value_name = "REGEX", requires = "topics")]
    exclude: Option<String>,
    /// The groups whose offsets are copied; '' for all
    #[arg(long, group = "change", value_name = "REGEX")]
    groups: Option<String>,
    /// The name of the credentials file; '' for none
    #[arg(long, group = "change", value_name = "NAME")]
    credentials: Option<String>,
    /// The source's schema registry; '' for none
    #[arg(long, group = "change", value_name = "URL")]
    schema_registry: Option<String>,
    /// The most that each broker transfers per second, such as 50MB
    #[arg(long, group = "change", value_name = "RATE", value_parser = rate)]
    throttle: Option<u64>,
    /// Remove the throttle
    #[arg(long, group = "change", conflicts_with = "throttle")]
    no_throttle: bool,
    /// Copy ACLs
    #[arg(long, group = "change")]
    acls: bool,
    /// Stop copying ACLs
    #[arg(long, group = "change", conflicts_with = "acls")]
    no_acls: bool,
}

impl AlterArgs {
    pub(super) fn request(self) -> AlterMirrorRequest {
        AlterMirrorRequest {
            name: self.mirror.name,
            bootstrap_servers: self.from,
            credentials: self.credentials,
            topics: self.topics.map(|topics| excluding(topics, self.exclude.as_deref())),
            groups: self.groups,
            bytes_per_second: self.throttle.or(self.no_throttle.then_some(0)),
            skip_acls: (self.acls || self.no_acls).then_some(self.no_acls),
            schema_registry_url: self.schema_registry,
            ..Default::default()
        }
    }
}

fn rate(text: &str) -> Result<u64, &'static str> {
    flags::byte_rate(text)
        .map_err(|_| "expected a rate above 0, such as 50MB; use --no-throttle for no limit")
}

pub(super) async fn delete(
    name: &str,
    delete_topics: bool,
    admin: &Admin,
    io: &mut Io,
) -> Result<(), Failure> {
    let mirror = find(admin, name, false).await?;
    let is_promoted = is_writable(mirror.phase()) || mirror.phase() == Phase::RollingBack;
    // The controller checks this too, but only after the question, and not for a dry run.
    if !mirror.topics.is_empty() && delete_topics == is_promoted {
        let (what, next) = match is_promoted {
            true => ("promoted, and are not deleted with it", "leave out --delete-topics"),
            false => ("read-only copies", "to delete them with it, add --delete-topics"),
        };
        return Err(Failure::advised(format!("the topics of mirror {name} are {what}"), next));
    }
    let topics: Vec<_> = mirror.topics.iter().filter(|_| delete_topics).map(|topic| &topic.name).collect();
    let effect = if is_promoted { ", after which its topics cannot be rolled back" } else { "" };
    let mut actions = vec![format!("delete mirror {name}{effect}")];
    actions.extend(
        topics.iter().map(|topic| format!("delete topic {topic} and all its records in this cluster")),
    );
    let effects = admin.check_mirror_deletion(name, delete_topics).await?;
    actions.extend_from_slice(&effects);
    if io.flags.dry_run {
        return print_dry_run(&actions, io);
    }
    io.confirm(&actions)?;
    // With --yes, the actions were not shown.
    for effect in effects {
        io.tell_line(&format!("note: this will {effect}"));
    }
    admin.delete_mirror(name, delete_topics).await?;
    let outcome = if delete_topics { "deleted" } else { "kept" };
    let message = format!("mirror {name} deleted; {} {outcome}", many(mirror.topics.len() as i64, "topic"));
    io.report(&message, &json!({"name": name, "deleted": true, "deleted_topics": topics}))
}

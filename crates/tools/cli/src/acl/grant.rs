//! `semel acl grant`: the least rights that a kind of application needs.

use clap::{ArgGroup, Args, ValueEnum};
use semel_client::v1::{
    self,
    AclOperation::{Create, Delete, DescribeConfigs, Read, Write},
    AclPermission,
    AclResourceType::{Group, Topic, TransactionalId},
};

use super::{change::Change, rule};
use crate::failure::Failure;

/// The arguments of `semel acl grant`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("preset").required(true)))]
pub struct GrantArgs {
    /// NAME or User:NAME
    #[arg(value_parser = rule::principal)]
    principal: String,
    /// Allow producing to --topic; add --transactional-id to allow transactions
    #[arg(long, group = "preset", requires = "topic", conflicts_with_all = ["group", "from", "to"])]
    producer: bool,
    /// Allow consuming from --topic; add --group to allow joining a group and committing offsets
    #[arg(long, group = "preset", requires = "topic", conflicts_with_all = ["transactional_id", "from", "to"])]
    consumer: bool,
    /// Allow exactly-once processing: consuming --from as --group, and producing --to with --transactional-id
    #[arg(long, group = "preset", requires_all = ["from", "to", "group", "transactional_id"], conflicts_with = "topic")]
    processor: bool,
    /// Allow the Kafka Streams application with this application.id to read --from and write --to, with or without transactions.
    /// Also grants all topics and transactional ids that begin with APP_ID-
    #[arg(long, value_name = "APP_ID", group = "preset", requires = "from",
          conflicts_with_all = ["topic", "group", "transactional_id"])]
    streams: Option<String>,
    /// A topic of a producer or a consumer; '*' is every topic
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,
    /// An input topic
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    from: Vec<String>,
    /// An output topic
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    to: Vec<String>,
    /// A consumer or share group
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Treat names as prefixes, for all resource types or only the listed ones
    #[arg(long, value_name = "KIND,…", num_args = 0..=1, require_equals = true, value_delimiter = ',',
          default_missing_value = "topic,group,transactional-id")]
    prefixed: Vec<NamedResource>,
    /// Only for clients at this IP address, or in a range such as 10.0.0.0/8
    #[arg(long, value_name = "HOST", default_value = "*")]
    host: String,
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The kinds of resources that have names.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum NamedResource {
    Topic,
    Group,
    TransactionalId,
}

impl GrantArgs {
    /// READ and WRITE imply DESCRIBE, and WRITE on any topic is enough for an idempotent producer.
    pub(super) fn change(self) -> Result<Change, Failure> {
        let Self { principal, host, .. } = &self;
        let (principal, host, permission) = (principal.clone(), host.clone(), AclPermission::Allow.into());
        let template = v1::Acl { principal, host, permission, ..v1::Acl::default() };
        let mut create = Vec::new();
        for (names, operation, kind, named) in [
            (&self.topic, if self.producer { Write } else { Read }, Topic, NamedResource::Topic),
            (&self.from, Read, Topic, NamedResource::Topic),
            (&self.to, Write, Topic, NamedResource::Topic),
            (&self.group, Read, Group, NamedResource::Group),
            (&self.transactional_id, Write, TransactionalId, NamedResource::TransactionalId),
        ] {
            for name in names {
                create.extend(rule::rules(
                    &template,
                    &[operation],
                    kind,
                    name,
                    self.prefixed.contains(&named),
                ));
            }
        }
        if let Some(application) = &self.streams {
            if application.is_empty() || application.contains(rule::ANY) {
                return Err(Failure::other("--streams needs the application.id of one application"));
            }
            // Streams creates and checks its changelog and repartition topics, and deletes the records of the latter.
            let (prefix, internal) =
                (format!("{application}-"), [Read, Write, Create, Delete, DescribeConfigs]);
            create.extend(rule::rules(&template, &internal, Topic, &prefix, true));
            create.extend(rule::rules(&template, &[Read], Group, application, false));
            create.extend(rule::rules(&template, &[Write], TransactionalId, &prefix, true));
        }
        Ok(Change { create, dry_run: self.dry_run, ..Change::default() })
    }
}

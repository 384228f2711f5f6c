//! `semel acl`: who may do what.

mod change;
mod explain;
mod file;
mod grant;
mod rule;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
pub(crate) use explain::{ExplainArgs, is_denied};
pub(crate) use grant::GrantArgs;
use semel_client::v1::{self, AclOperation, AclPatternType, AclPermission, AclResourceType};

use self::{change::Change, rule::OPERATIONS};
use crate::{consent::Yes, failure::Failure, global::Global, output::Io};

/// The subcommands of `semel acl`.
#[derive(Subcommand, Debug)]
#[non_exhaustive]
pub enum AclCommand {
    /// List rules: all, those of a principal, or those that apply to a resource
    #[command(visible_alias = "ls")]
    List {
        /// Only rules for this principal: NAME or User:NAME
        #[arg(value_parser = rule::principal)]
        principal: Option<String>,
        #[command(flatten)]
        #[allow(missing_docs)] // clap would print it as the help of the flags
        resources: AclResources,
    },
    /// Add rules that allow or deny operations on resources
    #[command(group(ArgGroup::new("what").required(true).multiple(true).args(RESOURCE_FLAGS)))]
    Add {
        /// NAME or User:NAME; '*' matches every principal
        #[arg(value_parser = rule::principal)]
        principal: String,
        /// read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action, idempotent-write,
        /// two-phase-commit or all
        #[arg(value_name = "OPERATION,…", required = true, value_delimiter = ',', value_parser = operation)]
        operations: Vec<AclOperation>,
        #[command(flatten)]
        #[allow(missing_docs)]
        resources: AclResources,
        /// Treat the resource names as prefixes
        #[arg(long)]
        prefixed: bool,
        /// Only for clients at this IP address, or in a range such as 10.0.0.0/8
        #[arg(long, value_name = "HOST", default_value = "*")]
        host: String,
        /// Add deny rules, which take precedence over allow rules
        #[arg(long)]
        deny: bool,
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove rules; accepts the same arguments as `add`
    #[command(visible_alias = "rm")]
    #[command(group(ArgGroup::new("what").required(true).multiple(true).args(RESOURCE_FLAGS).arg("all")))]
    Remove {
        /// NAME or User:NAME
        #[arg(value_parser = rule::principal)]
        principal: String,
        /// Only the rules for these operations
        #[arg(value_name = "OPERATION,…", value_delimiter = ',', value_parser = operation)]
        operations: Vec<AclOperation>,
        #[command(flatten)]
        #[allow(missing_docs)]
        resources: AclResources,
        /// Remove prefixed rules instead of literal rules
        #[arg(long)]
        prefixed: bool,
        /// Only the rules with this host
        #[arg(long, value_name = "HOST")]
        host: Option<String>,
        /// Remove deny rules instead of allow rules
        #[arg(long)]
        deny: bool,
        /// Remove all of the principal's rules, including deny rules
        #[arg(long, conflicts_with_all = RESOURCE_FLAGS, conflicts_with_all = ["operations", "prefixed", "host", "deny"])]
        all: bool,
        /// Succeed if there is no such rule
        #[arg(long)]
        if_exists: bool,
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Allow what a producer, a consumer, an exactly-once processor or a Kafka Streams application needs
    Grant(Box<GrantArgs>),
    /// Replace all of a principal's rules atomically; unchanged rules stay in effect throughout
    Replace {
        /// NAME or User:NAME
        #[arg(value_parser = rule::principal)]
        principal: String,
        /// The rules, as `semel acl list PRINCIPAL --output json` prints them; - is standard input
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Atomically replace the rules of every principal listed in a file; other principals are left unchanged
    Apply {
        /// JSON: {"PRINCIPAL": [RULE, …], …}, or what `semel acl list --output json` prints; - is standard input
        file: PathBuf,
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Show which rule allows or denies an operation, or which rule is missing; exits with 1 if it is denied
    Explain(ExplainArgs),
}

const RESOURCE_FLAGS: [&str; 4] = ["topic", "group", "transactional_id", "cluster"];

/// The resources that rules are about.
#[derive(Args, Debug)]
pub struct AclResources {
    /// A topic; '*' is every topic
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,
    /// A consumer, share or streams group
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
}

pub(crate) async fn run(command: AclCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let change = match command {
        AclCommand::List { principal, resources } => return list(principal, &resources, global, io).await,
        AclCommand::Explain(args) => return explain::run(args, global, io).await,
        AclCommand::Add { principal, operations, resources, prefixed, host, deny, dry_run } => {
            let template =
                v1::Acl { principal, host, permission: permission(deny).into(), ..v1::Acl::default() };
            let mut create = Vec::new();
            for (kind, name) in resources.all() {
                create.extend(rule::rules(&template, &operations, kind, name, prefixed));
            }
            Change { create, dry_run, ..Change::default() }
        }
        AclCommand::Remove {
            principal,
            operations,
            resources,
            prefixed,
            host,
            deny,
            all,
            if_exists,
            dry_run,
            ..
        } => {
            let own = v1::AclFilter { principal: Some(principal), host, ..v1::AclFilter::default() };
            let delete = if all {
                vec![own]
            } else {
                filters(
                    &v1::AclFilter { permission: permission(deny).into(), ..own },
                    &operations,
                    &resources,
                    prefixed,
                )
            };
            Change { delete, must_delete: !if_exists, dry_run, ..Change::default() }
        }
        AclCommand::Grant(args) => args.change()?,
        AclCommand::Replace { principal, file, dry_run, .. } => {
            Change { dry_run, ..file::read(&file, Some(&principal), io)? }
        }
        AclCommand::Apply { file, dry_run, .. } => Change { dry_run, ..file::read(&file, None, io)? },
    };
    change.run(global, io).await
}

async fn list(
    principal: Option<String>,
    resources: &AclResources,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    let own = v1::AclFilter { principal, ..v1::AclFilter::default() };
    let applying = |(kind, name): (AclResourceType, &str)| v1::AclFilter {
        resource_type: kind.into(),
        name: Some(name.to_owned()),
        pattern_type: AclPatternType::Match.into(),
        ..own.clone()
    };
    let filters: Vec<_> = resources.all().map(applying).collect();
    let mut acls = Vec::new();
    for filter in if filters.is_empty() { vec![own] } else { filters } {
        acls.extend(admin.describe_acls(filter).await?);
    }
    rule::sort(&mut acls);
    if io.is_json {
        return io.json(&acls.iter().map(rule::json).collect());
    }
    let mut table = crate::output::Table::new(&rule::TITLES);
    acls.iter().for_each(|acl| table.row(rule::cells(acl)));
    io.print(&table.render())
}

/// `template` for each of the resources and operations; without operations, for any.
fn filters(
    template: &v1::AclFilter,
    operations: &[AclOperation],
    resources: &AclResources,
    is_prefixed: bool,
) -> Vec<v1::AclFilter> {
    let operations = if operations.is_empty() { &[AclOperation::Unspecified] } else { operations };
    let of_resource = |(kind, name): (AclResourceType, &str)| {
        let filter = v1::AclFilter {
            resource_type: kind.into(),
            name: Some(name.to_owned()),
            pattern_type: rule::pattern_type(kind, is_prefixed).into(),
            ..template.clone()
        };
        operations
            .iter()
            .map(move |&operation| v1::AclFilter { operation: operation.into(), ..filter.clone() })
    };
    resources.all().flat_map(of_resource).collect()
}

impl AclResources {
    fn all(&self) -> impl Iterator<Item = (AclResourceType, &str)> {
        let named = [
            (AclResourceType::Topic, &self.topic),
            (AclResourceType::Group, &self.group),
            (AclResourceType::TransactionalId, &self.transactional_id),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((AclResourceType::Cluster, rule::CLUSTER_NAME)))
    }
}

const fn permission(is_denied: bool) -> AclPermission {
    if is_denied { AclPermission::Deny } else { AclPermission::Allow }
}

fn operation(text: &str) -> Result<AclOperation, String> {
    OPERATIONS.parse(text)
}

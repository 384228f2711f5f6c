//! `semel mirror check` and `semel mirror create`.

use clap::Args;
use semel_client::{
    Admin,
    mirror_v1::{CheckSourceResponse, Finding, MirrorSpec, finding::Severity},
};
use semel_model::input::escaped;
use serde_json::{Value, json};

use super::{MirrorName, excluding, labelled, source_address};
use crate::{
    failure::Failure,
    flags,
    global::Global,
    output::{Io, Table, many},
};

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// The Kafka addresses of the source's brokers, as this cluster's brokers reach them; the default port is 9092
    #[arg(long, value_name = "HOST:PORT,…", required = true, value_delimiter = ',', value_parser = source_address)]
    from: Vec<String>,
    /// The topics to copy: a regular expression that matches whole names
    #[arg(long, value_name = "REGEX")]
    topics: String,
    /// Leave out the topics that match this expression; those of other mirrors are always left out
    #[arg(long, value_name = "REGEX")]
    exclude: Option<String>,
    /// The groups whose offsets are copied [default: all]
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// Use the TLS and SASL settings of NAME.properties in each broker's semel.mirror.credentials.dir
    #[arg(long, value_name = "NAME")]
    credentials: Option<String>,
    /// The replication factor of the copies [default: the source's and at least 3, at most the number of brokers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Do not copy ACLs
    #[arg(long)]
    no_acls: bool,
    /// Also copy the schemas of this registry; its login goes in the credentials file
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    mirror: MirrorName,
    #[command(flatten)]
    source: SourceArgs,
    /// The most that each broker transfers per second, such as 50MB [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = flags::byte_rate)]
    throttle: Option<u64>,
}

impl SourceArgs {
    fn spec(self) -> MirrorSpec {
        MirrorSpec {
            bootstrap_servers: self.from,
            credentials: self.credentials.unwrap_or_default(),
            topics: excluding(self.topics, self.exclude.as_deref()),
            groups: self.groups.unwrap_or_default(),
            replication_factor: self.replication_factor.map_or(0, i32::from),
            skip_acls: self.no_acls,
            schema_registry_url: self.schema_registry.unwrap_or_default(),
            ..Default::default()
        }
    }
}

pub(super) async fn check(args: SourceArgs, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let check = admin.check_mirror_source(args.spec()).await?;
    let printed = print(&check, &check_json(&check), io);
    // A closed pipe must not hide the failure.
    match blockers(&check) {
        0 => printed.inspect(|()| io.tell_line("no blockers: the source can be mirrored")),
        count => Err(Failure::other(format!("the source cannot be mirrored: {}", many(count, "blocker")))),
    }
}

pub(super) async fn run(
    args: CreateArgs,
    admin: &Admin,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let name = args.mirror.name;
    let spec = MirrorSpec { bytes_per_second: args.throttle.unwrap_or(0), ..args.source.spec() };
    let response = admin.create_mirror(&name, spec).await?;
    let check = response.check.unwrap_or_default();
    let printed =
        print(&check, &json!({"name": name, "created": response.created, "check": check_json(&check)}), io);
    if !response.created {
        return Err(Failure::other(format!(
            "mirror {name} was not created: {}",
            many(blockers(&check), "blocker")
        )));
    }
    io.tell_line(&format!(
        "mirror {name} created; see its progress: semel mirror describe {name}{}",
        global.server_flag()
    ));
    printed
}

fn blockers(check: &CheckSourceResponse) -> i64 {
    check.findings.iter().filter(|one| one.severity() == Severity::Blocker).count() as i64
}

fn print(check: &CheckSourceResponse, json: &Value, io: &mut Io) -> Result<(), Failure> {
    if io.is_json { io.json(json) } else { io.print(&render(check)) }?;
    io.flush()
}

pub(super) fn render(check: &CheckSourceResponse) -> String {
    let mut text = format!(
        "source cluster {}: {} with {}\n",
        escaped(&check.source_cluster_id),
        many(check.topics.len() as i64, "matching topic"),
        many(check.topics.values().copied().map(i64::from).sum(), "partition"),
    );
    if !check.topics.is_empty() {
        let mut table = Table::new(&["TOPIC", ">PARTITIONS"]);
        check.topics.iter().for_each(|(name, partitions)| table.row([name.clone(), partitions.to_string()]));
        text += &format!("\n{}\n", table.render());
    }
    text.extend(
        check.findings.iter().map(|one| labelled(severity(one), [format!("{}: {}", one.kind, one.message)])),
    );
    text
}

fn check_json(check: &CheckSourceResponse) -> Value {
    let finding =
        |one: &Finding| json!({"severity": severity(one), "kind": one.kind, "message": one.message});
    let findings: Value = check.findings.iter().map(finding).collect();
    json!({"source_cluster_id": check.source_cluster_id, "topics": check.topics, "findings": findings})
}

fn severity(finding: &Finding) -> &'static str {
    match finding.severity() {
        Severity::Note => "note",
        Severity::Warning | Severity::Unspecified => "warning",
        Severity::Blocker => "blocker",
    }
}

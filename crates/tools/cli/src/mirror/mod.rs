//! `semel mirror …`: copying topics from another cluster, and moving them here or back.

mod change;
mod create;
mod cutover;
mod evidence;
mod plan;
mod status;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use semel_client::{
    Admin, Cluster,
    diagnosis_v1::DescribeActivityRequest,
    mirror_v1::{AlterMirrorRequest, MirrorStatus},
    v1::{self, ErrorCode},
};
use semel_model::causes::one_line;
use semel_troubleshoot::explain::mirror::{is_writable, of_topic, phase_name};

use crate::{
    acl::is_denied,
    consent::{Confirm, Yes},
    failure::Failure,
    global::Global,
    output::Io,
};

const KAFKA_PORT: u16 = 9092;
/// How long another command waits for the mirrors, if it only adds a note about them.
const NOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a producer waits before it asks the brokers why.
const REFUSED_FOR: Duration = Duration::from_secs(2);

/// The arguments of `mirror`.
#[derive(Args, Debug)]
pub struct MirrorArgs {
    #[command(subcommand)]
    command: MirrorCommand,
}

#[derive(Subcommand, Debug)]
enum MirrorCommand {
    /// List what a source cluster uses that Semel lacks or does differently; exit with 1 if there is a blocker
    Check(create::SourceArgs),
    /// Show which of a source's topics have moved, and the groups and transactional producers that tie topics together
    Plan(plan::PlanArgs),
    /// Check a source cluster, and start copying its topics with the same offsets
    Create(create::CreateArgs),
    /// List the mirrors with their phase and lag
    #[command(visible_alias = "ls")]
    List,
    /// Show a mirror's settings, topics, problems and the evidence of its last cutover
    #[command(alias = "status")]
    Describe {
        #[command(flatten)]
        mirror: MirrorName,
        /// Also show each partition
        #[arg(long)]
        partitions: bool,
    },
    /// Change a mirror's settings
    Alter(change::AlterArgs),
    /// Stop copying until the mirror is resumed
    Pause(MirrorName),
    /// Continue copying, and compare stopped topics again
    Resume(MirrorName),
    /// Wait until the source's clients have stopped, compare both clusters, and make the topics writable here; safe to run again
    Cutover {
        #[command(flatten)]
        args: cutover::CutoverArgs,
        /// Promote without the source: abort open transactions and accept missing records; no rollback is possible afterwards
        #[arg(long, conflicts_with = "quiet_for")]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// After a cutover, start writing this cluster's new records to the source, so that a rollback is quick
    CopyBack(MirrorName),
    /// Copy new records to the source, wait until clients here have stopped, and make the topics read-only here; safe to run again
    Rollback(cutover::CutoverArgs),
    /// Delete a mirror; promoted topics stay
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        mirror: MirrorName,
        /// Also delete its topics in this cluster; required if they are read-only
        #[arg(long)]
        delete_topics: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Args, Debug)]
struct MirrorName {
    /// The mirror's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
}

impl MirrorArgs {
    pub(crate) fn confirm(&self) -> Confirm {
        match &self.command {
            MirrorCommand::Delete { confirm, .. } => *confirm,
            MirrorCommand::Cutover { yes, .. } => (*yes).into(),
            _ => Confirm::default(),
        }
    }
}

pub(crate) async fn run(args: MirrorArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    dispatch(args.command, &admin, global, io).await.map_err(|failure| {
        let Failure::Client(error) = &failure else { return failure };
        let next = match error.code() {
            Some(ErrorCode::ResourceNotFound) => {
                Some(format!("list the mirrors: semel mirror list{}", global.server_flag()))
            }
            // The usual advice for this is about topic settings.
            Some(ErrorCode::InvalidConfig) => None,
            _ => return failure,
        };
        Failure::Other { what: one_line(error), next }
    })
}

async fn dispatch(
    command: MirrorCommand,
    admin: &Admin,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    use MirrorCommand as C;
    let of = |MirrorName { name }| AlterMirrorRequest { name, ..Default::default() };
    let (request, outcome) = match command {
        C::Check(args) => return create::check(args, admin, io).await,
        C::Create(args) => return create::run(args, admin, global, io).await,
        C::Plan(args) => return plan::run(args, admin, io).await,
        C::List => return status::list(admin, io).await,
        C::Describe { mirror, partitions } => {
            return status::describe(&find(admin, &mirror.name, partitions).await?, global, io);
        }
        C::Cutover { args, force, .. } => return args.cut_over(force, admin, global, io).await,
        C::Rollback(args) => return args.roll_back(admin, global, io).await,
        C::Delete { mirror, delete_topics, .. } => {
            return change::delete(&mirror.name, delete_topics, admin, io).await;
        }
        C::Alter(args) => (args.request(), "changed"),
        C::Pause(name) => (AlterMirrorRequest { paused: Some(true), ..of(name) }, "paused"),
        C::Resume(name) => (AlterMirrorRequest { paused: Some(false), ..of(name) }, "resumed"),
        C::CopyBack(name) => {
            (AlterMirrorRequest { copy_back: true, ..of(name) }, "now copies new records to its source")
        }
    };
    admin.alter_mirror(&request).await?;
    let name = request.name;
    io.report(&format!("mirror {name} {outcome}"), &serde_json::json!({"name": name, "altered": true}))
}

/// Every mirror; none if the broker has no such API or the user may not describe the cluster.
pub(crate) async fn visible(cluster: &Cluster) -> Result<Vec<MirrorStatus>, Failure> {
    let admin = cluster.admin();
    // Asking first keeps a denial that the user did not cause out of the audit log.
    if is_denied(cluster, v1::AclOperation::Describe, v1::AclResourceType::Cluster, "kafka-cluster").await {
        return Ok(Vec::new());
    }
    match Box::pin(admin.describe_mirrors("", false)).await {
        Err(error) if error.is_permission_denied() => Ok(Vec::new()),
        described => Ok(described?),
    }
}

/// Notes on standard error which of the topics a mirror keeps read-only.
pub(crate) async fn note_read_only(cluster: &Cluster, topics: &[&str], io: &mut Io) {
    let Ok(Ok(mirrors)) = tokio::time::timeout(NOTE_TIMEOUT, visible(cluster)).await else { return };
    for topic in topics {
        if let Some(mirror) = of_topic(&mirrors, topic).filter(|mirror| !is_writable(mirror.phase())) {
            let (name, phase) = (&mirror.name, phase_name(mirror.phase()));
            io.tell_line(&format!("note: topic {topic} is a read-only mirror ({phase}) and refuses writes; see semel mirror describe {name}"));
        }
    }
}

/// For a producer that waits: notes that a mirror refuses its writes, if that is why. Needs no permission on the cluster, and never ends.
pub(crate) async fn note_refusals(cluster: &Cluster, topic: &str, io: &mut Io) {
    tokio::time::sleep(REFUSED_FOR).await;
    let request = DescribeActivityRequest { topics: vec![topic.to_owned()], ..Default::default() };
    let brokers = Box::pin(cluster.inspector().activity(&request)).await;
    let refusals = brokers.into_iter().filter_map(|broker| broker.result.ok()).flat_map(|one| one.refusals);
    let mut recent = refusals.filter(|one| Duration::from_millis(one.age_ms.unsigned_abs()) < REFUSED_FOR);
    if recent.any(|one| one.error.as_ref().is_some_and(semel_client::is_mirror_refusal)) {
        io.tell_line(&format!(
            "retrying until --timeout, or until topic {topic} is no longer a read-only mirror"
        ));
    }
    std::future::pending().await
}

async fn find(admin: &Admin, name: &str, with_partitions: bool) -> Result<MirrorStatus, Failure> {
    let found = admin.describe_mirrors(name, with_partitions).await?.pop();
    found.ok_or_else(|| Failure::other(format!("there is no mirror {name}")))
}

/// The API has one pattern, in which a look-ahead stands for the exclusion.
fn excluding(topics: String, excluded: Option<&str>) -> String {
    match excluded {
        Some(excluded) => format!("(?!(?:{excluded})$){topics}"),
        None => topics,
    }
}

fn source_address(text: &str) -> Result<String, String> {
    semel_model::input::address(text, KAFKA_PORT).map_err(|error| error.to_string())
}

/// A labelled line for each text, which may come from the source.
fn labelled(label: &str, texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    texts
        .into_iter()
        .map(|text| [label, ": ", &semel_model::input::escaped(text.as_ref()), "\n"].concat())
        .collect()
}

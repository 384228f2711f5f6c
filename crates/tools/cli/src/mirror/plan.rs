//! `semel mirror plan`.

use clap::{ArgGroup, Args};
use semel_client::{
    Admin,
    mirror_v1::MirrorSpec,
    waves_v1::{PlanMoveRequest, PlanMoveResponse, plan_move_response::Application},
};
use serde_json::{Value, json};

use super::{labelled, source_address};
use crate::{
    failure::Failure,
    output::{Io, Table, count, many},
};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true))]
pub(super) struct PlanArgs {
    /// Any mirror of the source
    #[arg(group = "source")]
    name: Option<String>,
    /// The Kafka addresses of the source's brokers, if it has no mirror
    #[arg(long, group = "source", value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = source_address)]
    from: Vec<String>,
    /// With --from, the name of the credentials file
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    credentials: Option<String>,
}

pub(super) async fn run(args: PlanArgs, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let credentials = args.credentials.unwrap_or_default();
    let spec = Some(MirrorSpec { bootstrap_servers: args.from, credentials, ..Default::default() });
    let plan = admin.plan_move(&PlanMoveRequest { name: args.name.unwrap_or_default(), spec }).await?;
    if io.is_json { io.json(&plan_json(&plan)) } else { io.print(&render(&plan)) }
}

fn render(plan: &PlanMoveResponse) -> String {
    let moved = count(plan.topics.iter().filter(|one| one.moved).count() as i64);
    let summary = format!("{moved} of {} moved\n", many(plan.topics.len() as i64, "topic"));
    let mut topics = Table::new(&["TOPIC", "OWNER", "MIRROR"]);
    for one in &plan.topics {
        topics.row([one.name.clone(), owner(one.moved).to_owned(), one.mirror.clone()]);
    }
    let mut applications = Table::new(&["APPLICATION", "KIND", "OWNER", "TOPICS"]);
    for one in &plan.applications {
        applications.row([
            one.name.clone(),
            kind(one).to_owned(),
            owner(one.moved).to_owned(),
            one.topics.join(", "),
        ]);
    }
    let mut sections = vec![summary];
    sections.extend((!plan.topics.is_empty()).then(|| topics.render()));
    sections.extend((!plan.applications.is_empty()).then(|| applications.render()));
    sections.extend((!plan.unknown.is_empty()).then(|| labelled("unknown", &plan.unknown)));
    sections.join("\n")
}

fn plan_json(plan: &PlanMoveResponse) -> Value {
    let topics =
        plan.topics.iter().map(|one| json!({"name": one.name, "moved": one.moved, "mirror": one.mirror}));
    let applications = (plan.applications.iter())
        .map(|one| json!({"name": one.name, "kind": kind(one), "moved": one.moved, "topics": one.topics}));
    json!({
        "source_cluster_id": plan.source_cluster_id, "topics": topics.collect::<Value>(),
        "applications": applications.collect::<Value>(), "unknown": plan.unknown,
    })
}

const fn owner(has_moved: bool) -> &'static str {
    if has_moved { "Semel" } else { "source" }
}

const fn kind(application: &Application) -> &'static str {
    if application.producer { "producer" } else { "group" }
}

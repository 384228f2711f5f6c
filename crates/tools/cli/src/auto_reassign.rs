//! `semel auto-reassign …`.

mod kubernetes;
mod volumes;

use clap::{Args, Subcommand};
use semel_client::reassign_v1::{AlterAutoReassignRequest, AutoMove, DescribeAutoReassignResponse};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table, list, size},
};

/// The arguments of `semel auto-reassign`.
#[derive(Args, Debug)]
pub struct AutoReassignArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Show whether replicas are being moved, which ones, and what holds others up
    Status,
    /// Begin no further moves until `resume`
    Pause {
        /// Also cancel the moves in progress, and discard what they have copied
        #[arg(long)]
        cancel: bool,
    },
    /// End a pause
    Resume,
    /// Let a drained broker get replicas again
    Undrain {
        /// The broker's id
        broker: i32,
    },
    /// Give a pod a new volume if the Kubernetes node with its local volume is gone; the Helm chart runs this
    ReplaceVolumes(volumes::Release),
}

pub(crate) async fn run(args: AutoReassignArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let unchanged = AlterAutoReassignRequest::default();
    let change = match args.command {
        Command::ReplaceVolumes(release) => return volumes::replace(&release, global, io).await,
        Command::Status => None,
        Command::Pause { cancel } => {
            Some(AlterAutoReassignRequest { paused: Some(true), cancel_moves: cancel, ..unchanged })
        }
        Command::Resume => Some(AlterAutoReassignRequest { paused: Some(false), ..unchanged }),
        Command::Undrain { broker } => Some(AlterAutoReassignRequest { undrain: vec![broker], ..unchanged }),
    };
    let admin = global.connect().await?.admin();
    if let Some(change) = change {
        for broker in &change.undrain {
            if admin.describe_cluster().await?.brokers.iter().all(|one| one.id != *broker) {
                return Err(crate::balance::unknown(*broker));
            }
        }
        admin.alter_auto_reassign(&change).await?;
    }
    show(&admin.describe_auto_reassign().await?, io)
}

fn show(described: &DescribeAutoReassignResponse, io: &mut Io) -> Result<(), Failure> {
    let DescribeAutoReassignResponse { state, reasons, moves, drained_brokers, balances, rate } = described;
    if io.is_json {
        let one = |AutoMove { topic, partition, goal, from, to }: &AutoMove| json!({"topic": topic, "partition": partition, "goal": goal, "from": from, "to": to});
        return io.json(&json!({
            "state": state,
            "reasons": reasons,
            "balances": balances,
            "rate": rate,
            "drained_brokers": drained_brokers,
            "moves": moves.iter().map(one).collect::<Value>(),
        }));
    }
    let hint = match state.as_str() {
        "off" => "; to turn it on: semel config set semel.auto.reassign.enable=true",
        "paused" => "; to continue: semel auto-reassign resume",
        _ => "",
    };
    let goals = if *balances { "repair, grow, drain, rack, disk, balance" } else { "repair, grow, drain" };
    let drained = if drained_brokers.is_empty() { "none".to_owned() } else { list(drained_brokers) };
    let rate = size(i64::try_from(*rate).unwrap_or(i64::MAX));
    io.print(&format!("state            {state}{hint}\n"))?;
    reasons.iter().try_for_each(|reason| io.print(&format!("                 {reason}\n")))?;
    io.print(&format!(
        "goals            {goals}\nrate             {rate}/s from each broker\ndrained brokers  {drained}\n"
    ))?;
    if moves.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["PARTITION", "GOAL", ">FROM", ">TO"]);
    for AutoMove { topic, partition, goal, from, to } in moves {
        let from = if *from < 0 { "-".to_owned() } else { from.to_string() };
        table.row([format!("{topic}-{partition}"), goal.clone(), from, to.to_string()]);
    }
    io.print(&format!("\n{}", table.render()))
}

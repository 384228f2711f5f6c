//! `semel explain …`. [`semel_troubleshoot::explain`] finds the causes; this prints them.

use std::time::Duration;

use clap::{Args, Subcommand};
use semel_client::{Cluster, jobs_v1::DescribeQueuesRequest};
use semel_model::input::escaped;
use semel_troubleshoot::explain::{Cause, Error, Explanation, Finding, Kind, Options, quoted};
use tokio::task::JoinSet;

use crate::{
    failure::Failure,
    flags,
    global::{DEFAULT_SERVER, Global},
    output::Io,
};

/// How long the search for a queue may delay the report about a group.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// The subcommands of `semel explain`.
#[derive(Subcommand, Debug)]
pub enum ExplainCommand {
    /// Explain why a consumer group is not making progress
    Group {
        /// The group's id
        group: String,
        #[command(flatten)]
        thresholds: ExplainThresholds,
    },
    /// Explain why a topic cannot be written or read
    Topic {
        /// The topic
        topic: String,
        #[command(flatten)]
        thresholds: ExplainThresholds,
    },
    /// Explain why a transaction does not end, or who fenced its producer
    Txn {
        /// The transactional id
        id: String,
        #[command(flatten)]
        thresholds: ExplainThresholds,
    },
    /// Explain why the jobs of a work queue do not finish
    Queue {
        /// The queue's name
        queue: String,
        /// How long a job may be ready, a transaction may last, or no worker may call, before it is reported as stuck, such as 2m; a bare number is seconds
        #[arg(long, value_name = "DURATION", default_value_t = Options::default().stuck_after.as_secs(), value_parser = flags::any_seconds)]
        stuck_after: u64,
    },
}

/// The thresholds of `semel explain`.
#[derive(Args, Debug)]
pub struct ExplainThresholds {
    /// How long a transaction or a rebalance may last, or a committed offset stay unchanged, before it is reported as stuck, such as 2m; a bare number is seconds
    #[arg(long, value_name = "DURATION", default_value_t = Options::default().stuck_after.as_secs(), value_parser = flags::any_seconds)]
    stuck_after: u64,
}

pub(crate) async fn run(command: ExplainCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = connect(global).await?;
    let explained = match command {
        ExplainCommand::Group { group, thresholds } => {
            semel_troubleshoot::explain::group(&cluster, &group, &options(thresholds.stuck_after, global))
                .await
        }
        ExplainCommand::Topic { topic, thresholds } => {
            semel_troubleshoot::explain::topic(&cluster, &topic, &options(thresholds.stuck_after, global))
                .await
        }
        ExplainCommand::Txn { id, thresholds } => {
            semel_troubleshoot::explain::transaction(&cluster, &id, &options(thresholds.stuck_after, global))
                .await
        }
        ExplainCommand::Queue { queue, stuck_after } => {
            semel_troubleshoot::explain::queue(&cluster, &queue, &options(stuck_after, global)).await
        }
    };
    let group = match &explained {
        Err(Error::NotFound { kind: Kind::Group, name }) => Some(name),
        // These two are found for a group that does not exist as well.
        Ok(Explanation { kind: Kind::Group, name, findings, .. }) => findings
            .iter()
            .any(|one| matches!(one.cause, Cause::Denied | Cause::NoCoordinator))
            .then_some(name),
        _ => None,
    };
    if let Some(name) = group
        && is_queue(&cluster, name).await
    {
        let advice = format!(
            "a work queue has this name: semel explain queue {}{}",
            quoted(name),
            global.server_flag()
        );
        if let Err(error) = &explained {
            return Err(Failure::advised(error.to_string(), advice));
        }
        io.tell_line(&advice);
    }
    let explanation = explained.map_err(|error| failure(error, global))?;
    if io.is_json {
        return io.json(&serde_json::json!(explanation));
    }
    io.print(&render(&explanation.summary, &explanation.findings, &explanation.gaps))
}

fn options(stuck_after: u64, global: &Global) -> Options {
    Options {
        stuck_after: Duration::from_secs(stuck_after),
        server: Some(global.server.join(",")).filter(|server| server != DEFAULT_SERVER),
    }
}

async fn is_queue(cluster: &Cluster, name: &str) -> bool {
    let (admin, request) = (cluster.admin(), DescribeQueuesRequest { queues: vec![name.to_owned()] });
    matches!(tokio::time::timeout(HINT_TIMEOUT, admin.describe_queues(request)).await, Ok(Ok(_)))
}

/// Starts with each server at the same time, so that a broker that hangs does not delay the diagnosis.
pub(crate) async fn connect(global: &Global) -> Result<Cluster, Failure> {
    let mut servers = global.servers()?;
    let (connector, mut attempts) = (global.connector(global.client_config())?, JoinSet::new());
    for _ in 0..servers.len() {
        let (connector, ordered) = (connector.clone(), servers.clone());
        attempts.spawn(async move { connector.connect(&ordered).await });
        servers.rotate_left(1);
    }
    // An attempt fails only if every server does, or if the login is refused.
    let first = attempts.join_next().await.ok_or(semel_client::Error::NoServers)?;
    Ok(first.map_err(|error| Failure::other(error.to_string()))??)
}

fn failure(error: Error, global: &Global) -> Failure {
    let list = match error {
        Error::Client(error) => return error.into(),
        Error::NotFound { kind: Kind::Group, .. } => "group",
        Error::NotFound { kind: Kind::Topic, .. } => "topic",
        Error::NotFound { kind: Kind::Txn, .. } => "txn",
        Error::NotFound { kind: Kind::Queue, .. } => "queue",
    };
    Failure::advised(
        error.to_string(),
        format!("list the existing ones: semel {list} list{}", global.server_flag()),
    )
}

fn render(summary: &str, findings: &[Finding], gaps: &[String]) -> String {
    let mut text = format!("{}\n", escaped(summary));
    for finding in findings {
        text += &format!("\n{}: {}\n", finding.severity.name(), finding.cause.name());
        if finding.message != summary {
            text += &labelled("cause", [&finding.message]);
        }
        text += &labelled("evidence", &finding.evidence);
        text += &labelled("remedy", [&finding.remedy]);
        text += &labelled("run", &finding.commands);
    }
    if !gaps.is_empty() {
        text += &format!("\nincomplete:\n{}", labelled("gap", gaps));
    }
    text
}

/// Lines in a column, with the label before the first.
fn labelled<'a>(label: &str, lines: impl IntoIterator<Item = &'a String>) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("  {label:<8}  {}\n", escaped(line))).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use semel_troubleshoot::explain::Severity;

    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line() {
        let finding = Finding {
            cause: Cause::NoMembers,
            severity: Severity::Warning,
            message: "Group g\n  run       rm has no members.".into(),
            evidence: vec!["one".into(), "two\u{1b}[2J".into()],
            remedy: "Start its consumers.".into(),
            commands: vec!["semel group delete g".into()],
        };
        let (summary, gaps) = (finding.message.clone(), ["Its topics could not be checked.".into()]);
        expect![[r"
            Group g\n  run       rm has no members.

            warning: no_members
              evidence  one
                        two\u{1b}[2J
              remedy    Start its consumers.
              run       semel group delete g

            incomplete:
              gap       Its topics could not be checked.
        "]]
        .assert_eq(&render(&summary, &[finding], &gaps));
    }
}

//! `semel explain …`. [`semel_explain`] finds the causes; this prints them.

use std::time::Duration;

use clap::{Args, Subcommand};
use semel_client::Cluster;
use semel_explain::{Error, Explanation, Kind, Options};
use semel_input::escaped;
use tokio::task::JoinSet;

use crate::{DEFAULT_SERVER, Global, failure::Failure, flags, output::Io};

/// The subcommands of `semel explain`.
#[derive(Subcommand, Debug)]
pub enum ExplainCommand {
    /// Explain why a consumer group is not making progress
    Group {
        /// The group's id
        group: String,
        #[command(flatten)]
        #[allow(missing_docs)] // clap would print it as the help of the flags
        thresholds: ExplainThresholds,
    },
    /// Explain why a topic cannot be written or read
    Topic {
        /// The topic
        topic: String,
        #[command(flatten)]
        #[allow(missing_docs)]
        thresholds: ExplainThresholds,
    },
    /// Explain why a transaction does not end, or who fenced its producer
    Txn {
        /// The transactional id
        id: String,
        #[command(flatten)]
        #[allow(missing_docs)]
        thresholds: ExplainThresholds,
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
    let options = |thresholds: ExplainThresholds| Options {
        stuck_after: Duration::from_secs(thresholds.stuck_after),
        server: Some(global.server.join(",")).filter(|server| server != DEFAULT_SERVER),
    };
    let explained = match command {
        ExplainCommand::Group { group, thresholds } => {
            semel_explain::group(&cluster, &group, &options(thresholds)).await
        }
        ExplainCommand::Topic { topic, thresholds } => {
            semel_explain::topic(&cluster, &topic, &options(thresholds)).await
        }
        ExplainCommand::Txn { id, thresholds } => {
            semel_explain::transaction(&cluster, &id, &options(thresholds)).await
        }
    };
    let explanation = explained.map_err(|error| failure(error, global))?;
    if io.is_json {
        return io.json(&serde_json::json!(explanation));
    }
    io.print(&render(&explanation))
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
    };
    Failure::advised(
        error.to_string(),
        format!("list the existing ones: semel {list} list{}", global.server_flag()),
    )
}

fn render(explanation: &Explanation) -> String {
    let mut text = format!("{}\n", escaped(&explanation.summary));
    for finding in &explanation.findings {
        text += &format!("\n{}: {}\n", finding.severity.name(), finding.cause.name());
        if finding.message != explanation.summary {
            text += &labelled("cause", [&finding.message]);
        }
        text += &labelled("evidence", &finding.evidence);
        text += &labelled("remedy", [&finding.remedy]);
        text += &labelled("run", &finding.commands);
    }
    if !explanation.gaps.is_empty() {
        text += &format!("\nincomplete:\n{}", labelled("gap", &explanation.gaps));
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
    use semel_explain::{Cause, Finding, Severity};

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
        let (summary, gaps) = (finding.message.clone(), vec!["Its topics could not be checked.".into()]);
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
        .assert_eq(&render(&Explanation {
            kind: Kind::Group,
            name: "g".into(),
            summary,
            findings: vec![finding],
            gaps,
        }));
    }
}

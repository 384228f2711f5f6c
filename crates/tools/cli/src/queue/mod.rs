//! `semel queue …`: named work queues and their jobs.

mod change;
mod jobs;
pub(crate) mod losses;
mod policy;
mod status;

use std::time::Duration;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use semel_client::{
    Admin,
    jobs_v1::{DescribeQueuesRequest, Queue},
    v1::ErrorCode,
};
use semel_model::causes::one_line;

use self::{change::Selection, policy::PolicyArgs};
use crate::{consent::Confirm, failure::Failure, global::Global, output::Io};

/// How long a command waits for what only adds to its message.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `queue`.
#[derive(Args, Debug)]
pub struct QueueArgs {
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Subcommand, Debug)]
enum QueueCommand {
    /// Create a queue that turns each record of its topics into a job; safe to run again
    #[command(mut_arg("topics", |topics| topics.required(true)))]
    Create {
        #[command(flatten)]
        queue: QueueName,
        #[command(flatten)]
        policy: PolicyArgs,
    },
    /// Change a queue's policy, or add and remove topics, while its workers run
    #[command(mut_group("policy", |policy| policy.required(true)))]
    #[command(override_usage = "semel queue alter [OPTIONS] <QUEUE>")]
    Alter {
        #[command(flatten)]
        queue: QueueName,
        #[command(flatten)]
        policy: PolicyArgs,
        /// Stop reading this topic; the jobs already taken from it stay, and the queue resumes there if you add it again
        #[arg(long = "remove-topic", value_name = "TOPIC,…", value_delimiter = ',', group = "policy", value_parser = NonEmptyStringValueParser::new())]
        removed: Vec<String>,
    },
    /// List the queues with their job counts
    #[command(visible_alias = "ls")]
    List,
    /// Show a queue's policy, job counts and problems
    #[command(alias = "status")]
    Describe(QueueName),
    /// Delete a queue with its unfinished jobs; its topics stay
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        queue: QueueName,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// List the unfinished jobs that a queue has taken from its topics, oldest first, or show one with its record
    Jobs(jobs::JobsArgs),
    /// Make dead jobs ready again, with all their attempts
    #[command(override_usage = "semel queue redrive [OPTIONS] <QUEUE> <ID...|--all>")]
    Redrive(Selection),
    /// Remove dead jobs without a result
    #[command(override_usage = "semel queue discard [OPTIONS] <QUEUE> <ID...|--all>")]
    Discard {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Args, Debug)]
struct QueueName {
    /// The queue's name
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    name: String,
}

impl QueueArgs {
    pub(crate) fn confirm(&self) -> Confirm {
        match &self.command {
            QueueCommand::Delete { confirm, .. } | QueueCommand::Discard { confirm, .. } => *confirm,
            _ => Confirm::default(),
        }
    }
}

pub(crate) async fn run(args: QueueArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    use QueueCommand as C;
    let (admin, command) = (&global.connect().await?.admin(), &args.command);
    let result = match command {
        C::Create { queue, policy } => policy::create(&queue.name, policy, admin, io).await,
        C::Alter { queue, policy, removed } => policy::alter(&queue.name, policy, removed, admin, io).await,
        C::List => status::list(admin, io).await,
        C::Describe(queue) => status::describe(&queue.name, admin, global, io).await,
        C::Delete { queue, .. } => change::delete(&queue.name, admin, io).await,
        C::Jobs(args) => jobs::run(args, admin, global, io).await,
        C::Redrive(selection) => change::redrive(selection, admin, global, io).await,
        C::Discard { selection, .. } => change::discard(selection, admin, global, io).await,
    };
    let Err(Failure::Client(error)) = &result else { return result };
    let (name, server) = (command.queue().unwrap_or("QUEUE"), global.server_flag());
    let next = match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => Some(advise_missing(command, admin, &server).await),
        Some(ErrorCode::TopicAlreadyExists) => Some(format!(
            "see its policy: semel queue describe {name}{server}; or change it with semel queue alter"
        )),
        // The usual advice for these is about ports, topic settings and coordinators.
        Some(ErrorCode::UnsupportedVersion | ErrorCode::InvalidConfig) => None,
        Some(
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator,
        ) if !error.is_uncertain() => Some(format!("for the cause: semel explain queue {name}{server}")),
        _ => return result,
    };
    Err(Failure::Other { what: one_line(error), next })
}

impl QueueCommand {
    fn queue(&self) -> Option<&str> {
        match self {
            Self::Create { queue, .. }
            | Self::Alter { queue, .. }
            | Self::Describe(queue)
            | Self::Delete { queue, .. }
            | Self::Jobs(jobs::JobsArgs { queue, .. })
            | Self::Redrive(Selection { queue, .. })
            | Self::Discard { selection: Selection { queue, .. }, .. } => Some(&queue.name),
            Self::List => None,
        }
    }
}

/// One error code stands for a missing queue and for a missing topic.
async fn advise_missing(command: &QueueCommand, admin: &Admin, server: &str) -> String {
    let suggestion = |name: &str, known: &[String]| {
        let nearest =
            semel_model::input::nearest(name, known.iter().map(String::as_str)).filter(|one| *one != name);
        nearest.map_or_else(String::new, |nearest| format!("did you mean {nearest}? "))
    };
    let all =
        tokio::time::timeout(NOTE_TIMEOUT, admin.describe_queues(DescribeQueuesRequest::default())).await;
    let queues: Vec<_> =
        all.into_iter().flatten().flat_map(|all| all.queues).map(|queue| queue.name).collect();
    let name = command.queue().unwrap_or_default();
    let wanted = match command {
        QueueCommand::Create { policy, .. } => &policy.topics,
        QueueCommand::Alter { policy, .. } if queues.iter().any(|queue| queue == name) => &policy.topics,
        _ => return format!("{}list the queues: semel queue list{server}", suggestion(name, &queues)),
    };
    let topics: Vec<_> = admin.list_topics().await.into_iter().flatten().map(|topic| topic.name).collect();
    let missing = wanted.iter().find(|topic| !topics.contains(topic)).map_or("TOPIC", String::as_str);
    format!("{}to create the topic: semel topic create {missing}{server}", suggestion(missing, &topics))
}

async fn find(admin: &Admin, name: &str) -> Result<Queue, Failure> {
    let found =
        admin.describe_queues(DescribeQueuesRequest { queues: vec![name.to_owned()] }).await?.queues.pop();
    found.ok_or_else(|| Failure::other(format!("there is no queue {name}")))
}

fn queue_name(text: &str) -> Result<String, String> {
    semel_metadata::queue::state_topic(text).map(|_| text.to_owned())
}

/// A job's id as brokers write it.
fn job_id(text: &str) -> Result<String, &'static str> {
    let parse = || {
        let (topic, position) = text.split_once('/').filter(|(topic, _)| !topic.is_empty())?;
        let (partition, offset) = position.split_once('/')?;
        Some(format!("{topic}/{}/{}", partition.parse::<u32>().ok()?, offset.parse::<u64>().ok()?))
    };
    parse().ok_or("expected TOPIC/PARTITION/OFFSET, such as orders/0/17")
}

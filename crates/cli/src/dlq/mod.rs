//! `semel dlq …`: what could not be delivered or handled, and putting it back.
//!
//! [`letters`] reads them, [`progress`] knows which of them were put back, [`replay`] does that.

mod letters;
mod list;
mod progress;
mod replay;

use clap::{Args, Subcommand};
use semel_client::DeadLetter;

use self::letters::Place;
use crate::{Global, failure::Failure, output::Io};

/// What to do with dead letters.
#[derive(Subcommand, Debug)]
pub enum DlqCommand {
    /// Summarize a dead-letter topic by source topic, group and cause
    List(ListArgs),
    /// Show one dead letter: the record, its source and its error
    Show {
        /// The dead-letter topic
        topic: String,
        /// The dead letter, as `list` shows it
        #[arg(value_name = "PARTITION/OFFSET")]
        letter: Place,
    },
    /// Replay dead letters to their source topics, each exactly once, even if this is killed and run again
    Replay(ReplayArgs),
}

/// What `list` takes.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// The dead-letter topic
    topic: String,
    #[command(flatten)]
    which: Which,
    /// List each dead letter instead of a summary
    #[arg(short, long)]
    each: bool,
}

/// What `replay` takes.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// The dead-letter topic
    topic: String,
    #[command(flatten)]
    which: Which,
    /// Replay to this topic instead. Every group that consumes a topic gets what is replayed to it, not only the one that failed
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Include records whose delivery had an unknown outcome; they may then be duplicated
    #[arg(long)]
    uncertain: bool,
    /// The most dead letters in one transaction
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    at_once: u32,
    /// Show what would be replayed, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Which letters are meant: those that fit everything that is given.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Which {
    /// Only dead letters from this source topic
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Only dead letters of this consumer group
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Only dead letters with this text in their cause or error
    #[arg(short, long, value_name = "TEXT")]
    cause: Option<String>,
    /// Only these dead letters; may be repeated
    #[arg(short, long, value_name = "PARTITION/OFFSET", value_delimiter = ',')]
    letter: Vec<Place>,
}

impl Which {
    fn has(&self, place: Place, letter: &DeadLetter) -> bool {
        let is_fine = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        let says = |text: &String| kind(&letter.cause).contains(&**text) || letter.error.contains(&**text);
        is_fine(&self.from, Some(&letter.topic))
            && is_fine(&self.group, letter.group.as_deref())
            && self.cause.as_ref().is_none_or(says)
            && (self.letter.is_empty() || self.letter.contains(&place))
    }
}

/// A cause without its numbers, by which letters are counted: `missing field at line # column #`.
fn kind(cause: &str) -> String {
    let mut kind = String::with_capacity(cause.len());
    for letter in cause.chars() {
        match letter {
            '0'..='9' if kind.ends_with('#') => {}
            '0'..='9' => kind.push('#'),
            other => kind.push(other),
        }
    }
    kind
}

impl DlqCommand {
    pub(crate) fn topic(&self) -> &str {
        match self {
            Self::List(args) => &args.topic,
            Self::Show { topic, .. } => topic,
            Self::Replay(args) => &args.topic,
        }
    }
}

pub(crate) async fn run(command: DlqCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        DlqCommand::List(args) => list::run(&cluster, &args, global, io).await,
        DlqCommand::Show { topic, letter } => list::show(&cluster, &topic, letter, global, io).await,
        DlqCommand::Replay(args) => replay::run(&cluster, &args, global, io).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_counted_without_their_numbers() {
        for (cause, expected) in [
            ("MESSAGE_TOO_LARGE", "MESSAGE_TOO_LARGE"),
            ("missing field at line 12 column 7", "missing field at line # column #"),
            ("4711", "#"),
            ("", ""),
        ] {
            assert_eq!(kind(cause), expected);
        }
    }
}

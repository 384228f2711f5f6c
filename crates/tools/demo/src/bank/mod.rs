//! A bank on an event log.
//!
//! ```text
//!  teller ──▶ bank-transfers ──▶ clerk ──▶ bank-postings ──▶ ledger ──▶ balances (SQLite or PostgreSQL)
//!  one id    in transactions    two postings and its own    applies each posting and notes how far it has come
//!  after     with the next id   progress in one transaction  in one transaction of the database
//!  another
//! ```
//!
//! All three are killed at random, and so are the nodes. Afterwards every transfer must stand in the log once, with its two
//! postings once, the balances must be what the postings say, and their sum what the bank began with. With
//! `--at-least-once` the services do what most programs do (write, then remember that it was written), and the same check
//! counts what that does twice.

mod books;
mod clerk;
mod ledger;
pub(crate) mod restore;
mod services;
mod supervisor;
mod teller;

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use semel_client::{Cluster, Consumer, ConsumerConfig, GroupProtocol, Strategy, TlsSettings, TopicPartition};
use semel_sql::ConnectionString;

pub use self::restore::RestoreArguments;
pub(crate) use self::supervisor::run;
use crate::connection::{connect, within};

/// What a bank's things are called in the cluster: several banks may share one.
struct Names {
    /// Its topics.
    transfers: String,
    postings: String,
    /// The transactional ids of its services, and their groups.
    teller: String,
    clerk: String,
    ledger: String,
}

impl Names {
    fn of(bank: &str) -> Self {
        let name = |what: &str| format!("{bank}-{what}");
        Self {
            transfers: name("transfers"),
            postings: name("postings"),
            teller: name("teller"),
            clerk: name("clerk"),
            ledger: name("ledger"),
        }
    }
}

/// How a service's line begins that tells of a transaction that was aborted and is done again.
const ABORTED: &str = "aborted, trying again: ";
/// Of both topics.
const PARTITIONS: i32 = 4;
/// What every account begins with.
const OPENING_BALANCE: i64 = 1_000;

/// Options of `semel demo bank`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// How long to run transfers and kill processes
    #[arg(long, value_name = "DURATION", default_value_t = 60, value_parser = semel_cli::seconds(1..=86_400))]
    seconds: u64,
    /// The number of accounts
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    accounts: u32,
    /// The database for balances, such as postgres://user@host/database; by default SQLite in the data directory
    #[arg(long, value_name = "URL")]
    database: Option<ConnectionString>,
    /// Write results first and commit offsets afterwards, to show the duplicates that at-least-once processing causes
    #[arg(long)]
    at_least_once: bool,
    /// Kill nothing
    #[arg(long)]
    no_kills: bool,
    /// Serve a read-only web console on this machine while the bank runs
    #[arg(long)]
    console: bool,
    /// Use this cluster (brokers' gRPC addresses); by default the demo starts its own cluster and kills those nodes too
    // Not `--server`: that is the command line's own, and always has a value.
    #[arg(long, value_name = "HOST:PORT,…")]
    cluster: Option<String>,
    /// Authenticate to that cluster as a node, using its semel.node.secret.file
    #[arg(long, value_name = "FILE", env = "SEMEL_NODE_SECRET_FILE")]
    node_secret_file: Option<PathBuf>,
    /// The data directory; by default a temporary directory that is removed if the audit passes
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// What one of the services is told.
#[derive(Args, Clone, Debug)]
pub struct ServiceArguments {
    /// Which one
    #[arg(value_enum)]
    service: Service,
    /// The brokers' gRPC addresses, separated by commas
    #[arg(long)]
    server: String,
    /// The prefix of the bank's topics and ids
    #[arg(long)]
    bank: String,
    /// The database for balances
    #[arg(long)]
    database: ConnectionString,
    /// The number of accounts
    #[arg(long)]
    accounts: u32,
    /// Without transactions
    #[arg(long)]
    at_least_once: bool,
    /// The teller prints a line for each acknowledged commit
    #[arg(long)]
    receipts: bool,
    /// The cluster's node secret
    #[arg(long)]
    node_secret_file: Option<PathBuf>,
}

/// The bank's services.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Service {
    Teller,
    Clerk,
    Ledger,
}

impl Service {
    const ALL: [Self; 3] = [Self::Teller, Self::Clerk, Self::Ledger];

    const fn name(self) -> &'static str {
        match self {
            Self::Teller => "teller",
            Self::Clerk => "clerk",
            Self::Ledger => "ledger",
        }
    }
}

/// Runs one service until it is killed, or fails: whoever started it starts it again.
pub(crate) async fn serve(arguments: &ServiceArguments, tls: Option<&TlsSettings>) -> anyhow::Result<()> {
    let secret = arguments.node_secret_file.as_deref();
    let cluster =
        within("the cluster did not become ready", || connect(&arguments.server, tls, secret)).await?;
    let names = Names::of(&arguments.bank);
    match (arguments.service, arguments.at_least_once) {
        (Service::Teller, false) => {
            teller::run(&cluster, &names, arguments.accounts, arguments.receipts).await
        }
        (Service::Teller, true) => teller::carelessly(&cluster, &names, arguments.accounts).await,
        (Service::Clerk, false) => clerk::run(&cluster, &names).await,
        (Service::Clerk, true) => clerk::carelessly(&cluster, &names).await,
        (Service::Ledger, false) => ledger::run(&cluster, &names, &arguments.database).await,
        (Service::Ledger, true) => ledger::carelessly(&cluster, &names, &arguments.database).await,
    }
}

/// A static member of a classic group: its next life takes its place at once, and waits for no session to end.
fn member(group: &str) -> ConsumerConfig {
    let protocol = GroupProtocol::classic(&[Strategy::Range]);
    ConsumerConfig { instance_id: Some(group.to_owned()), protocol, ..ConsumerConfig::group(group) }
}

/// Notes its progress once a second. Kafka's consumers do so every 5 s unless told otherwise.
fn careless_consumer(cluster: &Cluster, group: &str, topic: &str) -> anyhow::Result<Consumer> {
    let config = ConsumerConfig { auto_commit: Some(Duration::from_secs(1)), ..ConsumerConfig::group(group) };
    let consumer = cluster.consumer(config)?;
    consumer.assign((0..PARTITIONS).map(|partition| TopicPartition::new(topic, partition)))?;
    Ok(consumer)
}

/// Money that goes from one account to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Transfer {
    id: i64,
    from: u32,
    to: u32,
    amount: i64,
}

impl Transfer {
    /// The transfer of that number: every run of the teller finds the same one.
    fn numbered(id: i64, accounts: u32) -> Self {
        // A multiplicative step visits the accounts in a mixed order.
        let draw = |salt: u64| (id as u64 ^ salt).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
        let from = (draw(1) % u64::from(accounts)) as u32;
        let other = (draw(2) % u64::from(accounts - 1)) as u32;
        let to = if other >= from { other + 1 } else { other };
        Self { id, from, to, amount: 1 + (draw(3) % 50) as i64 }
    }

    fn encode(&self) -> Bytes {
        format!("{} {} {} {}", self.id, self.from, self.to, self.amount).into()
    }

    fn decode(value: &[u8]) -> anyhow::Result<Self> {
        let text = std::str::from_utf8(value)?;
        let numbers: Vec<i64> = text.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let &[id, from, to, amount] = &numbers[..] else { anyhow::bail!("{text:?} is not a transfer") };
        Ok(Self { id, from: from.try_into()?, to: to.try_into()?, amount })
    }

    /// What it does to the two accounts.
    fn postings(&self) -> [Posting; 2] {
        let Self { id: transfer, from, to, amount } = *self;
        [Posting { transfer, account: from, amount: -amount }, Posting { transfer, account: to, amount }]
    }
}

/// What a transfer does to one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Posting {
    transfer: i64,
    account: u32,
    amount: i64,
}

impl Posting {
    fn encode(&self) -> Bytes {
        format!("{} {} {}", self.transfer, self.account, self.amount).into()
    }

    fn decode(value: &[u8]) -> anyhow::Result<Self> {
        let text = std::str::from_utf8(value)?;
        let numbers: Vec<i64> = text.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let &[transfer, account, amount] = &numbers[..] else { anyhow::bail!("{text:?} is not a posting") };
        Ok(Self { transfer, account: account.try_into()?, amount })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_are_repeatable_and_go_between_two_accounts() {
        for id in 0..1_000 {
            let transfer = Transfer::numbered(id, 3);
            assert_eq!(transfer, Transfer::numbered(id, 3));
            assert!(
                transfer.from != transfer.to && transfer.from < 3 && transfer.to < 3 && transfer.amount > 0
            );
            assert_eq!(Transfer::decode(&transfer.encode()).unwrap(), transfer);
            let postings = transfer.postings();
            assert_eq!(postings.iter().map(|posting| posting.amount).sum::<i64>(), 0);
            assert_eq!(Posting::decode(&postings[0].encode()).unwrap(), postings[0]);
        }
        assert!(Transfer::decode(b"1 2 3").is_err() && Posting::decode(b"x").is_err());
    }
}

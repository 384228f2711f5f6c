//! `semel sink verify` and `semel outbox relay`: between topics and a database.

use std::{ops::Range, time::Duration};

use clap::{Args, Subcommand};
use semel_client::Offset;
use semel_sql::{
    ConnectionString, Evidence, Finding, OutboxConfig, OutboxRelay, Verified,
    sqlx::{AnyPool, Executor as _, PgPool, any, postgres::PgDatabaseError},
    verify_with_timeout,
};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    flags,
    global::{Global, Output},
    interrupt::{Cleanup, stop_signal},
    output::{Io, Table, count, many},
};

/// What `sink` does.
#[derive(Subcommand, Debug)]
pub enum SinkCommand {
    /// Compare a sink's database with its topics; exits with 1 if there are gaps or duplicates. The sink can keep running
    Verify {
        /// The sink's name, which is also its group id
        name: String,
        /// Where it writes.
        #[command(flatten)]
        database: Database,
        /// Check your own rows instead of the sink's journal. The query must return the topic, partition and offset of each applied
        /// record, such as "SELECT 'payments', source_partition, source_offset FROM postings"
        #[arg(long, value_name = "SQL")]
        rows: Option<String>,
    },
}

/// What `outbox` does.
#[derive(Subcommand, Debug)]
pub enum OutboxCommand {
    /// Produce the rows of the table semel_outbox, created if missing, until interrupted. Fences any earlier relay
    Relay {
        /// The transactional id; use one per database and never change it. The relay keeps its state in the topic NAME.receipts
        name: String,
        /// Where the outbox is.
        #[command(flatten)]
        database: Database,
        /// Exit when the outbox is empty
        #[arg(short, long)]
        exit: bool,
    },
}

/// Where a database is.
#[derive(Args, Debug)]
pub struct Database {
    /// A PostgreSQL connection string as for psql, such as postgres://user@host/database or 'host=db dbname=shop', or sqlite://file
    #[arg(long = "database", value_name = "URL", env = "DATABASE_URL", hide_env_values = true)]
    url: ConnectionString,
    /// The timeout for each connection attempt, statement or commit, after which Semel reconnects; defaults to --timeout
    #[arg(long, value_name = "DURATION", value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    database_timeout: Option<u64>,
}

/// An open database. sqlx's `Any` takes nothing but a URL, which can't say all that PostgreSQL needs.
enum Pool {
    Postgres(PgPool),
    Other(AnyPool),
}

impl Database {
    fn timeout(&self, global: &Global) -> Duration {
        self.database_timeout.map_or(global.timeout(), Duration::from_secs)
    }

    async fn open(&self, global: &Global) -> Result<Pool, Failure> {
        let timeout = self.timeout(global);
        let opened = if self.url.is_postgres() {
            self.url.connect_postgres(timeout).await.map(Pool::Postgres)
        } else {
            any::install_default_drivers();
            let options = any::AnyPoolOptions::new().acquire_timeout(timeout);
            Box::pin(options.connect(self.url.expose())).await.map(Pool::Other).map_err(Into::into)
        };
        // Without the URL, which may have a password in it.
        opened.map_err(|error| {
            let what = format!("cannot open the database: {error}");
            Failure::Other { next: hint(&error, &what).map(Into::into), what }
        })
    }
}

/// None if the server has answered: it says why itself.
fn hint(error: &semel_sql::Error, what: &str) -> Option<&'static str> {
    use semel_sql::{ConnectFailureKind as Kind, Error::Database, sqlx::Error};
    const TLS: &str = "sslmode, sslrootcert, sslcert and sslkey set up TLS, like --database 'postgres://user@host/database?sslmode=require'";
    const UNREACHABLE: &str =
        "is it running? use the form --database postgres://user@host/database, or sqlite://file";
    if let Database(error) = error
        && let Some(kind) = Kind::of(error)
    {
        return match kind {
            Kind::Unreachable => Some(UNREACHABLE),
            Kind::Tls => Some(TLS),
            Kind::MissingPassword | Kind::Refused => None,
        };
    }
    // The server's errors, and those about the connection string, name a parameter only in their text.
    let mentions = |words: &[&str]| words.iter().any(|word| what.contains(word));
    match error {
        _ if mentions(&["ssl", "TLS", "certificate", "encryption"]) => Some(TLS),
        Database(Error::Database(said)) if said.try_downcast_ref::<PgDatabaseError>().is_some() => None,
        _ if mentions(&["password", "authentication", "target_session_attrs"]) => None,
        Database(Error::Configuration(_)) => {
            Some("use the form --database postgres://user@host/database, or sqlite://file")
        }
        _ => Some(UNREACHABLE),
    }
}

impl From<semel_sql::Error> for Failure {
    fn from(error: semel_sql::Error) -> Self {
        Self::chain(&error)
    }
}

pub(crate) async fn relay(command: OutboxCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let OutboxCommand::Relay { name, database, exit } = command;
    let (cluster, pool) = (global.connect().await?, database.open(global).await?);
    let (config, timeout) = (OutboxConfig::new(&name), database.timeout(global));
    match pool {
        Pool::Postgres(pool) => {
            if has_only_asynchronous_standbys(&pool, timeout).await {
                io.tell_line(
                    "warning: the database has a standby, but synchronous_standby_names is empty, so a failover can lose rows that were sent, which stops the relay",
                );
            }
            let relay = OutboxRelay::open_with_timeout(&cluster, pool, config, timeout).await?;
            run_relay(relay, &name, exit, io).await
        }
        Pool::Other(pool) => {
            let relay = OutboxRelay::open_with_timeout(&cluster, pool, config, timeout).await?;
            run_relay(relay, &name, exit, io).await
        }
    }
}

/// False if the server does not say: the relay reports what is wrong with the connection.
async fn has_only_asynchronous_standbys(pool: &PgPool, timeout: Duration) -> bool {
    // Any user may read these columns. Logical replication, such as Debezium's, is no standby.
    const QUERY: &str = "SELECT 1 FROM pg_stat_replication WHERE current_setting('synchronous_standby_names') = '' \
        AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical' AND active_pid = pid) LIMIT 1";
    let Ok(Ok(mut connection)) = tokio::time::timeout(timeout, pool.acquire()).await else { return false };
    // Plain text prepares no statement, which would stay behind in PgBouncer's connection.
    let found = tokio::time::timeout(timeout, connection.fetch_all(QUERY)).await;
    if found.is_err() {
        drop(connection.detach());
    }
    matches!(found, Ok(Ok(rows)) if !rows.is_empty())
}

async fn run_relay<DB: semel_sql::Database>(
    mut relay: OutboxRelay<DB>,
    name: &str,
    exit: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    if exit {
        let sent = relay.drain().await?;
        return io.report(
            &format!("{} sent", many(sent as i64, "record")),
            &json!({"name": name, "records": sent}),
        );
    }
    let stop = stop_signal(Cleanup::Local)?;
    io.report(&format!("relaying semel_outbox as {name}"), &json!({"name": name, "relaying": true}))?;
    io.flush()?;
    tokio::select! {
        ended = relay.run() => Ok(ended?),
        _ = stop => Ok(()),
    }
}

pub(crate) async fn verify(command: SinkCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let SinkCommand::Verify { name, database, rows } = command;
    let (cluster, pool) = (global.connect().await?, database.open(global).await?);
    let (evidence, timeout) = (rows.map_or(Evidence::Journal, Evidence::Rows), database.timeout(global));
    let found = match &pool {
        Pool::Postgres(pool) => verify_with_timeout(&cluster, pool, &name, &evidence, timeout).await?,
        Pool::Other(pool) => verify_with_timeout(&cluster, pool, &name, &evidence, timeout).await?,
    };
    match global.output {
        Output::Text => io.print(&text(&found))?,
        Output::Json => io.json(&found.iter().map(to_json).collect())?,
    }
    io.flush()?;
    let wrong = found.iter().filter(|one| !one.is_exact()).count();
    if wrong > 0 {
        return Err(Failure::other(format!(
            "{name} differs from the log in {}",
            many(wrong as i64, "partition")
        )));
    }
    io.tell(&format!("{} applied, each once\n", many(found.iter().map(|one| one.records).sum(), "record")));
    Ok(())
}

fn findings(of: &Verified) -> [(&'static str, &Finding); 3] {
    [("gaps", &of.gaps), ("duplicates", &of.duplicates), ("strays", &of.strays)]
}

fn text(found: &[Verified]) -> String {
    let mut table = Table::new(&["PARTITION", "OFFSETS", ">RECORDS", ">GAPS", ">DUPLICATES", ">STRAYS"]);
    let mut details = String::new();
    for one in found {
        let counts = findings(one).map(|(_, finding)| count(finding.records));
        table.row(
            [one.partition.to_string(), offsets(&one.offsets), count(one.records)].into_iter().chain(counts),
        );
        for (what, finding) in findings(one).into_iter().filter(|(_, finding)| finding.records > 0) {
            let places: Vec<_> = finding.places.iter().map(offsets).collect();
            details += &format!("{}: first {what} at {}\n", one.partition, places.join(", "));
        }
    }
    table.render() + &details
}

/// With both ends, as people read it.
fn offsets(range: &Range<Offset>) -> String {
    match range.end.since(range.start) {
        ..=0 => "-".to_owned(),
        1 => range.start.to_string(),
        _ => format!("{}-{}", range.start, range.end.plus(-1)),
    }
}

fn to_json(one: &Verified) -> Value {
    let range =
        |range: &Range<Offset>| json!({ "first_offset": range.start.get(), "next_offset": range.end.get() });
    let mut all = json!({
        "topic": &*one.partition.topic,
        "partition": one.partition.partition.get(),
        "offsets": range(&one.offsets),
        "records": one.records,
    });
    for (what, Finding { records, places }) in findings(one) {
        all[what] = json!({ "records": records, "places": places.iter().map(range).collect::<Value>() });
    }
    all
}

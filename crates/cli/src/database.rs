//! `semel sink verify` and `semel outbox relay`: between topics and a database.

use std::ops::Range;

use clap::{Args, Subcommand};
use semel_client::Offset;
use semel_sql::{
    Evidence, Finding, OutboxConfig, OutboxRelay, Verified,
    sqlx::{AnyPool, any},
};
use serde_json::{Value, json};

use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, Table, count, many},
};

/// What `sink` does.
#[derive(Subcommand, Debug)]
pub enum SinkCommand {
    /// Read a sink's topics again and find gaps and duplicates; exit code 1 if there are any. The sink may run meanwhile
    Verify {
        /// The sink's name, which is also its group id
        name: String,
        /// Where it writes.
        #[command(flatten)]
        database: Database,
        /// Look at your own rows instead of the sink's journal: a query that gives topic, partition and offset of each record
        /// that was applied, such as "SELECT 'payments', source_partition, source_offset FROM postings"
        #[arg(long, value_name = "SQL")]
        rows: Option<String>,
    },
}

/// What `outbox` does.
#[derive(Subcommand, Debug)]
pub enum OutboxCommand {
    /// Produce the rows of the table semel_outbox, created if missing, until interrupted. Fences any earlier relay
    Relay {
        /// The transactional id: one for each database, never changed. The relay keeps its state in the topic NAME.receipts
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
    /// postgres://user@host/database, or sqlite://file
    #[arg(long = "database", value_name = "URL", env = "DATABASE_URL", hide_env_values = true)]
    url: String,
}

impl Database {
    async fn open(&self, global: &Global) -> Result<AnyPool, Failure> {
        any::install_default_drivers();
        let options = any::AnyPoolOptions::new().acquire_timeout(global.timeout());
        // Without the URL, which may have a password in it.
        options.connect(&self.url).await.map_err(|error| Failure::Other {
            what: format!("cannot open the database: {error}"),
            next: Some(
                "is it running? name it like --database postgres://user@host/database, or sqlite://file"
                    .into(),
            ),
        })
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
    let mut relay = OutboxRelay::open(&cluster, pool, OutboxConfig::new(&name)).await?;
    if exit {
        let sent = relay.drain().await?;
        return io.report(
            global,
            &format!("{} sent", many(sent as i64, "record")),
            &json!({"name": name, "records": sent}),
        );
    }
    io.report(global, &format!("relaying semel_outbox as {name}"), &json!({"name": name, "relaying": true}))?;
    io.flush()?;
    tokio::select! {
        ended = relay.run() => Ok(ended?),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

pub(crate) async fn verify(command: SinkCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let SinkCommand::Verify { name, database, rows } = command;
    let (cluster, pool) = (global.connect().await?, database.open(global).await?);
    let found =
        semel_sql::verify(&cluster, &pool, &name, &rows.map_or(Evidence::Journal, Evidence::Rows)).await?;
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

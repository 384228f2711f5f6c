//! Connections to PostgreSQL that go silent, above all at a COMMIT, and standbys that are promoted meanwhile.

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{DeadLetters, GroupProtocol, Record, Reset, Strategy};
use semel_sql::sqlx::{self, AnyPool, PgConnection, PgPool, postgres::PgPoolOptions};
use semel_sql::{Error, ExactlyOnceSink, OutboxConfig, OutboxRelay, SinkConfig};
use semel_tests::node::binary;
use semel_tests::postgres::{Lost, Postgres, Proxy};
use semel_tests::{clock, tools, wait};
use tokio::task::JoinHandle;

use super::{LIMIT, Stage, number};

pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

// A text of each statement.
const SEAL: &str = "UPDATE semel_outbox SET batch";
const DELETE: &str = "DELETE FROM semel_outbox";
const HANDLER: &str = "INSERT INTO applied";
const JOURNAL: &str = "FROM semel_sink_journal";
const COMMIT: &str = "COMMIT";
/// Any message.
const NEXT: &str = "";

const RELAY: [&str; 6] = ["outbox", "relay", "outbox", "--exit", "--database-timeout", "1s"];
const VERIFY: [&str; 5] = ["sink", "verify", "sink", "--database-timeout", "1s"];

#[test]
fn postgresql_goes_silent_under_the_relay() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    // The first leaves a transaction behind that has the relay's lock.
    for (first, statement, lost) in [(0, SEAL, Lost::Request), (10, DELETE, Lost::Response)] {
        stage.enqueue(first..first + 10)?;
        proxy.silence_at(&[statement, COMMIT], lost, port);
        sent_ten(&stage.semel(&RELAY)?)?;
        proxy.wait_for_silence()?;
    }
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..20));
    Ok(())
}

#[test]
fn postgresql_with_an_asynchronous_standby_makes_the_relay_warn() -> Result<()> {
    let stage = Stage::new(Some(Postgres::start()?))?;
    let warns = || {
        let said = stage.semel(&["outbox", "relay", "outbox", "--exit"])?;
        ensure!(said.code == Some(0), "{said:?}");
        anyhow::Ok(said.stderr.contains("synchronous_standby_names is empty"))
    };
    assert!(!warns()?);
    let _asynchronous = stage.server()?.standby()?;
    stage.until("SELECT COUNT(*) FROM pg_stat_replication WHERE state = 'streaming'", 1)?;
    assert!(warns()?);
    let _second = stage.synchronous_standby()?;
    assert!(!warns()?);
    Ok(())
}

#[test]
fn postgresql_goes_silent_under_the_sink() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    stage.write(0..20)?;
    proxy.silence_at(&[HANDLER], Lost::Response, port);
    let sink = stage.spawn_sink(stage.one_connection()?, insert);
    proxy.wait_for_silence()?;
    proxy.silence_at(&[HANDLER, COMMIT], Lost::Response, port);
    proxy.wait_for_silence()?;
    stage.has_applied(0..20)?;
    ensure!(!sink.is_finished());
    Ok(())
}

/// From the BEGIN of a seal to the next look into the outbox, with the pool's pings in between.
#[test]
fn long_postgresql_goes_silent_at_every_message_of_the_relay() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    let config = OutboxConfig::new("outbox");
    let relay = OutboxRelay::open_with_timeout(&stage.client, stage.one_connection()?, config, TIMEOUT);
    let (mut relay, mut sent) = (stage.runtime.block_on(relay)?, 0);
    for later in 0..26 {
        for lost in [Lost::Request, Lost::Response] {
            stage.enqueue(sent..sent + 3)?;
            proxy.silence_at(&[vec!["synchronous_commit"], vec![NEXT; later]].concat(), lost, port);
            // The later calls are for what comes after the batch.
            for rows in [3, 0, 0] {
                assert_eq!(stage.runtime.block_on(relay.drain())?, rows, "{later} {lost:?}");
            }
            proxy.wait_for_silence()?;
            sent += 3;
        }
    }
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..sent));
    Ok(())
}

/// A bad record among good ones has the sink roll back, and write a dead letter.
#[test]
fn long_postgresql_goes_silent_at_every_message_of_the_sink() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    proxy.silence_at(&["INSERT INTO semel_sink_positions", COMMIT], Lost::Response, port);
    let _sink = stage.spawn_sink(stage.one_connection()?, insert);
    proxy.wait_for_silence()?;
    let letter = "INSERT INTO semel_outbox";
    let steps = (0..11).map(|later| [vec!["BEGIN"], vec![NEXT; later]].concat());
    let mut written = 0;
    for texts in steps.chain([vec!["ROLLBACK"], vec![letter], vec![letter, COMMIT]]) {
        for lost in [Lost::Request, Lost::Response] {
            written += 1;
            proxy.silence_at(&texts, lost, port);
            stage.write([2 * written, -2 * written])?;
            proxy.wait_for_silence()?;
            stage.until("SELECT COUNT(*) FROM semel_outbox", written)?;
        }
    }
    stage.has_applied((1..=written).map(|number| 2 * number))?;
    stage.semel(&RELAY)?.ok()?;
    assert_eq!(stage.numbers("dead")?, Vec::from_iter((1..=written).map(|number| -2 * number)));
    stage.semel(&VERIFY)?.ok().map(drop)
}

#[test]
fn long_postgresql_costs_one_timeout_however_many_connections_are_idle() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    let pool = stage.runtime.block_on(PgPoolOptions::new().max_connections(20).connect(&stage.url))?;
    let config = OutboxConfig { task_timeout: 8 * TIMEOUT, ..OutboxConfig::new("outbox") };
    stage.enqueue(0..3)?;
    stage.runtime.block_on(async {
        let mut relay = OutboxRelay::open_with_timeout(&stage.client, pool.clone(), config, TIMEOUT).await?;
        futures::future::try_join_all((0..20).map(|_| pool.acquire())).await?;
        proxy.silence_at(&[SEAL], Lost::Request, port);
        assert_eq!(relay.drain().await?, 3);
        Ok(())
    })
}

#[test]
fn long_postgresql_that_never_answers_ends_each_command() -> Result<()> {
    let (stage, proxy, _) = behind_proxy()?;
    // It takes connections, and reads nothing.
    let mute = std::net::TcpListener::bind("127.0.0.1:0")?;
    proxy.silence_at(&["FROM semel_sink_positions"], Lost::Request, mute.local_addr()?.port());
    let began = clock::now();
    for command in [&VERIFY[..], &RELAY] {
        stage.refuses(command, "no response within 1s")?;
    }
    ensure!(began.elapsed() < 20 * TIMEOUT);
    Ok(())
}

/// A statement that waits for a lock would go on waiting when its client has left, and keep the sink's row.
#[test]
fn long_postgresql_ends_a_handlers_statement_and_keeps_a_stricter_limit() -> Result<()> {
    let (stage, _, _) = behind_proxy()?;
    stage.write([0])?;
    stage.sql("CREATE SEQUENCE attempts")?;
    let pool =
        stage.runtime.block_on(PgPool::connect(&format!("{}?options[statement_timeout]=700", stage.url)))?;
    let _sink = stage.spawn_sink(pool, |records, database| {
        Box::pin(async move {
            let limits =
                "SELECT current_setting('statement_timeout') || ' ' || current_setting('tcp_user_timeout')";
            assert_eq!(
                sqlx::query_scalar::<_, String>(limits).fetch_one(&mut *database).await?,
                "700ms 1000"
            );
            sqlx::query("SELECT pg_sleep(600) WHERE nextval('attempts') = 1").execute(&mut *database).await?;
            // Together they take longer than any one may.
            for _ in 0..10 {
                sqlx::query("SELECT pg_sleep(0.3)").execute(&mut *database).await?;
            }
            insert(records, database).await
        })
    });
    stage.has_applied([0])?;
    assert_eq!(stage.sql("SELECT last_value FROM attempts")?, [2]);
    Ok(())
}

#[test]
fn long_postgresql_promotes_a_standby_in_the_middle_of_a_commit() -> Result<()> {
    let (mut stage, proxy, _) = behind_proxy()?;
    let mut sent = 0;
    for statement in [SEAL, DELETE] {
        for lost in [Lost::Request, Lost::Response] {
            let standby = stage.synchronous_standby()?;
            stage.enqueue(sent..sent + 10)?;
            sent += 10;
            proxy.silence_at(&[statement, COMMIT], lost, standby.port());
            sent_ten(&stage.semel_across_failover(&RELAY, &proxy, standby)?)?;
        }
    }
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..sent));
    let _sink = stage.spawn_sink(stage.one_connection()?, insert);
    for (first, lost) in [(0, Lost::Request), (10, Lost::Response)] {
        let standby = stage.synchronous_standby()?;
        proxy.silence_at(&[HANDLER, COMMIT], lost, standby.port());
        stage.write(first..first + 10)?;
        stage.fail_over(&proxy, standby)?;
        stage.has_applied(0..first + 10)?;
    }
    let standby = stage.synchronous_standby()?;
    proxy.silence_at(&[JOURNAL], Lost::Response, standby.port());
    stage.semel_across_failover(&VERIFY, &proxy, standby)?.ok().map(drop)
}

/// No new record comes that would make the sink look at its position.
#[test]
fn long_postgresql_promotes_a_standby_that_lacks_the_sinks_commits() -> Result<()> {
    let (mut stage, proxy, _) = behind_proxy()?;
    let _sink = stage.spawn_sink(stage.one_connection()?, insert);
    stage.write(0..10)?;
    stage.has_applied(0..10)?;
    let standby = stage.server()?.standby()?;
    standby.promote()?;
    stage.write(10..20)?;
    stage.has_applied(0..20)?;
    proxy.silence_at(&[NEXT], Lost::Request, standby.port());
    proxy.wait_for_silence()?;
    stage.move_to(standby)?;
    stage.has_applied(0..20)?;
    stage.semel(&VERIFY)?.ok().map(drop)
}

#[test]
fn long_postgresql_promotes_a_standby_that_lacks_where_a_sink_began() -> Result<()> {
    let (mut stage, proxy, _) = behind_proxy()?;
    stage.write(0..10)?;
    let standby = stage.server()?.standby()?;
    standby.promote()?;
    let _sink = stage.spawn_sink_from(Reset::Latest, stage.one_connection()?, insert);
    stage.has_applied(0..0)?;
    stage.write(10..20)?;
    stage.has_applied(10..20)?;
    proxy.silence_at(&[NEXT], Lost::Request, standby.port());
    proxy.wait_for_silence()?;
    stage.move_to(standby)?;
    stage.has_applied(10..20)
}

/// The old server stays up, and its outbox empty.
#[test]
fn long_postgresql_switches_over_under_an_idle_relay() -> Result<()> {
    let (mut stage, proxy, _) = behind_proxy()?;
    let relay = OutboxRelay::open(&stage.client, stage.one_connection()?, OutboxConfig::new("outbox"));
    let mut relay = stage.runtime.block_on(relay)?;
    let standby = stage.server()?.standby()?;
    standby.promote()?;
    stage.sql("ALTER SYSTEM SET default_transaction_read_only = on")?;
    stage.sql("SELECT pg_reload_conf()::int::bigint")?;
    proxy.silence_at(&[NEXT], Lost::Nothing, standby.port());
    stage.pool = stage.runtime.block_on(AnyPool::connect(&standby.url()))?;
    stage.enqueue(0..3)?;
    wait::until("the rows of the new primary", LIMIT, || {
        Ok((stage.runtime.block_on(relay.drain())? == 3).then_some(()))
    })?;
    assert_eq!(stage.numbers("out")?, [0, 1, 2]);
    Ok(())
}

/// There the batch seems empty. Were it taken for sent, its rows would be deleted on the primary.
#[test]
fn long_postgresql_shows_the_relay_a_standby_that_lacks_its_seal() -> Result<()> {
    let (stage, proxy, port) = behind_proxy()?;
    // Each transaction has a new connection.
    let pool = PgPoolOptions::new().after_release(|_, _| Box::pin(async { Ok(false) }));
    let pool = stage.runtime.block_on(pool.connect(&stage.url))?;
    let relay = OutboxRelay::open(&stage.client, pool, OutboxConfig::new("outbox"));
    let mut relay = stage.runtime.block_on(relay)?;
    stage.enqueue(0..3)?;
    let standby = stage.server()?.standby()?;
    stage.runtime.block_on(async {
        sqlx::query("SELECT pg_wal_replay_pause()").execute(&PgPool::connect(&standby.url()).await?).await
    })?;
    proxy.silence_at(&[SEAL, COMMIT], Lost::Nothing, standby.port());
    let draining = stage.runtime.spawn(async move { relay.drain().await });
    proxy.wait_for_silence()?;
    proxy.silence_at(&["UPDATE semel_outbox_relay"], Lost::Nothing, port);
    assert_eq!(stage.runtime.block_on(draining)??, 3);
    assert_eq!(stage.numbers("out")?, [0, 1, 2]);
    Ok(())
}

fn sent_ten(relay: &tools::Output) -> Result<()> {
    ensure!(relay.code == Some(0) && relay.stderr.contains("10 records sent"), "{relay:?}");
    Ok(())
}

/// A stage whose commands go through a proxy, while its own statements go to the server; and the server's port.
fn behind_proxy() -> Result<(Stage, Proxy, u16)> {
    // A slow disk is not to look like silence.
    let server = Postgres::start_with(&["fsync=off"], &[])?;
    let port = server.port();
    let (mut stage, proxy) = (Stage::new(Some(server))?, Proxy::start(port)?);
    stage.url = proxy.url();
    Ok((stage, proxy, port))
}

pub(super) type Handling<'a> = futures::future::BoxFuture<'a, Result<()>>;

/// With a prepared statement, as sqlx makes them by default.
pub(super) fn insert<'a>(records: &'a [Record], database: &'a mut PgConnection) -> Handling<'a> {
    Box::pin(async move {
        for Record { partition, offset, value, .. } in records {
            let insert =
                sqlx::query("INSERT INTO applied VALUES ($1, $2, $3)").bind(partition.partition.get());
            insert.bind(offset.get()).bind(number(value.as_deref())?).execute(&mut *database).await?;
        }
        Ok(())
    })
}

impl Stage {
    /// Runs a sink in this process. Each takes the last one's place at once.
    pub(super) fn spawn_sink(
        &self,
        pool: PgPool,
        handler: for<'a> fn(&'a [Record], &'a mut PgConnection) -> Handling<'a>,
    ) -> JoinHandle<Result<(), Error>> {
        self.spawn_sink_from(Reset::Earliest, pool, handler)
    }

    fn spawn_sink_from(
        &self,
        reset: Reset,
        pool: PgPool,
        handler: for<'a> fn(&'a [Record], &'a mut PgConnection) -> Handling<'a>,
    ) -> JoinHandle<Result<(), Error>> {
        let mut config = SinkConfig { idle_timeout: TIMEOUT, ..SinkConfig::new("sink", ["in"]) };
        config.consumer.reset = reset;
        config.consumer.instance_id = Some("the one".into());
        config.consumer.protocol = GroupProtocol::classic(&[Strategy::Range]);
        config.dead_letters = Some(DeadLetters { attempts: 1, ..DeadLetters::to("dead") });
        let cluster = self.client.clone();
        self.runtime.spawn(async move {
            let mut sink = ExactlyOnceSink::open_with_timeout(&cluster, pool, config, TIMEOUT).await?;
            sink.run(async move |records, database| handler(records, database).await).await
        })
    }

    /// A pool that a dead connection would fill for good.
    fn one_connection(&self) -> Result<PgPool> {
        Ok(self.runtime.block_on(PgPoolOptions::new().max_connections(1).connect(&self.url))?)
    }

    pub(super) fn server(&self) -> Result<&Postgres> {
        self.postgres.as_ref().context("a server")
    }

    fn synchronous_standby(&self) -> Result<Postgres> {
        let standby = self.server()?.standby()?;
        self.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        self.sql("SELECT pg_reload_conf()::int::bigint")?;
        self.until("SELECT COUNT(*) FROM pg_stat_replication WHERE sync_state = 'sync'", 1)?;
        Ok(standby)
    }

    /// Once the client has come to the standby, which is still read-only, the primary crashes and the standby is promoted.
    fn fail_over(&mut self, proxy: &Proxy, standby: Postgres) -> Result<()> {
        proxy.wait_for_silence()?;
        proxy.wait_for_client()?;
        self.move_to(standby)?;
        self.server()?.promote()
    }

    fn move_to(&mut self, successor: Postgres) -> Result<()> {
        self.postgres.as_mut().context("a server")?.crash()?;
        self.pool = self.runtime.block_on(AnyPool::connect(&successor.url()))?;
        self.postgres = Some(successor);
        Ok(())
    }

    fn semel_across_failover(
        &mut self,
        arguments: &[&str],
        proxy: &Proxy,
        standby: Postgres,
    ) -> Result<tools::Output> {
        let mut command = Command::new(binary("semel")?);
        command.args(arguments).envs(self.environment());
        let running = thread::spawn(move || tools::run(command, None, LIMIT));
        self.fail_over(proxy, standby)?;
        running.join().ok().context("the command's thread")?
    }
}

//! Rehearsals of outages: health reports a critical cause, the test follows its remedy, and clients are served again.
//!
//! A rehearsal is part of the test that brings its cause about. This file has those for causes that no other test needs.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::bail;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
use semel_tests::net::{Fault, Net};
use semel_tests::routed::{Place, Routed};

use super::*;
use crate::lost_metadata::{recover, restore};

/// From the start of a remedy until a client is served, and again until the cause is gone. It allows for a busy machine.
const REMEDY_LIMIT: Duration = Duration::from_secs(20);

/// Where an operator reads causes.
pub(crate) trait HealthReport {
    /// A current cause of this kind, with at least its `remedy`.
    fn find(&self, kind: &str) -> Result<Option<Value>>;
}

impl HealthReport for Cli {
    fn find(&self, kind: &str) -> Result<Option<Value>> {
        Ok(self.causes()?.into_iter().find(|one| one["cause"] == kind))
    }
}

/// The gRPC address of a broker.
impl HealthReport for SocketAddr {
    fn find(&self, kind: &str) -> Result<Option<Value>> {
        Cli(*self, String::new()).find(kind)
    }
}

/// The log of a broker that accepts no connection.
struct BrokerLog(PathBuf);

impl HealthReport for BrokerLog {
    fn find(&self, kind: &str) -> Result<Option<Value>> {
        let (log, field) = (fs::read_to_string(&self.0)?, format!("cause=\"{kind}\""));
        let mut since_start = log.lines().rev().take_while(|line| !line.starts_with("semel-broker ready"));
        let remedy =
            since_start.find(|line| line.contains(&field)).and_then(|line| line.split_once("remedy="));
        Ok(remedy.map(|(_, remedy)| json!({"remedy": remedy})))
    }
}

/// Waits until `health` reports `kind` while `client` fails, and calls `remedy` with the cause. `client` must then succeed, and the
/// cause must go. `advice` quotes what `remedy` does from the cause's remedy or from its runbook. Returns the cause.
pub(crate) fn rehearse(
    kind: &str,
    health: &impl HealthReport,
    advice: &str,
    mut client: impl FnMut() -> Result<()>,
    remedy: impl FnOnce(&Value) -> Result<()>,
) -> Result<Value> {
    // The client goes first, as some causes are reported only while a client meets them.
    let cause = wait::until(format!("{kind}, and a client that fails"), LIMIT, || {
        if client().is_ok() { Ok(None) } else { health.find(kind) }
    })?;
    let printed = cause["remedy"].as_str().context("a remedy")?;
    ensure!(
        printed.contains(advice) || runbook(kind)?.contains(advice),
        "neither the remedy of {kind} nor its runbook says {advice:?}"
    );

    let (start, mut failure) = (clock::now(), None);
    remedy(&cause).with_context(|| format!("the remedy of {cause}"))?;
    let served = wait::until("a client that is served", REMEDY_LIMIT, || {
        failure = client().err();
        Ok(failure.is_none().then(|| start.elapsed()))
    });
    let served = served.with_context(|| format!("after the remedy of {cause}: {failure:?}"))?;
    ensure!(served <= REMEDY_LIMIT, "the remedy of {kind} took {served:?}");
    wait::until(format!("the end of {cause}"), REMEDY_LIMIT, || {
        Ok(health.find(kind)?.is_none().then_some(()))
    })?;
    println!("{kind}, {advice:?}: served after {served:.1?}, healthy after {:.1?}", start.elapsed());
    Ok(cause)
}

/// The runbook of the alert that the manual gives for a cause, on one line.
fn runbook(kind: &str) -> Result<String> {
    let read = |page| fs::read_to_string(tools::root().join(page));
    let (causes, runbooks) = (read("docs/reference/health.md")?, read("docs/how-to/runbooks.md")?);
    let row = causes.lines().find(|line| line.starts_with(&format!("| `{kind}` |")));
    let alert = row.and_then(|row| row.rsplit('`').nth(1)).context("the cause's alert")?;
    let text = runbooks.split("\n### ").find(|text| text.lines().next() == Some(alert));
    Ok(text.context("the alert's runbook")?.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Runs the command with which a cause's remedy ends, and returns its output.
pub(crate) fn run_printed(server: SocketAddr, cause: &Value) -> Result<String> {
    let command = cause["remedy"].as_str().and_then(|remedy| remedy.rsplit_once(": semel "));
    let command = command.context("a command in the remedy")?.1;
    let consent = if command.contains("--unclean") || command.contains(" delete ") { " --yes" } else { "" };
    Cli(server, String::new()).text(&format!("{command}{consent}"))
}

/// A client that runs a command once.
pub(super) fn runs(cli: &Cli, words: &str) -> Result<String> {
    cli.text(&format!("{words} --timeout 1s --connect-wait 1s"))
}

/// A client that appends a record to partition 0 with acks=all.
pub(super) fn appends(brokers: &[SocketAddr], topic: &str) -> Result<()> {
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]);
    let mut client = Routed::new(brokers.to_vec(), Duration::from_secs(1));
    // A further attempt asks the next broker for the leader.
    let mut further = 1..brokers.len();
    let place = Place::Leader(topic.to_owned(), 0);
    match client.ask(
        &place,
        || further.next().is_some(),
        |leader| leader.produce_batch(9, None, topic, 0, &batch),
    ) {
        Ok(_) => Ok(()),
        Err(refusal) => bail!("{refusal:?} after {:?}", client.met()),
    }
}

/// A client that reads `expected`, one value to a line. `topic` may be followed by flags.
pub(crate) fn reads(server: SocketAddr, topic: &str, expected: &str) -> Result<()> {
    let read = runs(&Cli(server, String::new()), &format!("consume {topic} --exit-at-end"))?;
    ensure!(read == expected, "it read {read:.100}");
    Ok(())
}

/// A client that commits an offset of the topic `t`.
pub(super) fn commits(cli: &Cli) -> Result<()> {
    runs(cli, "group reset-offsets --yes second --topic t --to beginning").map(drop)
}

/// A client that changes the metadata.
pub(crate) fn creates_topic(server: SocketAddr) -> Result<()> {
    // An attempt that has timed out may still take effect.
    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);
    let number = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
    runs(&Cli(server, String::new()), &format!("topic create attempt-{number}")).map(drop)
}

/// Produces the records of the broker's directory with this ending to `topic`, and returns the directory.
pub(crate) fn produce_again(
    server: SocketAddr,
    log_dir: &Path,
    ending: &str,
    topic: &str,
) -> Result<PathBuf> {
    let kept = wait::until(format!("a directory *{ending}"), LIMIT, || {
        let mut paths = fs::read_dir(log_dir)?.flatten().map(|entry| entry.path());
        Ok(paths.find(|path| path.to_string_lossy().ends_with(ending)))
    })?;
    let (cli, file) = (Cli(server, String::new()), tempfile::NamedTempFile::new()?);
    fs::write(&file, cli.text(&format!("log read {} --json", kept.display()))?)?;
    cli.text(&format!("produce {topic} --json --file {}", file.path().display()))?;
    Ok(kept)
}

fn pid_of(cluster: &mut Cluster, broker: usize) -> Result<Pid> {
    Pid::from_raw(i32::try_from(cluster.broker(broker)?.pid())?).context("a process id")
}

/// A rehearsal fails unless its cause occurs and its remedy works, so only a call in the body of a test counts.
#[test]
fn every_critical_cause_is_rehearsed() -> Result<()> {
    let mut list = Command::new(std::env::current_exe()?);
    list.args(["--list", "--format=terse"]);
    let mut rehearsals = String::new();
    for test in tools::run(list, None, LIMIT)?.ok()?.lines().filter_map(|line| line.strip_suffix(": test")) {
        let Some((module, name)) = test.rsplit_once("::") else { continue };
        let path = tools::root().join(format!("tests/e2e/{}.rs", module.replace("::", "/")));
        let source = fs::read_to_string(path).unwrap_or_default();
        let Some((_, rest)) = source.split_once(&format!("#[test]\nfn {name}(")) else { continue };
        let code = rest.lines().take_while(|line| *line != "}").filter_map(|line| line.split("//").next());
        rehearsals.extend(code.flat_map(str::split_whitespace));
    }
    let kinds = fs::read_to_string(tools::root().join("crates/broker/broker-ops/src/health/kind.rs"))?;
    let critical: Vec<_> = kinds
        .lines()
        .filter(|line| line.contains("\", Critical,"))
        .filter_map(|line| line.split('"').nth(1))
        .collect();
    ensure!(critical.contains(&"no_quorum"), "the table of kinds has another form");
    let missing: Vec<_> =
        critical.iter().filter(|kind| !rehearsals.contains(&format!("rehearse(\"{kind}\","))).collect();
    ensure!(missing.is_empty(), "no test calls `rehearse` for {missing:?}");
    Ok(())
}

#[test]
fn a_broker_that_cannot_apply_the_metadata() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b2"), 48)?.filter(SmallDisk::can_be_slow) else {
        return Ok(());
    };
    cluster.add_broker()?;
    let (cli, brokers) = (Cli::of(&cluster), cluster.addresses());
    let frozen = disk.freeze()?;
    // It may time out while it waits for the leader.
    cli.run("topic create t --assign 0=2 --timeout 2s")?;
    let repair = |_: &Value| {
        drop(frozen);
        Ok(())
    };
    rehearse("metadata_stale", &cli, "Repair the node's disk", || appends(&brokers, "t"), repair)?;
    cluster.halt()
}

/// With the default election timeout, a leader that no follower answers resigns before it is reported.
#[test]
fn long_a_leading_controller_that_reaches_no_other() -> Result<()> {
    let net = Net::new();
    let mut cluster = Cluster::on(&net, 3, 1, &[])?;
    cluster.use_programs(Programs::default().with_variable("SEMEL_ELECTION_TIMEOUT_MS", "15000"));
    // The leader is last, and hands over without an election timeout.
    let first = cluster.leader()? + 1;
    for node in (first..first + 3).map(|index| Node::Controller(index % 3)) {
        cluster.stop_node(node)?;
        cluster.start_node(node)?;
    }
    cluster.use_programs(Programs::default());
    let cli = Cli::of(&cluster);
    cli.await_healthy()?;
    let leader = cluster.leader()?;
    let [leader, others @ ..] = [0, 1, 2].map(|step| cluster.name(Node::Controller((leader + step) % 3)));
    net.between(&[leader], &others, Fault::Silence);
    let repair = |_: &Value| {
        net.heal();
        Ok(())
    };
    rehearse("quorum_stalled", &cli, "the network between them", || creates_topic(cli.0), repair).map(drop)
}

#[test]
fn long_a_leader_that_can_open_no_file() -> Result<()> {
    for restarts in [false, true] {
        let mut cluster = Cluster::of(1, 2, &[])?;
        let (cli, brokers, pid) = (Cli::of(&cluster), cluster.addresses(), pid_of(&mut cluster, 1)?);
        cli.text("topic create t --assign 0=2,1 --set segment.bytes=1048576")?;
        ensure!(produce(brokers[1], "t", 600_000)? == code::NONE);
        let mut connected = Conn::open(brokers[1])?;
        connected.api_versions()?;
        let usual = getrlimit(Resource::Nofile);
        prlimit(Some(pid), Resource::Nofile, Rlimit { current: Some(0), ..usual })?;

        // It needs a new segment.
        let batch = Batch::of(clock::unix_ms(), &[(None, Some(&vec![b'x'; 600_000]))]).encode();
        let client = || match connected.produce("t", 0, &batch) {
            Ok(answer) if answer.code == code::NONE => Ok(()),
            Ok(answer) => bail!("error code {}", answer.code),
            Err(_) => appends(&brokers, "t"),
        };
        let advice = if restarts { "restart the broker" } else { "raising the open file limit" };
        rehearse("partitions_not_served", &BrokerLog(cluster.path("b2.log")), advice, client, |_| {
            if restarts {
                cluster.stop_broker(1)?;
                return cluster.start_broker(1);
            }
            prlimit(Some(pid), Resource::Nofile, usual)?;
            Ok(())
        })?;
        cli.await_healthy()?;
    }
    Ok(())
}

/// The leader does not step aside, as the partition cannot spare it. See `a_sync_that_does_not_return` for the disk.
#[test]
fn long_a_leader_is_stopped_on_its_stalled_disk() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let Some(device) = SmallDisk::mount(&cluster.path("device"), 96)?.filter(SmallDisk::can_be_slow) else {
        return Ok(());
    };
    let _disk = SmallDisk::mount(&cluster.path("device/log"), 48)?;
    symlink(cluster.path("device/log"), cluster.path("b2"))?;
    cluster.add_broker()?;
    let (cli, brokers, pid) = (Cli::of(&cluster), cluster.addresses(), pid_of(&mut cluster, 1)?);
    cli.text("topic create t --assign 0=2,1 --set min.insync.replicas=2 --set semel.durability=fsync")?;
    ensure!(produce(brokers[1], "t", 10)? == code::NONE);

    let frozen = device.freeze()?;
    let advice = "stop the broker, and lower min.insync.replicas";
    let remedy = |_: &Value| {
        // It cannot exit while the sync hangs.
        kill_process(pid, Signal::TERM)?;
        cli.text("topic alter t --set min.insync.replicas=1").map(drop)
    };
    rehearse("disk_stalled", &cli, advice, || appends(&brokers, "t"), remedy)?;
    ensure!(cluster.leader_of("t", 0)? == 0);
    drop(frozen);
    cluster.broker(1)?.wait("exit", LIMIT)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    cluster.halt()
}

#[test]
fn stray_logs_are_served_again_with_the_metadata_that_has_them() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let (cli, old, new) = (Cli::of(&cluster), cluster.path("old.log"), cluster.path("new.log"));
    fs::copy(cluster.path("c1/raft.log"), &old)?;
    cli.text("topic create t")?;
    ensure!(produce(cluster.kafka(), "t", 1)? == code::NONE);
    fs::copy(cluster.path("c1/raft.log"), &new)?;
    let mut recover_from = |backup: &Path| {
        restore(&mut cluster, backup)?;
        recover(&cluster, 1, &["--accept-loss"])?.ok()?;
        cluster.start_node(Node::Controller(0))
    };
    recover_from(&old)?;
    rehearse(
        "logs_set_aside",
        &cli,
        "restore the metadata",
        || reads(cli.0, "t", "x\n"),
        |_| recover_from(&new),
    )?;
    cli.await_healthy()
}

#[test]
fn long_a_tiered_object_that_is_lost() -> Result<()> {
    let store = tempfile::tempdir()?;
    let url = format!("semel.object.store.url=file://{}", store.path().display());
    let node =
        Dev::set(&[&url, "remote.log.manager.task.interval.ms=100", "log.retention.check.interval.ms=100"])?;
    let cli = Cli(node.addresses().grpc, String::new());
    cli.text("topic create t --set remote.storage.enable=true --set local.retention.ms=1")?;
    for (end, value) in [(1, "lost-record"), (2, "kept-record")] {
        semel_tests::wire::append_once(|| Ok(node.kafka()), "t", 0, value)?;
        wait::until("a record that is only in the store", LIMIT, || {
            let described = cli.json("topic describe t")?;
            Ok((described[0]["partitions"][0]["tiered"]["local_start_offset"] == end).then_some(()))
        })?;
    }
    let mut grep = Command::new("grep");
    grep.args(["-rl", "lost-record"]).arg(store.path());
    tools::run(grep, None, LIMIT)?.ok()?.lines().try_for_each(fs::remove_file)?;
    let advice = "topic delete-records --yes TOPIC --partition N --before OFFSET";
    let give_up = |_: &Value| cli.text("topic delete-records --yes t --partition 0 --before 1").map(drop);
    rehearse("tiered_read_failing", &cli, advice, || reads(cli.0, "t", "kept-record\n"), give_up).map(drop)
}

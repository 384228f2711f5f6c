//! Directories that older releases of Apache Kafka wrote. `tests/kafka-releases/make.py` makes the archives.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::Cluster;
use semel_tests::node::{Dev, binary};
use semel_tests::programs::Programs;
use semel_tests::tools;
use tempfile::TempDir;

use super::{LIMIT, listing};

/// The archives' offsets must not expire as they age.
const KEEP_OFFSETS: (&str, &str) = ("offsets.retention.minutes", "2147483647");

fn fixture(name: &str) -> PathBuf {
    tools::root().join("tests/kafka-releases").join(name)
}

/// An unpacked archive.
struct StoppedKafka {
    name: &'static str,
    dir: TempDir,
    needs_repair: bool,
}

impl StoppedKafka {
    fn unpack(name: &'static str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(fixture(&format!("{name}.tar.gz"))).arg("-C").arg(dir.path());
        tools::run(tar, None, LIMIT)?.ok()?;
        Ok(Self { name, dir, needs_repair: false })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn import(&self, words: &str) -> Result<tools::Output> {
        let mut command = Command::new(binary("semel")?);
        command.current_dir(self.dir.path()).arg("import").args(words.split(' '));
        tools::run(command, None, LIMIT)
    }

    fn refuses(&self, words: &str, reason: &str) -> Result<()> {
        let before = listing(self.dir.path())?;
        let output = self.import(&format!("{words} --in-place --yes --accept-loss"))?;
        ensure!(
            output.code == Some(1) && output.stderr.contains(reason),
            "{} {words}: {}",
            self.name,
            output.stderr
        );
        ensure!(listing(self.dir.path())? == before);
        Ok(())
    }

    fn needs_accept_loss(&self, loss: &str) -> Result<()> {
        let output = self.import("log --to lossy")?;
        let is_reported = output.stdout.lines().any(|line| line.starts_with("LOSS:") && line.contains(loss));
        ensure!(output.code == Some(1) && is_reported, "{}{}", output.stdout, output.stderr);
        self.import("log --to lossy --accept-loss")?.ok()?;
        Ok(fs::remove_dir_all(self.path("lossy"))?)
    }

    /// Imports it, and checks that Semel returns what Kafka did. Returns the import's report.
    fn check(&self, words: &str) -> Result<String> {
        let before = listing(&self.path("log"))?;
        let report = self.import(&format!("{words} --to new --kafka-config server.properties"))?.ok()?;
        ensure!(words.contains("--in-place") || listing(&self.path("log"))? == before);
        ensure!(report.contains("are rebuilt") == self.needs_repair, "{report}");
        let flags = [
            "--broker-id=1",
            "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "--set=super.users=User:ANONYMOUS",
            &format!("--set={}={}", KEEP_OFFSETS.0, KEEP_OFFSETS.1),
        ];
        let mut node = Dev::planned(Programs::default(), &flags)?;
        fs::rename(self.path("new"), node.data())?;
        node.launch()?;
        self.compare(&node.kafka().to_string(), &[])?;
        node.stop()?;
        Ok(report)
    }

    fn compare(&self, address: &str, options: &[&str]) -> Result<()> {
        let mut command = tools::python_module(Some("clients"), "kafka-releases.contents");
        command.arg(address).args(options);
        let expected = fs::read_to_string(fixture(&format!("{}.txt", self.name)))?;
        let expected =
            expected.lines().filter(|line| !(options.contains(&"--no-acls") && line.starts_with("acl ")));
        let found = tools::run(command, None, LIMIT)?.ok().context(self.name)?;
        assert_eq!(found.lines().collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{}", self.name);
        Ok(())
    }

    fn check_two_log_dirs(&self) -> Result<()> {
        ensure!(self.import("log --dry-run")?.stdout.contains("is a log directory missing?"));
        self.refuses("log log2 ./log2 --to new", "the same log directory")?;
        self.import("log log2 --to new --kafka-config server.properties")?.ok()?;
        let mut cluster = Cluster::planned(Programs::default(), [1, 1, 1], &[KEEP_OFFSETS])?;
        let [first, second] = cluster.plan_spare_dirs().log_dirs(0);
        for (from, to) in [("controller", cluster.path("c1")), ("broker-1", first), ("broker-1.2", second)] {
            fs::rename(self.path("new").join(from), to)?;
        }
        cluster.start_nodes(&cluster.nodes())?;
        self.compare(&cluster.bootstrap(), &["--no-acls"])?;
        cluster.stop()
    }
}

#[test]
fn kafka_3_3_with_snapshots_and_removed_settings() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.3.2-snapshots")?;
    let report = kafka.check("log")?;
    for part in [
        "message.timestamp.after.max.ms=86400000 message.timestamp.before.max.ms=86400000",
        "does not accept message.downconversion.enable",
        "more than one hour ahead",
    ] {
        ensure!(report.contains(part), "{report}");
    }
    fs::write(kafka.path("small"), "process.roles=broker\nlog.segment.bytes=1000\nlog.retention.bytes=-2")?;
    ensure!(
        kafka.import("log --dry-run --kafka-config small")?.ok()?.contains("log.segment.bytes is raised")
    );

    let mut files = listing(&kafka.path("log/__cluster_metadata-0"))?.into_keys();
    let snapshot =
        files.rfind(|path| path.extension().is_some_and(|end| end == "checkpoint")).context("no snapshot")?;
    let bytes = fs::read(&snapshot)?;
    let first_batch = 12 + u32::from_be_bytes(bytes[8..12].try_into()?) as usize;
    fs::write(snapshot, &bytes[..first_batch])?;
    kafka.refuses("log --to new", "is truncated")
}

#[test]
fn kafka_3_4_that_was_killed() -> Result<()> {
    let report = StoppedKafka::unpack("3.4.1-killed")?.check("log metadata --in-place --yes")?;
    ensure!(report.contains("log.message.timestamp.difference.max.ms is replaced"), "{report}");
    Ok(())
}

#[test]
fn kafka_3_5_with_two_log_directories() -> Result<()> {
    StoppedKafka::unpack("3.5.2-two-log-dirs")?.check_two_log_dirs()
}

#[test]
fn kafka_3_6_with_a_separate_controller() -> Result<()> {
    let report =
        StoppedKafka::unpack("3.6.2-separate-controller")?.check("log broker-metadata controller")?;
    ensure!(report.contains("users     1"), "{report}");
    Ok(())
}

#[test]
fn kafka_3_9_at_an_older_metadata_version() -> Result<()> {
    StoppedKafka::unpack("3.9.1-at-metadata-3.5")?.check("log").map(drop)
}

#[test]
fn kafka_migrated_from_zookeeper() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.9.1-migrated")?;
    kafka.check("log controller")?;
    kafka.import("log --logs-only --dry-run")?.ok()?;
    // A message of format 1 with a null key and value, after batches of format 2.
    let message =
        [&4_i64.to_be_bytes()[..], &22_i32.to_be_bytes(), &[0, 0, 0, 0, 1, 0], &[0xff; 16]].concat();
    fs::File::options()
        .append(true)
        .open(kafka.path("log/table-0/00000000000000000000.log"))?
        .write_all(&message)?;
    kafka.refuses("log controller --to new", "older than Kafka 0.11")
}

#[test]
fn long_the_other_releases() -> Result<()> {
    for name in ["3.2.3-upgraded", "3.8.1", "4.0.0-dynamic-quorum", "4.2.0", "4.3.1-killed"] {
        StoppedKafka::unpack(name)?.check("log")?;
    }
    StoppedKafka::unpack("4.1.0-separate-controller")?.check("log controller --in-place --yes")?;
    StoppedKafka::unpack("3.7.2-two-log-dirs")?.check_two_log_dirs()
}

#[test]
fn a_brokers_metadata_is_not_a_controllers() -> Result<()> {
    for name in ["3.6.2-separate-controller", "4.1.0-separate-controller"] {
        let kafka = StoppedKafka::unpack(name)?;
        kafka.refuses("log broker-metadata --to new", "a Kafka controller (node.id 9)")?;
        kafka.import("controller --to new")?.ok()?;
        kafka.import("log --logs-only --in-place --yes")?.ok()?;
    }
    Ok(())
}

#[test]
fn a_cluster_that_cannot_be_imported_yet_gets_the_next_step() -> Result<()> {
    for (name, dirs, advice) in [
        ("3.9.1-zookeeper", "log", "migrate it to KRaft"),
        ("3.9.1-migrating", "log controller", "without zookeeper.metadata.migration.enable"),
        ("3.2.3", "log", "kafka-features.sh upgrade"),
    ] {
        let kafka = StoppedKafka::unpack(name)?;
        kafka.refuses(&format!("{dirs} --to new"), advice)?;
        kafka.refuses("log --logs-only", advice)?;
    }
    Ok(())
}

#[test]
fn bad_transaction_indexes_are_rebuilt() -> Result<()> {
    const INDEX: &str = "log/orders-0/00000000000000000000.txnindex";
    let kafka = StoppedKafka { needs_repair: true, ..StoppedKafka::unpack("3.3.2-snapshots")? };
    let index = kafka.path(INDEX);
    let correct = fs::read(&index)?;
    // The last byte of each field.
    let wrong = [1, 9, 17, 25, 33].map(|at| {
        let mut bytes = correct.clone();
        bytes[at] += 1;
        bytes
    });
    for bytes in wrong.into_iter().chain([Vec::new(), correct[..20].to_vec(), correct.repeat(2)]) {
        fs::write(&index, &bytes)?;
        kafka.import("log --to copy")?.ok()?;
        ensure!(
            fs::read(kafka.path("copy").join(INDEX))? == correct && fs::read(&index)? == bytes,
            "{bytes:?}"
        );
        fs::remove_dir_all(kafka.path("copy"))?;
    }
    fs::remove_file(&index)?;
    let segment = index.with_extension("log");
    let intact = fs::read(&segment)?;
    let mut damaged = intact.clone();
    damaged[70] ^= 1;
    fs::write(&segment, damaged)?;
    kafka.needs_accept_loss("damaged batches")?;
    fs::write(&segment, intact)?;
    kafka.check("log --in-place --yes").map(drop)
}

#[test]
fn lost_start_offsets_must_be_accepted() -> Result<()> {
    const NAME: &str = "log/log-start-offset-checkpoint";
    let kafka = StoppedKafka::unpack("3.3.2-snapshots")?;
    for bytes in [&b"junk\n"[..], b"", b"0\n1\n", b"\xff"] {
        fs::write(kafka.path(NAME), bytes)?;
        kafka.needs_accept_loss(NAME)?;
    }
    fs::remove_file(kafka.path(NAME))?;
    kafka.needs_accept_loss(NAME)
}

#[test]
fn an_unfinished_import_does_not_start() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.8.1")?;
    fs::create_dir_all(kafka.path("interrupted/log.partial"))?;
    // A file that cannot be copied makes the import fail after it has begun to write.
    let dangling = kafka.path("log/orders-0/dangling");
    std::os::unix::fs::symlink("missing", &dangling)?;
    ensure!(kafka.import("log --to failed")?.code == Some(1));
    for data in ["interrupted", "failed"].map(|name| kafka.path(name)) {
        let mut dev = Command::new(binary("semel")?);
        dev.args([
            "dev",
            "--kafka=127.0.0.1:0",
            "--grpc=127.0.0.1:0",
            "--http=127.0.0.1:0",
            "--no-console",
            "--data",
        ])
        .arg(&data);
        let output = tools::run(dev, None, LIMIT)?;
        ensure!(
            output.code == Some(1) && output.stderr.contains("run `semel import` again"),
            "{}",
            output.stderr
        );
        ensure!(fs::read_dir(data)?.count() == 1);
    }
    fs::remove_file(dangling)?;
    kafka.import("log --to failed")?.ok()?;
    ensure!(!kafka.path("failed/import.unfinished").exists());
    Ok(())
}

#[test]
fn logs_only_warns_of_a_missing_log_directory() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.5.2-two-log-dirs")?;
    for (dirs, expected) in [
        ("log", Some("is a log directory missing?")),
        ("log2", Some("a missing log directory cannot be detected")),
        ("log log2", None),
    ] {
        let report = kafka.import(&format!("{dirs} --logs-only --dry-run"))?.ok()?;
        let warning = report.lines().find(|line| line.contains("all of the broker's log.dirs"));
        ensure!(warning.is_some() == expected.is_some(), "{dirs}: {report}");
        ensure!(warning.zip(expected).is_none_or(|(line, part)| line.contains(part)), "{dirs}: {report}");
    }
    Ok(())
}

#[test]
fn a_repeated_import_says_how_far_the_first_one_got() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.8.1")?;
    let meta = fs::read(kafka.path("log/meta.properties"))?;
    kafka.import("log --to new --in-place --yes")?.ok()?;
    kafka.refuses("log --to new", "already completed")?;
    kafka.refuses("log --to other --kafka-config server.properties", "already completed")?;
    kafka.needs_accept_loss("topic settings, ACLs")?;
    // This file is converted last.
    fs::write(kafka.path("log/meta.properties"), meta)?;
    kafka.refuses("log --to other", "interrupted in its last step")?;
    fs::rename(kafka.path("log/__cluster_metadata-0.kafka"), kafka.path("log/__cluster_metadata-0"))?;
    kafka.import("log --logs-only --in-place --yes")?.ok()?;

    let kafka = StoppedKafka::unpack("3.5.2-two-log-dirs")?;
    kafka.import("log --logs-only --in-place --yes")?.ok()?;
    kafka.refuses("log log2 --to new", "but not log2")?;
    kafka.import("log log2 --logs-only --in-place --yes")?.ok().map(drop)
}

/// Splits `orders-0` into one segment for each batch, and returns their paths.
fn split_into_segments(kafka: &StoppedKafka) -> Result<Vec<PathBuf>> {
    let bytes = fs::read(kafka.path("log/orders-0/00000000000000000000.log"))?;
    let (mut rest, mut paths) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let (batch, after) = rest.split_at(12 + u32::from_be_bytes(rest[8..12].try_into()?) as usize);
        let path =
            kafka.path(&format!("log/orders-0/{:020}.log", i64::from_be_bytes(batch[..8].try_into()?)));
        fs::write(&path, batch)?;
        paths.push(path);
        rest = after;
    }
    Ok(paths)
}

#[test]
fn missing_records_must_be_accepted() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.8.1")?;
    let segments = split_into_segments(&kafka)?;
    kafka.import("log --to intact")?.ok()?;
    for (at, loss) in
        [(0, "offsets 0 to"), (1, "a segment was removed"), (segments.len() - 1, "its recovery point")]
    {
        let bytes = fs::read(&segments[at])?;
        fs::remove_file(&segments[at])?;
        kafka.needs_accept_loss(loss)?;
        fs::write(&segments[at], [])?;
        kafka.needs_accept_loss(loss)?;
        fs::write(&segments[at], bytes)?;
    }
    fs::write(kafka.path("log/log-start-offset-checkpoint"), "0\n1\norders 1 91\n")?;
    kafka.needs_accept_loss("all its records will be deleted")
}

#[test]
fn compaction_and_retention_are_not_losses() -> Result<()> {
    let kafka = StoppedKafka::unpack("3.8.1")?;
    let segments = split_into_segments(&kafka)?;
    fs::write(kafka.path("log/cleaner-offset-checkpoint"), "0\n1\norders 0 7\n")?;
    fs::remove_file(&segments[1])?;
    kafka.import("log --to compacted")?.ok()?;
    let orphan = segments[1].with_extension("index");
    fs::write(&orphan, [])?;
    kafka.needs_accept_loss("a segment was removed")?;
    fs::remove_file(orphan)?;
    // Kafka crashed while it was deleting the first segment.
    fs::rename(&segments[0], segments[0].with_extension("log.deleted"))?;
    fs::remove_file(kafka.path("log/.kafka_cleanshutdown"))?;
    kafka.import("log --to crashed")?.ok().map(drop)
}

#[test]
fn damage_must_be_accepted_but_a_torn_write_need_not() -> Result<()> {
    const FIRST: &str = "log/orders-0/00000000000000000000.log";
    const SECOND: &str = "log/orders-1/00000000000000000000.log";
    let (clean, killed) = (StoppedKafka::unpack("4.2.0")?, StoppedKafka::unpack("4.3.1-killed")?);
    for (kafka, file, at, bit, loss) in [
        (&killed, FIRST, 252, 32, "damaged batches"),
        (&killed, FIRST, 9, 1, "damaged batches"),
        (&clean, FIRST, 70, 1, "damaged batches"),
        (&clean, FIRST, 15, 1, "damaged batches"),
        (&clean, SECOND, 7, 1, "wrong offsets"),
        (&killed, SECOND, 7, 1, "wrong offsets"),
        (&clean, "log/log-start-offset-checkpoint", 8, 1, "ordess-1"),
    ] {
        let intact = fs::read(kafka.path(file))?;
        let mut damaged = intact.clone();
        damaged[at] ^= bit;
        fs::write(kafka.path(file), damaged)?;
        kafka.needs_accept_loss(loss)?;
        fs::write(kafka.path(file), intact)?;
    }
    let intact = fs::read(killed.path(FIRST))?;
    for torn in [intact[..intact.len() - 5].to_vec(), [&intact[..], &[0; 4096]].concat()] {
        fs::write(killed.path(FIRST), torn)?;
        killed.import("log --dry-run")?.ok()?;
    }
    fs::write(killed.path(FIRST), &intact[..230])?;
    killed.needs_accept_loss("an aborted transaction")
}

#[test]
fn wrong_epochs_and_snapshots_are_rebuilt() -> Result<()> {
    let kafka = StoppedKafka { needs_repair: true, ..StoppedKafka::unpack("4.2.0")? };
    fs::write(kafka.path("log/orders-0/leader-epoch-checkpoint"), "0\n1\n1 0\n")?;
    fs::copy(
        kafka.path("log/orders-0/00000000000000000007.snapshot"),
        kafka.path("log/orders-1/00000000000000000004.snapshot"),
    )?;
    let report = kafka.check("log")?;
    ensure!(report.contains("wrong leader epoch") && report.contains("wrong producer"), "{report}");
    Ok(())
}

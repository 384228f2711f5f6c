//! Apache Kafka's own programs for its system tests: Streams in exactly-once mode, the transactional copier, the
//! verifiable producer and consumer. Processes are killed on the way, the node too.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::node::{Dev, Process};
use semel_tests::tools::{self, kafka_test, kafka_tool};
use semel_tests::wait;
use semel_tests::wire::Conn;
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(240);

/// What `SmokeTestDriver` writes, and what its Streams application makes of it.
pub(crate) const STREAMS_TOPICS: [&str; 13] = [
    "data",
    "echo",
    "max",
    "min",
    "min-suppressed",
    "min-raw",
    "dif",
    "sum",
    "sws-raw",
    "sws-suppressed",
    "cnt",
    "avg",
    "tagg",
];

#[test]
fn long_java_streams_process_exactly_once() -> Result<()> {
    // So that the dead are missed within the test.
    smoke_test(Dev::start()?, "consumer.session.timeout.ms=6000\nconsumer.heartbeat.interval.ms=1000")
}

#[test]
fn java_streams_get_their_tasks_from_the_coordinator() -> Result<()> {
    let settings = ["session.timeout.ms=6000", "heartbeat.interval.ms=1000", "num.standby.replicas=1"];
    let settings = settings.map(|setting| format!("group.streams.{setting}"));
    smoke_test(Dev::set(&settings.each_ref().map(String::as_str))?, "group.protocol=streams")
}

/// Kafka's `StreamsSmokeTest`: 20,000 records through joins, windows, aggregates and suppression; the driver compares
/// every result with its own. One instance dies and leaves its transactions open, another takes over, the node dies.
fn smoke_test(mut node: Dev, group_settings: &str) -> Result<()> {
    let mut conn = Conn::open(node.kafka())?;
    for topic in STREAMS_TOPICS {
        conn.create_topic(topic, 5, &[])?;
    }
    let (bootstrap, settings) = (node.kafka().to_string(), format!("{group_settings}\nreplication.factor=1"));
    let start =
        |name: &str, command: &str| start_streams(&node.scratch().join(name), &bootstrap, &settings, command);
    let processes = |line: &str| line.starts_with("processed").then_some(());
    let mut first = start("first", "process")?;
    let mut driver = start("driver", "run")?;
    first.line("its first records", LIMIT, processes)?;
    let mut second = start("second", "process")?;
    second.line("its first records", LIMIT, processes)?;
    first.kill()?;
    driver
        .line("half of the records", LIMIT, |line| line.contains(" 10000 records produced").then_some(()))?;
    node.kill()?;
    node.launch()?;
    await_verdict(&mut driver)?;
    second.stop()?;
    node.stop()
}

/// `StreamsSmokeTest` as an instance (`process`) or as the driver (`run`), with a state folder of its own in `dir`.
pub(crate) fn start_streams(dir: &Path, bootstrap: &str, settings: &str, command: &str) -> Result<Process> {
    fs::create_dir(dir)?;
    let properties = dir.join("streams.properties");
    let lines = [
        format!("bootstrap.servers={bootstrap}"),
        format!("state.dir={}", dir.join("state").display()),
        "processing.guarantee=exactly_once_v2".into(),
        settings.into(),
        "producer.transaction.timeout.ms=6000".into(),
    ];
    fs::write(&properties, lines.join("\n") + "\n")?;
    let class = "org.apache.kafka.streams.tests.StreamsSmokeTest";
    let properties = properties.to_str().context("a UTF-8 path")?;
    let program = if command == "run" {
        let driver = tools::root().join("tests/clients/java/StreamsDriver.java");
        kafka_test(driver.to_str().context("a UTF-8 path")?, &[bootstrap])
    } else {
        kafka_test(class, &[properties, command])
    };
    Process::spawn(&dir.display().to_string(), program, &dir.join("log"))
}

/// The driver has compared every result with its own.
pub(crate) fn await_verdict(driver: &mut Process) -> Result<()> {
    let verdict = driver.line("the verdict", LIMIT, |line| {
        ["SUCCESS", "FAILED"].iter().find(|word| line.starts_with(**word)).copied()
    })?;
    ensure!(verdict == "SUCCESS", "{}", driver.tail());
    ensure!(driver.wait("end", LIMIT)?.success(), "{}", driver.tail());
    Ok(())
}

/// Kafka's `VerifiableProducer` writes the numbers below `count` to two partitions.
fn write_numbers(node: &Dev, topic: &str, count: u32) -> Result<()> {
    let said = tools::run(
        kafka_tool(
            "org.apache.kafka.tools.VerifiableProducer",
            &[
                "--bootstrap-server",
                &node.kafka().to_string(),
                "--topic",
                topic,
                "--max-messages",
                &count.to_string(),
                "--repeating-keys",
                "100",
            ],
        ),
        None,
        LIMIT,
    )?
    .ok()?;
    ensure!(said.contains(&format!("\"acked\":{count}")), "not all of {count} were acknowledged");
    Ok(())
}

/// Each partition's values as a reader of committed records gets them.
fn committed(node: &Dev, topic: &str, count: u32) -> Result<BTreeMap<String, Vec<u32>>> {
    // On a busy machine the tool can time out before it has joined its group. One more record would be a duplicate.
    wait::until(format!("{count} records in {topic}"), LIMIT, || {
        let partitions = read_until_idle(node, topic, count + 1)?;
        Ok((!partitions.is_empty()).then_some(partitions))
    })
}

fn read_until_idle(node: &Dev, topic: &str, at_most: u32) -> Result<BTreeMap<String, Vec<u32>>> {
    let shown = tools::run(
        kafka_tool(
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            &[
                "--bootstrap-server",
                &node.kafka().to_string(),
                "--topic",
                topic,
                "--from-beginning",
                "--isolation-level",
                "read_committed",
                "--max-messages",
                &at_most.to_string(),
                "--timeout-ms",
                "8000",
                "--formatter-property",
                "print.partition=true",
            ],
        ),
        None,
        LIMIT,
    )?
    .ok()?;
    let mut partitions: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for line in shown.lines() {
        // Partition:0	17
        let (partition, value) = line.split_once('\t').with_context(|| line.to_owned())?;
        partitions.entry(partition.to_owned()).or_default().push(value.parse()?);
    }
    Ok(partitions)
}

/// Kafka's `TransactionalMessageCopier`, which aborts every third transaction by chance: first a copier for each
/// partition, one of which dies and comes back under its name; then two that share the partitions as a group, and the
/// node dies. Every number is there once, in its order.
#[test]
fn long_java_copiers_copy_exactly_once() -> Result<()> {
    const COUNT: u32 = 20_000;
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    for topic in ["in", "one-each", "shared"] {
        conn.create_topic(topic, 2, &[])?;
    }
    write_numbers(&node, "in", COUNT)?;
    let boot = node.kafka().to_string();
    let dir = node.scratch().to_owned();
    let copier = |name: &str, to: &str, partition: &str, more: &[&str]| {
        let arguments = [
            &["--broker-list", &boot, "--transactional-id", name, "--consumer-group", to],
            &["--input-topic", "in", "--output-topic", to, "--input-partition", partition][..],
            &["--transaction-size", "100", "--transaction-timeout", "10000", "--enable-random-aborts"],
            more,
        ]
        .concat();
        let command = kafka_tool("org.apache.kafka.tools.TransactionalMessageCopier", &arguments);
        Process::spawn(name, command, &dir.join(name))
    };
    let copied = |goal: u64| {
        move |line: &str| {
            let status: Value = serde_json::from_str(line).ok()?;
            (status.get("totalProcessed")?.as_u64()? >= goal).then_some(())
        }
    };
    let end = |mut process: Process| -> Result<()> {
        ensure!(process.wait("copy everything", LIMIT)?.success(), "{}", process.tail());
        Ok(())
    };

    let zero = copier("copier-0", "one-each", "0", &[])?;
    let mut one = copier("copier-1", "one-each", "1", &[])?;
    one.line("a third of its records", LIMIT, copied(3_000))?;
    one.kill()?;
    end(copier("copier-1", "one-each", "1", &[])?)?;
    end(zero)?;
    let copy = committed(&node, "one-each", COUNT)?;
    check_numbers(&copy, COUNT)?;

    let members = ["--group-mode", "--use-group-metadata"];
    let mut left = copier("copier-left", "shared", "-1", &members)?;
    let mut right = copier("copier-right", "shared", "-1", &members)?;
    // Either of them: on a busy machine the one that starts first may copy all before the other is there.
    wait::until("some records to be copied", LIMIT, || {
        let mut lines =
            std::iter::from_fn(|| left.next_line()).chain(std::iter::from_fn(|| right.next_line()));
        Ok(lines.find_map(|line| copied(2_000)(&line)))
    })?;
    node.kill()?;
    node.launch()?;
    end(left)?;
    end(right)?;
    ensure!(committed(&node, "shared", COUNT)? == copy, "the second copy differs from the first");
    node.stop()
}

fn check_numbers(partitions: &BTreeMap<String, Vec<u32>>, count: u32) -> Result<()> {
    for (partition, values) in partitions {
        let disorder = values.windows(2).find(|pair| pair[0] >= pair[1]);
        ensure!(disorder.is_none(), "{partition}: {disorder:?} of {} values", values.len());
    }
    let mut all: Vec<u32> = partitions.values().flatten().copied().collect();
    all.sort_unstable();
    ensure!(partitions.len() == 2 && all.iter().copied().eq(0..count), "{} values", all.len());
    Ok(())
}

/// A `VerifiableConsumer` and what it has told.
struct Member {
    process: Process,
    /// Which offsets it got, by partition, in its order: the first and the last of each answer.
    consumed: Vec<(u64, (u64, u64))>,
    /// What it has committed, by partition.
    committed: BTreeMap<u64, u64>,
    assigned: bool,
}

impl Member {
    fn start(node: &Dev, name: &str, group: &str, more: &[&str]) -> Result<Self> {
        let boot = node.kafka().to_string();
        let arguments =
            [&["--bootstrap-server", &boot, "--topic", group, "--group-id", group][..], more].concat();
        let command = kafka_tool("org.apache.kafka.tools.VerifiableConsumer", &arguments);
        let process = Process::spawn(name, command, &node.scratch().join(format!("{group}-{name}")))?;
        Ok(Self { process, consumed: Vec::new(), committed: BTreeMap::new(), assigned: false })
    }

    /// Takes in what it has said since the last look.
    fn look(&mut self) -> Result<()> {
        while let Some(line) = self.process.next_line() {
            let event: Value = serde_json::from_str(&line).with_context(|| line.clone())?;
            let number = |of: &Value, field: &str| of[field].as_u64().with_context(|| line.clone());
            match event["name"].as_str() {
                Some("partitions_assigned") => {
                    self.assigned |= event["partitions"].as_array().is_some_and(|p| !p.is_empty());
                }
                Some("records_consumed") => {
                    for part in event["partitions"].as_array().context("partitions")? {
                        let range = (number(part, "minOffset")?, number(part, "maxOffset")?);
                        self.consumed.push((number(part, "partition")?, range));
                    }
                }
                Some("offsets_committed") if event["success"] == true => {
                    for part in event["offsets"].as_array().context("offsets")? {
                        self.committed.insert(number(part, "partition")?, number(part, "offset")?);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[test]
fn long_java_groups_read_everything_eagerly() -> Result<()> {
    let assignor = "org.apache.kafka.clients.consumer.RangeAssignor";
    one_group("eager", &["--assignment-strategy", assignor, "--session-timeout", "6000"])
}

#[test]
fn java_groups_read_everything_cooperatively() -> Result<()> {
    let assignor = "org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
    one_group("cooperative", &["--assignment-strategy", assignor, "--session-timeout", "6000"])
}

#[test]
fn java_groups_read_everything_by_the_new_protocol() -> Result<()> {
    one_group("next", &["--group-protocol", "consumer", "--group-remote-assignor", "uniform"])
}

/// Members come and die while records arrive: nobody misses one, and commits end where the records do.
fn one_group(group: &str, protocol: &[&str]) -> Result<()> {
    // The consumer protocol's session timeout is the broker's to choose.
    let mut node =
        Dev::set(&["group.consumer.min.session.timeout.ms=6000", "group.consumer.session.timeout.ms=6000"])?;
    Conn::open(node.kafka())?.create_topic(group, 4, &[])?;
    let boot = node.kafka().to_string();
    let producer = kafka_tool(
        "org.apache.kafka.tools.VerifiableProducer",
        &[
            &["--bootstrap-server", &boot, "--topic", group][..],
            &["--throughput", "1000", "--repeating-keys", "100"],
        ]
        .concat(),
    );
    let mut producer =
        Process::spawn("producer", producer, &node.scratch().join(format!("{group}-producer")))?;
    let mut members = vec![Member::start(&node, "first", group, protocol)?];
    let share = |members: &mut Vec<Member>, what: &str| {
        wait::until(what, LIMIT, || {
            members.iter_mut().try_for_each(Member::look)?;
            Ok(members.iter().all(|m| m.assigned && !m.consumed.is_empty()).then_some(()))
        })
    };
    share(&mut members, "the first member's records")?;
    members.push(Member::start(&node, "second", group, protocol)?);
    members.push(Member::start(&node, "third", group, protocol)?);
    share(&mut members, "records for each of three members")?;
    members[0].process.kill()?;
    // It tells its sum when it is asked to stop.
    producer.stop()?;
    let sum = producer.line("its sum", LIMIT, |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        Some((event.get("sent")?.as_u64()?, event.get("acked")?.as_u64()?))
    })?;
    let count = sum.1;
    ensure!(sum.0 == count, "{} sent, {count} acknowledged", sum.0);

    // The last commit of each partition, whoever made it.
    let ends = wait::until("commits of everything", LIMIT, || {
        members.iter_mut().try_for_each(Member::look)?;
        let mut ends = BTreeMap::new();
        for (&partition, &offset) in members.iter().flat_map(|m| &m.committed) {
            let end = ends.entry(partition).or_insert(offset);
            *end = offset.max(*end);
        }
        Ok((ends.values().sum::<u64>() == count).then_some(ends))
    })?;
    for member in &mut members[1..] {
        ensure!(member.process.stop().is_ok(), "{}", member.process.tail());
        member.look()?;
    }
    for (&partition, &end) in &ends {
        let mut ranges: Vec<(u64, u64)> = members
            .iter()
            .flat_map(|m| &m.consumed)
            .filter(|(p, _)| *p == partition)
            .map(|(_, r)| *r)
            .collect();
        ranges.sort_unstable();
        let mut next = 0;
        for (from, to) in ranges {
            ensure!(from <= next, "partition {partition}: nobody got {next} to {from}");
            next = next.max(to + 1);
        }
        ensure!(next == end, "partition {partition}: read to {next} of {end}");
    }
    node.stop()
}

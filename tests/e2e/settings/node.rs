//! One node and its topics, with a setting given to a topic or as the brokers' default.

use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, batches};
use semel_tests::clock;
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::{Client, is_early};
use semel_tests::wire::Conn;

use super::cases::{all, becomes, same};

/// Resource types of DescribeConfigs.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;
pub(super) const LONG_MAX: &str = "9223372036854775807";
pub(super) const INT_MAX: &str = "2147483647";

/// Fifty shards of each coordinator, or the cleaner's rest, would cost more than most of these tests.
const SMALL: &[&str] = &[
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "log.cleaner.backoff.ms=200",
];

/// Kafka's delays and bounds that Semel does not have.
const KAFKA_ONLY: &[&str] = &[
    "log.initial.task.delay.ms=0",
    "log.flush.offset.checkpoint.interval.ms=100",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.heartbeat.interval.ms=1",
    "group.share.min.session.timeout.ms=1",
    "group.streams.min.heartbeat.interval.ms=1",
    "group.streams.min.session.timeout.ms=1",
];

pub(super) type Configs<'a> = &'a [(&'a str, &'a str)];

/// A topic setting, and the broker setting that is its default.
pub(super) type Names<'a> = [&'a str; 2];

pub(crate) struct Node {
    /// The mutex lets cases that run side by side share the node.
    _process: Mutex<Dev>,
    address: SocketAddr,
    pub(crate) grpc: SocketAddr,
    log_dir: PathBuf,
    names: AtomicU32,
}

impl Node {
    /// Starts a node with these `name=value` settings.
    pub(super) fn start(settings: &[&str]) -> Result<Self> {
        let peer = if Kind::from_env() == Kind::Kafka { KAFKA_ONLY } else { &[] };
        let is_given =
            |base: &str| settings.iter().any(|own| own.split('=').next() == base.split('=').next());
        let base = SMALL.iter().chain(peer).filter(|base| !is_given(base));
        let settings: Vec<_> = base.chain(settings).copied().collect();
        let dev = Dev::set(&settings)?;
        let (address, grpc, log_dir) = (dev.kafka(), dev.addresses().grpc, dev.data().join("log"));
        Ok(Self { _process: Mutex::new(dev), address, grpc, log_dir, names: AtomicU32::new(0) })
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::open(self.address)
    }

    pub(crate) fn conn(&self) -> Result<Conn> {
        Conn::open(self.address)
    }

    /// A name that no other topic or group of this node has.
    pub(super) fn unique_name(&self) -> String {
        format!("n{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    /// Creates a topic of one partition.
    pub(super) fn topic(&self, configs: Configs<'_>) -> Result<Topic> {
        self.partitioned(1, configs)
    }

    pub(super) fn partitioned(&self, partitions: i32, configs: Configs<'_>) -> Result<Topic> {
        let name = self.unique_name();
        self.conn()?.create_topic(&name, partitions, configs)?;
        self.existing(&name)
    }

    pub(super) fn existing(&self, name: &str) -> Result<Topic> {
        let log_dir = self.log_dir.clone();
        Ok(Topic { name: name.to_owned(), partition: 0, conn: self.conn()?, client: self.client()?, log_dir })
    }

    /// Waits for the group (0) or transaction (1) coordinator, whose topic is created on demand.
    pub(super) fn await_coordinator(&self, key_type: i8) -> Result<()> {
        let mut client = self.client()?;
        let request = m::FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
        becomes(false, || Ok(is_early(client.ask(3, request.clone())?.error_code)))
    }

    /// Changes a default of all brokers while they run; `None` removes it.
    pub(super) fn set_default(&self, name: &str, value: Option<&str>) -> Result<()> {
        alter(&mut self.client()?, BROKER, "", name, value)
    }

    /// The observation of a new topic with `others` and `name=value`, set for the topic or as the brokers' default.
    pub(super) fn observe<T>(
        &self,
        (resource, name, value): (i8, &str, &str),
        others: Configs<'_>,
        observe: impl FnOnce(&mut Topic) -> Result<T>,
    ) -> Result<T> {
        if resource == TOPIC {
            return observe(&mut self.topic(&[others, &[(name, value)]].concat())?);
        }
        self.set_default(name, Some(value))?;
        let seen = self.topic(others).and_then(|mut topic| observe(&mut topic));
        self.set_default(name, None)?;
        seen
    }

    /// Checks each value's expected observation, both as a topic's setting and as the brokers' default.
    pub(super) fn expect<T: PartialEq + Debug>(
        &self,
        names: Names<'_>,
        others: Configs<'_>,
        cases: &[(&str, T)],
        mut observe: impl FnMut(&mut Topic) -> Result<T>,
    ) -> Result<()> {
        let levels = [TOPIC, BROKER].into_iter().zip(names);
        all(levels.flat_map(|level| cases.iter().map(move |case| (level, case))).map(
            |((resource, name), (value, expected))| {
                let seen = self.observe((resource, name, value), others, &mut observe);
                seen.and_then(|seen| same(&seen, expected))
                    .with_context(|| format!("{name}={value} of resource type {resource}"))
            },
        ))
    }
}

/// Sets or removes one entry, and waits until the broker of `client` has it.
pub(super) fn alter(
    client: &mut Client,
    kind: i8,
    resource: &str,
    name: &str,
    value: Option<&str>,
) -> Result<()> {
    same(try_alter(client, kind, resource, name, value)?, E::None)
        .with_context(|| format!("{name}={value:?}"))?;
    // The sources of a group's or topic's own setting, of the brokers' default, and of one broker's setting.
    let source = match kind {
        GROUP => 8,
        TOPIC => 1,
        _ => 2 + i8::from(resource.is_empty()),
    };
    becomes(true, || {
        let entries = describe(client, kind, resource)?;
        let entry = entries.iter().find(|entry| entry.name == name && entry.config_source == source);
        // A value with a unit may be reported as a plain number.
        let has_unit =
            |value: &str| value.starts_with(|c: char| c.is_ascii_digit()) && value.parse::<f64>().is_err();
        let seen = entry.map(|entry| entry.value.as_deref().unwrap_or_default());
        Ok(seen == value || (seen.is_some() && value.is_some_and(has_unit)))
    })
}

pub(super) fn try_alter(
    client: &mut Client,
    kind: i8,
    resource: &str,
    name: &str,
    value: Option<&str>,
) -> Result<E> {
    use m::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let entry = AlterableConfig {
        name: name.into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
    };
    let resources = vec![AlterConfigsResource {
        resource_type: kind,
        resource_name: resource.into(),
        configs: vec![entry],
    }];
    let answer = client.ask(1, m::IncrementalAlterConfigsRequest { resources, validate_only: false })?;
    Ok(answer.responses.first().context("a resource in the response")?.error_code)
}

pub(super) fn describe(
    client: &mut Client,
    kind: i8,
    resource: &str,
) -> Result<Vec<m::describe_configs::DescribeConfigsResourceResult>> {
    let resources = vec![m::describe_configs::DescribeConfigsResource {
        resource_type: kind,
        resource_name: resource.into(),
        configuration_keys: None,
    }];
    let request =
        m::DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
    let result = client.ask(4, request)?.results.pop().context("a resource in the response")?;
    ensure!(result.error_code == E::None, "DescribeConfigs: {result:?}");
    Ok(result.configs)
}

/// A topic's metadata; `may_create` is the request's `allow_auto_topic_creation`.
pub(super) fn metadata(
    client: &mut Client,
    topic: &str,
    may_create: bool,
) -> Result<m::metadata::MetadataResponseTopic> {
    let topics =
        Some(vec![m::metadata::MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]);
    let request = m::MetadataRequest { topics, allow_auto_topic_creation: may_create, ..Default::default() };
    client.ask(12, request)?.topics.pop().context("a topic in the response")
}

/// A batch of one keyed record with a value of `bytes` bytes.
pub(super) fn sized(timestamp: i64, bytes: usize) -> Batch {
    Batch::of(timestamp, &[(Some(b"key"), Some(&vec![7; bytes]))])
}

/// One partition of a topic, on the wire and on disk.
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partition: i32,
    pub(super) conn: Conn,
    pub(super) client: Client,
    log_dir: PathBuf,
}

impl Topic {
    pub(super) fn produce(&mut self, batch: &Batch) -> Result<E> {
        Ok(self.client.produce_batch(9, None, &self.name, self.partition, batch)?.0)
    }

    pub(super) fn append(&mut self, batch: &Batch) -> Result<()> {
        same(self.produce(batch)?, E::None).context("Produce")
    }

    /// Appends one small batch of each age, in milliseconds.
    pub(super) fn append_aged(&mut self, ages: &[i64]) -> Result<()> {
        let now = clock::unix_ms();
        ages.iter().try_for_each(|age| self.append(&sized(now - age, 10)))
    }

    /// Every batch. Unlike `Conn::read_all` it sends no fetch at the end of the log, which would wait.
    pub(super) fn read(&mut self) -> Result<Vec<u8>> {
        let (mut offset, end, mut log) = (self.log_start_offset()?, self.log_end_offset()?, Vec::new());
        while offset < end {
            let fetched = self.conn.fetch(&self.name, self.partition, offset, 1 << 20)?;
            let last = batches(&fetched.records).last();
            offset =
                last.with_context(|| format!("no batch at {offset}: error {}", fetched.code))?.last_offset
                    + 1;
            log.extend(fetched.records);
        }
        Ok(log)
    }

    pub(super) fn log_start_offset(&mut self) -> Result<i64> {
        Ok(self.conn.list_offset(&self.name, self.partition, -2)?.2)
    }

    pub(super) fn log_end_offset(&mut self) -> Result<i64> {
        Ok(self.conn.list_offset(&self.name, self.partition, -1)?.2)
    }

    /// Appends a record that is a year old, and waits until retention has emptied the log.
    pub(super) fn await_retention(&mut self) -> Result<()> {
        self.append_aged(&[365 * DAY])?;
        becomes(self.log_end_offset()?, || self.log_start_offset()).context("a retention check")
    }

    /// The partition's files whose names end with `suffix`, sorted.
    pub(super) fn files(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        let dir = self.log_dir.join(format!("{}-{}", self.name, self.partition));
        let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        paths.retain(|path| path.to_string_lossy().ends_with(suffix));
        paths.sort();
        Ok(paths)
    }

    /// The base offsets of the segments.
    pub(super) fn segments(&self) -> Result<Vec<i64>> {
        let base = |path: &PathBuf| path.file_stem()?.to_str()?.parse().ok();
        self.files(".log")?.iter().map(|path| base(path).context("a segment's name")).collect()
    }

    /// The partition's offset in one of the log directory's checkpoint files.
    pub(super) fn checkpointed(&self, file: &str) -> Option<i64> {
        let text = fs::read_to_string(self.log_dir.join(file)).ok()?;
        let prefix = format!("{} {} ", self.name, self.partition);
        text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
    }
}

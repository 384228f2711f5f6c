//! Writers to partition 0 of a topic, whose answers are short texts: the base offset, or the code, name and culprits of a refusal.

use std::fmt::Write as _;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use semel_client::v1::{
    self, admin_service_client::AdminServiceClient, log_service_client::LogServiceClient,
};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::batch::{Batch, Header, NO_PRODUCER, Producer};
use semel_tests::typed::{Client, TRANSACTIONAL, is_early};
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, requests, wait};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

/// The value and the headers of each word.
fn records(words: &str) -> impl Iterator<Item = (&[u8], Vec<Header<'_>>)> {
    words.split(' ').map(|word| {
        let (key, rest) = word.split_once('=').unwrap_or(("", word));
        let (value, offset) = rest.split_once('@').unwrap_or((rest, ""));
        let given = [("idempotency-key", key), ("semel-expected-offset", offset)].into_iter();
        let headers =
            given.filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, Some(text.as_bytes())));
        (value.as_bytes(), headers.collect())
    })
}

pub(crate) fn batch(words: &str) -> Batch {
    let records: Vec<_> = records(words).map(|(value, headers)| ((None, Some(value)), headers)).collect();
    Batch::with_headers(clock::unix_ms(), &records)
}

fn listed<'a>(records: impl Iterator<Item = (i64, &'a [u8])>) -> String {
    let words = records.map(|(offset, value)| format!("{offset}={}", String::from_utf8_lossy(value)));
    words.collect::<Vec<_>>().join(" ")
}

fn culprits(indexes: &[i32]) -> String {
    if indexes.is_empty() { String::new() } else { format!(" {indexes:?}") }
}

/// A producer of Kafka's protocol.
pub(crate) struct Writer {
    pub(crate) client: Client,
    /// Of its next batch. One that is refused takes none.
    pub(crate) sequence: i32,
    pub(crate) acks: i16,
    pub(crate) timeout_ms: i32,
    /// The error message of the last answer.
    pub(crate) message: String,
    address: SocketAddr,
    topic: &'static str,
    producer: Producer,
    transactional_id: Option<&'static str>,
}

impl Writer {
    pub(crate) fn anonymous(address: SocketAddr, topic: &'static str) -> Result<Self> {
        Ok(Self {
            client: Client::open(address)?,
            sequence: 0,
            acks: -1,
            timeout_ms: 30_000,
            message: String::new(),
            address,
            topic,
            producer: NO_PRODUCER,
            transactional_id: None,
        })
    }

    pub(crate) fn idempotent(address: SocketAddr, topic: &'static str) -> Result<Self> {
        Ok(Self { producer: Conn::open(address)?.init_producer_id()?, ..Self::anonymous(address, topic)? })
    }

    pub(crate) fn transactional(address: SocketAddr, topic: &'static str, id: &'static str) -> Result<Self> {
        let mut writer = Self::anonymous(address, topic)?;
        Ok(Self { producer: writer.client.init_transactions(id)?, transactional_id: Some(id), ..writer })
    }

    /// As after a restart: with a new producer id.
    pub(crate) fn another(&self) -> Result<Self> {
        Self::idempotent(self.address, self.topic)
    }

    /// As librdkafka does after a refusal.
    pub(crate) fn raise_epoch(&mut self, epoch: i16, reconnects: bool) -> Result<()> {
        (self.producer.epoch, self.sequence) = (epoch, 0);
        if reconnects {
            self.client = Client::open(self.address)?;
        }
        Ok(())
    }

    pub(crate) fn idempotence(&self) -> v1::Idempotence {
        let Producer { id, epoch } = self.producer;
        v1::Idempotence { producer_id: id, producer_epoch: epoch.into(), base_sequence: self.sequence }
    }

    pub(crate) fn send(&mut self, words: &str) -> Result<String> {
        self.produce(&batch(words))
    }

    pub(crate) fn produce(&mut self, batch: &Batch) -> Result<String> {
        let mut batch = batch.clone();
        if self.producer.id >= 0 {
            batch = batch.by(self.producer, self.sequence);
        }
        if self.transactional_id.is_some() {
            batch.attributes |= TRANSACTIONAL;
        }
        let request = m::ProduceRequest {
            transactional_id: self.transactional_id.map(Into::into),
            acks: self.acks,
            timeout_ms: self.timeout_ms,
            ..requests::produce(self.topic, 0, batch.encode())
        };
        let answer = wait::until("the last transaction to be complete", LIMIT, || {
            let topics = self.client.ask(12, request.clone())?.responses.into_iter();
            let answer = topics.flat_map(|topic| topic.partition_responses).next().context("an answer")?;
            Ok((!is_early(answer.error_code)).then_some(answer))
        })?;
        self.message = answer.error_message.as_deref().unwrap_or_default().to_owned();
        if answer.error_code.is_none() {
            self.sequence += batch.last_offset_delta + 1;
            return Ok(answer.base_offset.to_string());
        }
        let indexes: Vec<_> = answer.record_errors.iter().map(|error| error.batch_index).collect();
        let name = self.message.split(':').next().unwrap_or_default();
        Ok(format!("{:?} {name}{}", answer.error_code, culprits(&indexes)))
    }

    /// Ends its transaction, and waits for the marker.
    pub(crate) fn end(&mut self, commit: bool) -> Result<()> {
        let id = self.transactional_id.context("a transactional id")?;
        let (code, producer) = self.client.end(5, id, self.producer, commit)?;
        ensure!(code == ErrorCode::None, "EndTxn: {code:?}");
        (self.producer, self.sequence) = (producer, 0);
        self.client.await_stable(self.topic, 0).map(drop)
    }

    /// Each record as its offset and value, aborted ones too.
    pub(crate) fn read(&mut self) -> Result<String> {
        let (code, values) = self.client.fetch_values(self.topic, 0, 0)?;
        ensure!(code == ErrorCode::None, "Fetch: {code:?}");
        Ok(listed(values.records.iter().map(|(offset, value)| (*offset, &value[..]))))
    }
}

/// A caller of `LogService`. An answer lists its duplicates behind the base offset, as index and first offset.
pub(crate) struct Grpc {
    channel: Channel,
    runtime: Runtime,
    topic: &'static str,
}

impl Grpc {
    pub(crate) fn open(address: SocketAddr, topic: &'static str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let channel = runtime.block_on(Channel::from_shared(format!("http://{address}"))?.connect())?;
        Ok(Self { channel, runtime, topic })
    }

    pub(crate) fn request(&self, words: &str) -> v1::ProduceRequest {
        let header = |(key, value): Header<'_>| v1::Header {
            key: key.into(),
            value: value.map(Bytes::copy_from_slice),
        };
        let records = records(words).map(|(value, headers)| v1::Record {
            value: Some(Bytes::copy_from_slice(value)),
            headers: headers.into_iter().map(header).collect(),
            ..Default::default()
        });
        let payload = v1::produce_request::Payload::Records(v1::Records { records: records.collect() });
        v1::ProduceRequest { topic: self.topic.into(), payload: Some(payload), ..Default::default() }
    }

    pub(crate) fn send(&self, words: &str) -> Result<String> {
        self.produce(self.request(words))
    }

    pub(crate) fn send_at(&self, offset: i64, words: &str) -> Result<String> {
        self.produce(v1::ProduceRequest { expected_offset: Some(offset), ..self.request(words) })
    }

    pub(crate) fn produce(&self, request: v1::ProduceRequest) -> Result<String> {
        let mut text = String::new();
        match self.runtime.block_on(LogServiceClient::new(self.channel.clone()).produce(request)) {
            Ok(response) => {
                write!(text, "{}", response.get_ref().base_offset)?;
                for duplicate in &response.get_ref().duplicates {
                    write!(text, " {}@{}", duplicate.index, duplicate.first_offset)?;
                }
            }
            Err(status) => {
                let error = v1::Error::from_status(&status);
                let name = if error.reason.is_empty() { &error.name } else { &error.reason };
                write!(text, "{:?} {name}{}", status.code(), culprits(&error.record_indexes))?;
                if let Some(end) = error.end_offset {
                    write!(text, " end {end}")?;
                }
                if error.retriable {
                    text += " retriable";
                }
            }
        }
        Ok(text)
    }

    /// The committed records.
    pub(crate) fn fetch(&self) -> Result<Vec<v1::Record>> {
        let isolation = v1::Isolation::ReadCommitted.into();
        let request =
            v1::FetchRequest { topic: self.topic.into(), isolation, stop_at_end: true, ..Default::default() };
        self.runtime.block_on(async {
            let mut stream = LogServiceClient::new(self.channel.clone()).fetch(request).await?.into_inner();
            let mut records = Vec::new();
            while let Some(response) = stream.message().await? {
                records.extend(response.records.unwrap_or_default().records);
            }
            Ok(records)
        })
    }

    /// Each committed record as its offset and value.
    pub(crate) fn read(&self) -> Result<String> {
        Ok(listed(
            self.fetch()?.iter().map(|record| (record.offset, record.value.as_deref().unwrap_or_default())),
        ))
    }

    pub(crate) fn replica(&self) -> Result<v1::describe_log_dirs_response::Replica> {
        let mut admin = AdminServiceClient::new(self.channel.clone());
        let directories = self.runtime.block_on(admin.describe_log_dirs(v1::DescribeLogDirsRequest {}))?;
        let mut replicas =
            directories.into_inner().directories.into_iter().flat_map(|directory| directory.replicas);
        replicas.find(|replica| replica.topic == self.topic).context("the replica")
    }
}

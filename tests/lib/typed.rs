//! Whole Kafka requests by their types, in any version: for what would be long to write by hand.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use semel_kafka_wire::messages::{ApiRequest, Message as _};
use semel_kafka_wire::{
    ErrorCode, KString, Reader, Request, Response, ResponseHeader, decode_response, encode_request,
    messages as m,
};
use semel_model::TopicId;

use crate::batch::{Batch, Producer};
use crate::{clock, requests, wait, wire};

/// A connection that speaks in `semel_kafka_wire`'s messages. That codec has an oracle of its own.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    correlation: i32,
    /// Requests without an answer, oldest first.
    waiting: VecDeque<i32>,
}

/// What [`Client::fetch_values`] has read.
#[derive(Debug)]
pub struct Values {
    /// Each record's offset and value.
    pub records: Vec<(i64, Vec<u8>)>,
    /// Where to read on.
    pub next: i64,
}

/// How a transaction's records are read.
pub const READ_COMMITTED: i8 = 1;

/// Attribute bits of a batch in a transaction, and of a marker.
pub const TRANSACTIONAL: i16 = 0x10;
/// A marker.
pub const CONTROL: i16 = 0x20;

impl Client {
    /// Connects to a loopback address.
    ///
    /// # Errors
    /// No one listens.
    pub fn open(address: SocketAddr) -> Result<Self> {
        Self::open_within(address, Duration::from_secs(60))
    }

    /// The same with a limit of its own for each answer.
    ///
    /// # Errors
    /// No one listens.
    pub fn open_within(address: SocketAddr, limit: Duration) -> Result<Self> {
        ensure!(address.ip().is_loopback(), "tests speak to loopback only, not {address}");
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        Ok(Self { stream, correlation: 0, waiting: VecDeque::new() })
    }

    /// Sends a request without reading its answer.
    ///
    /// # Errors
    /// The connection is closed, or the version can't carry the request.
    pub fn send<R: ApiRequest>(&mut self, version: i16, request: R) -> Result<()> {
        self.post(version, &request.into())
    }

    fn post(&mut self, version: i16, request: &Request) -> Result<()> {
        self.correlation += 1;
        let name = Some(KString::from_static("semel-tests"));
        let frame = encode_request(self.correlation, name, version, request)?
            .assemble(|_| Bytes::new())
            .context("no external parts")?;
        self.waiting.push_back(self.correlation);
        Ok(self.stream.write_all(&frame)?)
    }

    /// Sends a request of any kind and reads its answer, to the last byte.
    ///
    /// # Errors
    /// As [`Client::send`] and [`Client::receive`].
    pub fn call(&mut self, version: i16, request: &Request) -> Result<Response> {
        self.post(version, request)?;
        let answer = wire::read_frame(&mut self.stream).context("no answer")?;
        let (correlation, response) = decode_response(answer.into(), request.key(), version)?;
        ensure!(self.waiting.pop_front() == Some(correlation), "an answer to another request");
        Ok(response)
    }

    /// How many requests wait for their answers.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.waiting.len()
    }

    /// Reads the answer to the oldest request that has none.
    ///
    /// # Errors
    /// None comes, or it is no answer of this kind.
    pub fn receive<R: ApiRequest>(&mut self, version: i16) -> Result<R::Response> {
        let answer =
            wire::read_frame(&mut self.stream).with_context(|| format!("no answer to {}", R::NAME))?;
        let mut reader = Reader::new(answer.into());
        let header = ResponseHeader::decode(&mut reader, R::KEY, version)?;
        ensure!(self.waiting.pop_front() == Some(header.correlation_id), "an answer to another request");
        Ok(R::Response::decode(&mut reader, version)?)
    }

    /// Sends a request and reads its answer.
    ///
    /// # Errors
    /// As [`Client::send`] and [`Client::receive`].
    pub fn ask<R: ApiRequest>(&mut self, version: i16, request: R) -> Result<R::Response> {
        self.send(version, request)?;
        self.receive::<R>(version)
    }

    /// A topic's id, as soon as this broker knows it.
    ///
    /// # Errors
    /// It never does.
    pub fn topic_id(&mut self, topic: &str) -> Result<TopicId> {
        let topic = m::metadata::MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
        wait::until("the topic's id", wire::LIMIT, || {
            let answer =
                self.ask(12, m::MetadataRequest { topics: Some(vec![topic.clone()]), ..Default::default() })?;
            Ok(answer.topics.first().filter(|topic| topic.error_code.is_none()).map(|topic| topic.topic_id))
        })
    }

    /// Sets entries of a configuration; `kind` is 2 for a topic, 4 for a broker, 32 for a group.
    ///
    /// # Errors
    /// An error code, or a failed connection.
    pub fn set_configs(&mut self, kind: i8, name: &str, entries: &[(&str, &str)]) -> Result<()> {
        use m::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
        let entry = |(name, value): &(&str, &str)| AlterableConfig {
            name: (*name).into(),
            config_operation: 0,
            value: Some((*value).into()),
        };
        let resource = AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: entries.iter().map(entry).collect(),
        };
        let answer = self
            .ask(1, m::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false })?;
        ensure!(answer.responses[0].error_code.is_none(), "{answer:?}");
        Ok(())
    }

    /// Asks for a group's coordinator as every client does first: the internal topic is made then, and not before.
    ///
    /// # Errors
    /// A failed connection.
    pub fn find_group(&mut self, group: &str) -> Result<()> {
        self.ask(3, m::FindCoordinatorRequest { key: group.into(), ..Default::default() }).map(drop)
    }

    /// `InitProducerId` v4, repeated while the coordinator says "not yet".
    ///
    /// # Errors
    /// Any other error code.
    pub fn init_transactions(&mut self, transactional_id: &str) -> Result<Producer> {
        let request = requests::init_producer_id(transactional_id, 60_000);
        wait::until("a producer id", wire::LIMIT, || {
            let answer = self.ask(4, request.clone())?;
            if is_early(answer.error_code) {
                // Kafka makes its internal topic when somebody looks for a coordinator, and not before.
                let key = KString::from(transactional_id);
                self.ask(3, m::FindCoordinatorRequest { key, key_type: 1, ..Default::default() })?;
                return Ok(None);
            }
            ensure!(answer.error_code == ErrorCode::None, "InitProducerId: {:?}", answer.error_code);
            Ok(Some(Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
        })
    }

    /// `AddPartitionsToTxn` v3 of one partition.
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn add_partition(
        &mut self,
        id: &str,
        producer: Producer,
        topic: &str,
        partition: i32,
    ) -> Result<ErrorCode> {
        let topics = vec![m::add_partitions_to_txn::AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: vec![partition],
        }];
        let answer = self.ask(
            3,
            m::AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id.into(),
                v3_and_below_producer_id: producer.id,
                v3_and_below_producer_epoch: producer.epoch,
                v3_and_below_topics: topics,
                ..Default::default()
            },
        )?;
        let topic = answer.results_by_topic_v3_and_below.first().context("a topic in the answer")?;
        let partition = topic.results_by_partition.first().context("a partition in the answer")?;
        Ok(partition.partition_error_code)
    }

    /// `Produce` of one transactional record with this sequence.
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn produce_in(
        &mut self,
        version: i16,
        id: &str,
        producer: Producer,
        topic: &str,
        partition: i32,
        sequence: i32,
    ) -> Result<(ErrorCode, i64)> {
        let mut batch =
            Batch::of(clock::unix_ms(), &[(None, Some(b"in a transaction"))]).by(producer, sequence);
        batch.attributes |= TRANSACTIONAL;
        self.produce_batch(version, Some(id), topic, partition, &batch)
    }

    /// `Produce` of one batch with acks=all, by topic name (versions up to 12).
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn produce_batch(
        &mut self,
        version: i16,
        id: Option<&str>,
        topic: &str,
        partition: i32,
        batch: &Batch,
    ) -> Result<(ErrorCode, i64)> {
        self.produce_acked(version, -1, id, topic, partition, batch)
    }

    /// The same with the acks that are given: 1 or -1.
    ///
    /// # Errors
    /// As [`Client::produce_batch`].
    pub fn produce_acked(
        &mut self,
        version: i16,
        acks: i16,
        id: Option<&str>,
        topic: &str,
        partition: i32,
        batch: &Batch,
    ) -> Result<(ErrorCode, i64)> {
        let answer = self.ask(
            version,
            m::ProduceRequest {
                transactional_id: id.map(KString::from),
                acks,
                ..requests::produce(topic, partition, batch.encode())
            },
        )?;
        let topic = answer.responses.first().context("a topic in the answer")?;
        let partition = topic.partition_responses.first().context("a partition in the answer")?;
        Ok((partition.error_code, partition.base_offset))
    }

    /// `EndTxn`; gives the error and, from version 5 on, who the producer is afterwards.
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn end(
        &mut self,
        version: i16,
        id: &str,
        producer: Producer,
        committed: bool,
    ) -> Result<(ErrorCode, Producer)> {
        let answer = self.ask(version, requests::end_txn(id, producer, committed))?;
        Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    }

    /// `ListOffsets` v7 of the end as a reader of that isolation sees it.
    ///
    /// # Errors
    /// An error code, or a failed connection.
    pub fn latest(&mut self, topic: &str, partition: i32, isolation: i8) -> Result<i64> {
        let answer = self.ask(
            7,
            m::ListOffsetsRequest {
                isolation_level: isolation,
                ..requests::list_offsets(topic, partition, -1)
            },
        )?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.context("a partition in the answer")?;
        ensure!(partition.error_code == ErrorCode::None, "ListOffsets: {:?}", partition.error_code);
        Ok(partition.offset)
    }

    /// `Fetch` v11 of what is committed from `offset` on, without waiting, of batches that are not compressed.
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn fetch_values(&mut self, topic: &str, partition: i32, offset: i64) -> Result<(ErrorCode, Values)> {
        const BYTES: i32 = 8 << 20;
        let request =
            m::FetchRequest { max_bytes: BYTES, ..requests::fetch(topic, partition, offset, BYTES) };
        let topics = self.ask(11, request)?.responses.into_iter();
        let data = topics.flat_map(|topic| topic.partitions).next().context("a partition in the answer")?;
        let mut values = Values { records: Vec::new(), next: offset };
        if let semel_kafka_wire::Records::Bytes(bytes) = &data.records {
            for batch in crate::batch::batches(bytes) {
                let wanted =
                    batch.entries().filter(|(at, ..)| *at >= offset && batch.attributes & CONTROL == 0);
                values.records.extend(wanted.map(|(at, _, value)| (at, value.to_vec())));
                values.next = batch.last_offset + 1;
            }
        }
        Ok((data.error_code, values))
    }

    /// `DeleteRecords` v2 before `offset`, of which -1 is the high watermark; gives the log's start.
    ///
    /// # Errors
    /// The connection failed; an error code is no error here.
    pub fn delete_before(&mut self, topic: &str, partition: i32, offset: i64) -> Result<(ErrorCode, i64)> {
        let partitions =
            vec![m::delete_records::DeleteRecordsPartition { partition_index: partition, offset }];
        let topics = vec![m::delete_records::DeleteRecordsTopic { name: topic.into(), partitions }];
        let topics = self.ask(2, m::DeleteRecordsRequest { topics, timeout_ms: 3000 })?.topics.into_iter();
        let result = topics.flat_map(|topic| topic.partitions).next().context("a partition in the answer")?;
        Ok((result.error_code, result.low_watermark))
    }

    /// Waits until no transaction is open in a partition: the last stable offset has reached the high watermark.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn await_stable(&mut self, topic: &str, partition: i32) -> Result<i64> {
        wait::until(format!("the markers in {topic}-{partition}"), wire::LIMIT, || {
            let (end, stable) =
                (self.latest(topic, partition, 0)?, self.latest(topic, partition, READ_COMMITTED)?);
            Ok((end == stable).then_some(end))
        })
    }
}

/// Whether a coordinator says that it is not ready yet.
#[must_use]
pub fn is_early(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::ConcurrentTransactions
    )
}

/// Repeats a request while its error code [`is_early`], and returns the first other code.
///
/// # Errors
/// As [`wait::until`].
pub fn once_loaded(mut ask: impl FnMut() -> Result<ErrorCode>) -> Result<ErrorCode> {
    wait::until("a coordinator", wire::LIMIT, || Ok(Some(ask()?).filter(|code| !is_early(*code))))
}

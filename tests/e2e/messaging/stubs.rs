//! A caller that has nothing but generated stubs and one address.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::TryStreamExt as _;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use semel_proto::v1::admin_service_client::AdminServiceClient;
use semel_proto::v1::alter_configs_request::{Change, change::Operation};
use semel_proto::v1::group_service_client::GroupServiceClient;
use semel_proto::v1::log_service_client::LogServiceClient;
use semel_proto::v1::messaging_service_client::MessagingServiceClient;
use semel_proto::v1::subscribe_request::Kind;
use semel_proto::v1::{self, PublishRecord, PublishResult, ReceivedRecord, RecordPosition, Subscription};
use semel_tls::Tls;
use tokio::runtime::{Builder, Runtime};
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// Well below a member's session and a transaction's timeout, so that no test passes by waiting for those.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);
pub(crate) const KEYS: (&str, &str) = ("semel.idempotency.keys", "true");

pub(crate) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime"));

#[derive(Clone)]
pub(crate) struct Stubs {
    pub(crate) channel: Channel,
    /// Compresses the requests of Publish and Subscribe.
    pub(crate) encoding: Option<CompressionEncoding>,
    /// Sent with every call.
    pub(crate) metadata: MetadataMap,
}

/// A Subscribe call.
pub(crate) struct Stream {
    requests: UnboundedSender<v1::SubscribeRequest>,
    responses: Streaming<v1::SubscribeResponse>,
    /// All that its responses have had.
    pub(crate) records: Vec<ReceivedRecord>,
    pub(crate) committed: Vec<RecordPosition>,
    /// The number of partitions in the last assignment.
    pub(crate) assigned: Option<usize>,
}

pub(crate) fn record(topic: &str, value: impl ToString) -> PublishRecord {
    PublishRecord { topic: topic.to_owned(), value_text: Some(value.to_string()), ..Default::default() }
}

/// A record whose value is its idempotency key too.
pub(crate) fn keyed(topic: &str, value: impl ToString) -> PublishRecord {
    PublishRecord { idempotency_key: value.to_string(), ..record(topic, value) }
}

pub(crate) fn subscription(group: &str, topic: &str) -> Subscription {
    Subscription { group_id: group.to_owned(), topics: vec![topic.to_owned()], ..Default::default() }
}

pub(crate) fn text(record: &ReceivedRecord) -> String {
    String::from_utf8_lossy(record.value()).into_owned()
}

impl Stubs {
    pub(crate) fn new(address: SocketAddr, tls: Option<&Tls>) -> Result<Self> {
        ensure!(address.ip().is_loopback(), "tests speak to loopback only, not {address}");
        let _runtime = RUNTIME.enter();
        let channel = semel_tls::channel(&Endpoint::from_shared(format!("http://{address}"))?, tls);
        Ok(Self { channel, encoding: None, metadata: MetadataMap::new() })
    }

    pub(crate) fn with(&self, header: &'static str, value: &str) -> Result<Self> {
        let mut stubs = self.clone();
        stubs.metadata.insert(header, value.parse()?);
        Ok(stubs)
    }

    fn messaging(&self) -> MessagingServiceClient<Channel> {
        let client = MessagingServiceClient::new(self.channel.clone());
        self.encoding.into_iter().fold(client, MessagingServiceClient::send_compressed)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), Default::default(), message)
    }

    pub(crate) fn create(&self, name: &str, shape: (i32, i32), settings: &[(&str, &str)]) -> Result<()> {
        let (partitions, replication_factor) = shape;
        let configs =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let topic = v1::NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor,
            configs,
            ..Default::default()
        };
        let request = self.request(v1::CreateTopicsRequest { topics: vec![topic], validate_only: false });
        let created =
            RUNTIME.block_on(AdminServiceClient::new(self.channel.clone()).create_topics(request))?;
        ensure!(created.get_ref().results[0].error.is_none(), "{created:?}");
        Ok(())
    }

    pub(crate) fn produce(
        &self,
        topic: &str,
        partition: i32,
        batch: Vec<u8>,
    ) -> Result<v1::ProduceResponse, tonic::Status> {
        let payload = Some(v1::produce_request::Payload::Batch(batch.into()));
        let request = self.request(v1::ProduceRequest {
            topic: topic.into(),
            partition,
            payload,
            ..Default::default()
        });
        let mut log = v1::log_service_client::LogServiceClient::new(self.channel.clone());
        Ok(RUNTIME.block_on(log.produce(request))?.into_inner())
    }

    /// Limits what `users/NAME` or `clients/NAME` may produce.
    pub(crate) fn throttle(&self, entity: &str, bytes_per_second: u32) -> Result<()> {
        let change = Change {
            name: "producer_byte_rate".into(),
            operation: Operation::Set.into(),
            value: bytes_per_second.to_string(),
        };
        let request = self.request(v1::AlterConfigsRequest {
            r#type: v1::ResourceType::Quota.into(),
            name: entity.to_owned(),
            changes: vec![change],
            ..Default::default()
        });
        RUNTIME.block_on(AdminServiceClient::new(self.channel.clone()).alter_configs(request))?;
        Ok(())
    }

    /// Takes a group's members out of it behind their backs, at a node that is its coordinator too.
    pub(crate) fn remove_members(&self, group: &str) -> Result<()> {
        let mut coordinator = GroupServiceClient::new(self.channel.clone());
        let described = RUNTIME
            .block_on(coordinator.describe_group(v1::DescribeGroupRequest { group_id: group.into() }))?;
        for member in described.into_inner().members {
            let (group_id, member_id) = (group.to_owned(), member.member_id);
            let leave =
                v1::GroupHeartbeatRequest { group_id, member_id, member_epoch: -1, ..Default::default() };
            RUNTIME.block_on(coordinator.group_heartbeat(leave))?;
        }
        Ok(())
    }

    /// Sets the offset of a group without members in partition 0, at a node that is its coordinator too.
    pub(crate) fn commit(&self, group: &str, topic: &str, offset: i64) -> Result<()> {
        let offsets =
            vec![v1::GroupOffset { topic: topic.into(), offset, leader_epoch: -1, ..Default::default() }];
        let request = v1::CommitOffsetsRequest {
            group_id: group.into(),
            member_epoch: -1,
            offsets,
            ..Default::default()
        };
        // The first lookup creates the groups' topic.
        let lookup =
            v1::FindCoordinatorRequest { r#type: v1::CoordinatorType::Group.into(), key: group.into() };
        RUNTIME.block_on(
            v1::cluster_service_client::ClusterServiceClient::new(self.channel.clone())
                .find_coordinator(lookup),
        )?;
        let committed =
            RUNTIME.block_on(GroupServiceClient::new(self.channel.clone()).commit_offsets(request))?;
        ensure!(committed.get_ref().failed.is_empty(), "{committed:?}");
        Ok(())
    }

    pub(crate) fn delete(&self, topic: &str) -> Result<()> {
        let request = v1::DeleteTopicsRequest { names: vec![topic.to_owned()] };
        RUNTIME.block_on(AdminServiceClient::new(self.channel.clone()).delete_topics(request))?;
        Ok(())
    }

    /// The high watermark of partition 0, if this broker leads it.
    pub(crate) fn end_offset(&self, topic: &str) -> Result<Option<i64>> {
        use v1::list_offsets_request::{Position, Query, query::At};
        let query =
            Query { topic: topic.to_owned(), partition: 0, at: Some(At::Position(Position::Latest.into())) };
        let isolation = v1::Isolation::ReadUncommitted.into();
        let request = self.request(v1::ListOffsetsRequest { queries: vec![query], isolation });
        let listed = RUNTIME.block_on(LogServiceClient::new(self.channel.clone()).list_offsets(request))?;
        Ok(listed.into_inner().answers.pop().filter(|found| found.error.is_none()).map(|found| found.offset))
    }

    pub(crate) fn publish(
        &self,
        records: Vec<PublishRecord>,
        atomic: bool,
    ) -> Result<Vec<PublishResult>, Status> {
        self.publish_within(LIMIT, records, atomic)
    }

    pub(crate) fn publish_within(
        &self,
        limit: Duration,
        records: Vec<PublishRecord>,
        atomic: bool,
    ) -> Result<Vec<PublishResult>, Status> {
        let mut request = self.request(v1::PublishRequest { records, atomic });
        request.set_timeout(limit);
        let response = RUNTIME.block_on(self.messaging().publish(request))?;
        Ok(response.into_inner().results)
    }

    pub(crate) fn subscribe(&self, subscription: Subscription) -> Result<Stream, Status> {
        let (requests, sent) = unbounded();
        let call = self.request(sent);
        let responses = RUNTIME.block_on(self.messaging().subscribe(call))?;
        let stream = Stream {
            requests,
            responses: responses.into_inner(),
            records: vec![],
            committed: vec![],
            assigned: None,
        };
        stream.send(Kind::Subscription(subscription));
        Ok(stream)
    }

    /// The committed values of a topic, sorted. A last record in each partition proves that there are no more.
    pub(crate) fn values(&self, topic: &str, partitions: i32) -> Result<Vec<String>> {
        let mark = format!("end of {topic} at {:?}", semel_tests::clock::now());
        let last = |partition| PublishRecord { partition: Some(partition), ..record(topic, &mark) };
        self.publish((0..partitions).map(last).collect(), false)?;
        let mut stream =
            self.subscribe(Subscription { max_in_flight: 100_000, ..subscription(&mark, topic) })?;
        stream.until(|stream| {
            stream.records.iter().filter(|one| text(one) == mark).count() == partitions as usize
        })?;
        let mut values: Vec<_> =
            stream.records.iter().map(text).filter(|one| !one.starts_with("end of ")).collect();
        values.sort();
        Ok(values)
    }
}

impl Stream {
    pub(crate) fn send(&self, kind: Kind) {
        // If the server has ended the call, the next response says why.
        drop(self.requests.unbounded_send(v1::SubscribeRequest { kind: Some(kind) }));
    }

    pub(crate) fn ack(&self, record: &ReceivedRecord, outputs: Vec<PublishRecord>) {
        self.send(Kind::Ack(v1::Ack { positions: record.position.iter().cloned().collect(), outputs }));
    }

    /// Takes one response; `false` if the stream has ended well. Without one in time the status is OUT_OF_RANGE, which no stream has.
    pub(crate) fn receive(&mut self, limit: Duration) -> Result<bool, Status> {
        // The empty responses of an idle stream must not extend the limit.
        let mut responses =
            (&mut self.responses).try_filter(|response| std::future::ready(*response != Default::default()));
        let next = RUNTIME.block_on(async { tokio::time::timeout(limit, responses.try_next()).await });
        let Some(response) = next.map_err(|_| Status::out_of_range("no response"))?? else {
            return Ok(false);
        };
        self.records.extend(response.records);
        self.committed.extend(response.committed);
        if let Some(assignment) = response.assignment {
            self.assigned = Some(assignment.partitions.iter().map(|topic| topic.partitions.len()).sum());
        }
        Ok(true)
    }

    pub(crate) fn until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<()> {
        while !holds(self) {
            let state = format!("after {} records, with {:?} partitions", self.records.len(), self.assigned);
            ensure!(self.receive(LIMIT).context(state)?, "the stream has ended");
        }
        Ok(())
    }

    pub(crate) fn until_records(&mut self, count: usize) -> Result<()> {
        self.until(|stream| stream.records.len() >= count)
    }

    /// Closes the sending side, and reads to the end.
    pub(crate) fn close(&mut self) -> Result<(), Status> {
        self.requests.close_channel();
        while self.receive(LIMIT)? {}
        Ok(())
    }

    /// Reads until the server ends the stream with an error.
    pub(crate) fn failure(&mut self) -> Result<Status> {
        loop {
            match self.receive(LIMIT) {
                Ok(true) => {}
                Ok(false) => bail!("the stream has ended well"),
                Err(status) => return Ok(status),
            }
        }
    }

    pub(crate) fn values(&self) -> Vec<String> {
        self.records.iter().map(text).collect()
    }
}

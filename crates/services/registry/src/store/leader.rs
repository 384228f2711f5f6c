//! Calls to the leader of the schema topic's partition.

use std::{ops::Range, time::Duration};

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex, TopicId};
use semel_node::transport::grpc::Channel;
use semel_proto::v1::{
    Error, ErrorCode, FetchRequest, FetchResponse, Isolation, ListOffsetsRequest, ProduceRequest, Record,
    Records,
    list_offsets_request::{Position, Query, query::At},
    log_service_client::LogServiceClient,
    produce_request::Payload,
};
use tokio::sync::watch;
use tonic::{Status, Streaming};

use crate::cluster::Cluster;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// One leadership of one topic. Within it, a committed offset never gets another record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) topic: TopicId,
    pub(super) broker: BrokerId,
    epoch: LeaderEpoch,
}

/// Its calls fail as soon as the metadata ends its leadership.
#[derive(Clone)]
pub(super) struct Leader {
    pub(super) leadership: Leadership,
    topic: String,
    client: LogServiceClient<Channel>,
    images: watch::Receiver<ClusterImage>,
}

impl Leadership {
    fn of(image: &ClusterImage, topic: &str) -> Option<Self> {
        let topic = image.topic_by_name(topic)?;
        let partition = topic.partition(PartitionIndex(0))?;
        Some(Self { topic: topic.id, broker: partition.leader?, epoch: partition.leader_epoch })
    }
}

impl Leader {
    pub(super) fn find(cluster: &Cluster, image: &ClusterImage, topic: &str) -> Result<Self, Error> {
        let leadership = Leadership::of(image, topic).ok_or_else(|| {
            Error::new(ErrorCode::LeaderNotAvailable, format!("topic {topic} has no leader"))
        })?;
        let client = cluster.nodes.log(image, leadership.broker)?;
        Ok(Self { leadership, topic: topic.to_owned(), client, images: cluster.subscribe() })
    }

    /// From the log start offset to the last stable offset. Unlike a fetch, this fails while a new leader's high watermark may be
    /// behind that of its predecessor (KIP-207).
    pub(super) async fn offsets(&self) -> Result<Range<i64>, Error> {
        let queries = [Position::Earliest, Position::Latest].map(|position| Query {
            topic: self.topic.clone(),
            partition: 0,
            at: Some(At::Position(position.into())),
        });
        let request =
            ListOffsetsRequest { queries: queries.into(), isolation: Isolation::ReadCommitted.into() };
        let mut answers =
            self.call(self.client.clone().list_offsets(request)).await?.into_inner().answers.into_iter();
        let mut next = || {
            let answer = answers.next().ok_or_else(incomplete)?;
            answer.error.map_or(Ok(answer.offset), Err)
        };
        Ok(next()?..next()?)
    }

    /// Opens a stream of the committed records in `offsets`.
    pub(super) async fn fetch(&self, offsets: Range<i64>) -> Result<Streaming<FetchResponse>, Error> {
        let request = FetchRequest {
            topic: self.topic.clone(),
            offset: offsets.start,
            end_offset: Some(offsets.end),
            isolation: Isolation::ReadCommitted.into(),
            stop_at_end: true,
            ..FetchRequest::default()
        };
        Ok(self.call(self.client.clone().fetch(request)).await?.into_inner())
    }

    /// The stream's next records, and the offset that follows them.
    pub(super) async fn next(
        &self,
        stream: &mut Streaming<FetchResponse>,
    ) -> Result<(Vec<Record>, i64), Error> {
        let response = self.call(stream.message()).await?.ok_or_else(incomplete)?;
        Ok((response.records.unwrap_or_default().records, response.next_offset))
    }

    /// Appends one batch with acks=all, and returns its first offset.
    pub(super) async fn append(
        &self,
        records: Vec<Record>,
        expected_offset: Option<i64>,
    ) -> Result<i64, Error> {
        let request = ProduceRequest {
            topic: self.topic.clone(),
            payload: Some(Payload::Records(Records { records })),
            expected_offset,
            ..ProduceRequest::default()
        };
        Ok(self.call(self.client.clone().produce(request)).await?.into_inner().base_offset)
    }

    async fn call<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
        let (mut images, broker) = (self.images.clone(), self.leadership.broker);
        tokio::select! {
            biased;
            _ = images.wait_for(|image| Leadership::of(image, &self.topic) != Some(self.leadership)) => {
                Err(Error::new(ErrorCode::NotLeaderOrFollower, format!("the leader of topic {} changed", self.topic)))
            }
            result = call => result.map_err(|status| Error::from_status(&status)),
            () = tokio::time::sleep(CALL_TIMEOUT) => {
                Err(Error::new(ErrorCode::RequestTimedOut, format!("broker {broker} did not respond within {CALL_TIMEOUT:?}")))
            }
        }
    }
}

fn incomplete() -> Error {
    Error::new(ErrorCode::OffsetNotAvailable, "the broker's response is incomplete")
}

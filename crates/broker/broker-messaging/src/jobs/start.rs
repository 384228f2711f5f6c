//! Where a queue begins in the topics that it has not read yet.

use std::{collections::BTreeMap, time::Duration};

use futures::future::try_join_all;
use semel_env::Clock as _;
use semel_messaging::queue::{Position, SourcePartition};
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    queue::{QueuePolicy, Start},
    version::TYPED_RECORDS,
};
use semel_model::{Millis, Offset};
use semel_proto::v1::{self, Error, ErrorCode, Isolation, group_service_client::GroupServiceClient};
use tokio::time::Instant;

use super::reader::Reader;
use crate::{
    call::{Call, retry},
    error::invalid,
};

/// For a group's coordinator, which also waits for the end of transactions with the group's offsets.
const GROUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How far a caller's clock may be ahead.
const CLOCK_SKEW: Millis = Millis(60_000);

/// A group's committed offsets, by topic and partition.
type Offsets = BTreeMap<String, BTreeMap<i32, Offset>>;

/// Checks the start of a policy that is about to replace `before`, with the caller's rights.
pub(super) async fn check(
    call: &Call,
    image: &ClusterImage,
    before: &QueuePolicy,
    policy: &QueuePolicy,
) -> Result<(), Error> {
    let added = Vec::from_iter(policy.topics.iter().filter(|topic| !before.topics.contains(topic)).cloned());
    match &policy.start {
        Start::Earliest | Start::Latest => Ok(()),
        start if added.is_empty() && *start == before.start => Ok(()),
        _ if added.is_empty() => {
            Err(invalid("a start applies only to topics that are added, and this request adds none"))
        }
        _ if image.metadata_version() < TYPED_RECORDS => Err(Error::new(
            ErrorCode::UnsupportedVersion,
            format!(
                "a start at a time or a group needs metadata.version {TYPED_RECORDS}: run `semel cluster upgrade`"
            ),
        )),
        Start::Time(time) if time.get() < 0 || *time > call.node.clock.now().plus(CLOCK_SKEW) => {
            Err(invalid(format!(
                "the start time must be in the past, in milliseconds since 1970, not {}",
                time.get()
            )))
        }
        Start::Time(_) => Ok(()),
        Start::Group(group) => {
            offsets(call, group, &added).await?;
            let request = &v1::DescribeGroupRequest { group_id: group.clone() };
            let describe = |channel| async {
                GroupServiceClient::new(channel).describe_group(call.request(request.clone())).await
            };
            let attempt = || call.at_coordinator(CoordinatorKind::Group, group, describe);
            if retry(Instant::now() + GROUP_TIMEOUT, attempt).await?.members.is_empty() {
                return Ok(());
            }
            let why = format!(
                "group {group} has members, which would process the same records as the queue: stop them first"
            );
            Err(Error::new(ErrorCode::NonEmptyGroup, why))
        }
    }
}

/// Sets the start of each source.
pub(super) async fn resolve(
    reader: &Reader,
    start: &Start,
    sources: Vec<&mut SourcePartition>,
) -> Result<(), Error> {
    let committed = &match start {
        Start::Group(group) if !sources.is_empty() => {
            let topics = Vec::from_iter(sources.iter().map(|source| source.topic.clone()));
            offsets(&reader.call, group, &topics).await?
        }
        _ => Offsets::new(),
    };
    let resolve = async |source: &mut SourcePartition| {
        let partition = source.partition;
        source.start = match start {
            Start::Earliest => Position::EARLIEST,
            Start::Latest => reader.end(partition, Isolation::ReadCommitted).await?,
            Start::Time(time) => {
                // The end first, so that no record can arrive between the two unseen.
                let end = reader.end(partition, Isolation::ReadCommitted).await?;
                Position { offset: reader.offset_at(partition, *time).await?.unwrap_or(end.offset), ..end }
            }
            Start::Group(_) => match committed[&source.topic].get(&partition.partition.get()) {
                Some(offset) => {
                    let end = reader.end(partition, Isolation::ReadUncommitted).await?;
                    Position { offset: end.offset.min(*offset), ..end }
                }
                None => Position::EARLIEST,
            },
        };
        Ok::<_, Error>(())
    };
    try_join_all(sources.into_iter().map(resolve).collect::<Vec<_>>()).await.map(drop)
}

/// Errors: the group has no offset in one of the topics. Reading all of that one would repeat its work if the id is mistyped.
async fn offsets(call: &Call, group: &str, topics: &[String]) -> Result<Offsets, Error> {
    let request =
        &v1::FetchOffsetsRequest { group_id: group.to_owned(), partitions: Vec::new(), require_stable: true };
    let fetch = |channel| async {
        GroupServiceClient::new(channel).fetch_offsets(call.request(request.clone())).await
    };
    let attempt = || async {
        let mut offsets = Offsets::new();
        for one in call.at_coordinator(CoordinatorKind::Group, group, fetch).await?.offsets {
            one.error.map_or(Ok(()), Err)?;
            if one.offset >= 0 {
                offsets.entry(one.topic).or_default().insert(one.partition, Offset(one.offset));
            }
        }
        Ok(offsets)
    };
    let offsets = retry(Instant::now() + GROUP_TIMEOUT, attempt).await?;
    match topics.iter().find(|topic| !offsets.contains_key(*topic)) {
        Some(topic) => Err(Error::new(
            ErrorCode::GroupIdNotFound,
            format!("group {group} has no committed offset in topic {topic}"),
        )),
        None => Ok(offsets),
    }
}

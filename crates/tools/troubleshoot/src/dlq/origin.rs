//! Whether a letter may go to the topic that its headers name.
//!
//! Any writer of the dead-letter topic may have made them up. So they count if all writers may write to that topic themselves. Consumers
//! and share groups usually may only read it: then the letter must be a copy of the record that it points to.

use std::collections::BTreeMap;

use semel_client::{
    Cluster, DeadLetter, Error, Isolation, NewRecord, ReadOptions,
    v1::{AclOperation, AclResourceType, ErrorCode},
};
use semel_record::share_letter;

use crate::dlq::{Found, Place, letters::owned, names::explain, summary::KINDS_MAX};

/// Kafka's limit.
pub(crate) const TOPIC_NAME_BYTES_MAX: usize = 249;
/// One record is wanted, and the first batch comes whatever its size.
const FETCH_BYTES: i32 = 1024;

/// The letters that a replay left out, with the details of the first.
#[derive(Debug, thiserror::Error)]
#[error(
    "skipped {count} whose source cannot be verified; the first, {first}, claims to be from topic {topic:?}, but {reason}"
)]
pub struct Unverified {
    count: u64,
    first: Place,
    topic: String,
    reason: String,
}

/// Which letters may go to a topic. The texts say why others may not.
#[derive(Clone)]
enum Trusted {
    All,
    Copies(String),
    Nothing(String),
}

pub(crate) struct OriginCheck<'a> {
    cluster: &'a Cluster,
    /// What ExplainAccess calls the writers of the dead-letter topic.
    writers: String,
    topics: BTreeMap<String, Trusted>,
    pub(crate) unverified: Option<Unverified>,
}

impl<'a> OriginCheck<'a> {
    pub(crate) fn new(cluster: &'a Cluster, topic: &str) -> Self {
        Self { cluster, writers: format!("WritersOf:{topic}"), topics: BTreeMap::new(), unverified: None }
    }

    /// Whether the letter may be replayed. One that may not is counted, and stops no other.
    pub(crate) async fn admits(&mut self, Found { place, letter, .. }: &mut Found) -> Result<bool, Error> {
        let reason = match self.trusted(&letter.topic).await? {
            Trusted::All => return Ok(true),
            Trusted::Nothing(reason) => reason,
            Trusted::Copies(reason) => match self.original(letter).await {
                Ok(Some(original)) if is_copy(&letter.record, &original) => {
                    // A made-up time could hold up the topic's retention.
                    letter.record.timestamp.take_if(|time| Some(*time) != original.timestamp);
                    return Ok(true);
                }
                Err(error) if error.is_permission_denied() => {
                    format!("{reason}, and comparing it with the original record requires READ on that topic")
                }
                Err(error) if !is_absent(&error) => return Err(error),
                Ok(_) | Err(_) => format!("{reason}, and the topic has no such record"),
            },
        };
        let topic = letter.topic.chars().take(TOPIC_NAME_BYTES_MAX).collect();
        self.unverified.get_or_insert(Unverified { count: 0, first: *place, topic, reason }).count += 1;
        Ok(false)
    }

    async fn trusted(&mut self, topic: &str) -> Result<Trusted, Error> {
        if topic.is_empty() || topic.len() > TOPIC_NAME_BYTES_MAX {
            return Ok(Trusted::Nothing("that is not a valid topic name".to_owned()));
        }
        if let Some(known) = self.topics.get(topic) {
            return Ok(known.clone());
        }
        let trusted = match self.denial(AclOperation::Write, topic).await {
            Ok(None) => Trusted::All,
            Ok(Some(reason)) => match self.denial(AclOperation::Read, topic).await? {
                None => Trusted::Copies(reason),
                Some(_) => Trusted::Nothing(reason),
            },
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::InvalidRequest | ErrorCode::ClusterAuthorizationFailed)
                ) =>
            {
                Trusted::Copies("the broker is too old to report who may write there".to_owned())
            }
            Err(error) => return Err(error),
        };
        if self.topics.len() < KINDS_MAX {
            self.topics.insert(topic.to_owned(), trusted.clone());
        }
        Ok(trusted)
    }

    async fn denial(&self, operation: AclOperation, topic: &str) -> Result<Option<String>, Error> {
        let access = explain(self.cluster, &self.writers, operation, AclResourceType::Topic, topic).await?;
        Ok(access.filter(|access| access.enforced && !access.allowed).map(|access| access.explanation))
    }

    async fn original(&self, letter: &DeadLetter) -> Result<Option<NewRecord>, Error> {
        let (Some(partition), Some(offset)) = (letter.partition, letter.offset) else { return Ok(None) };
        let count = self.cluster.topic(&letter.topic).await?.partitions.len();
        if !usize::try_from(partition.get()).is_ok_and(|index| index < count)
            || !(0..i64::MAX).contains(&offset.get())
        {
            return Ok(None);
        }
        let mut reader = self.cluster.read(ReadOptions {
            until: Some(offset.next()),
            stop_at_end: true,
            isolation: Isolation::ReadCommitted,
            max_bytes: FETCH_BYTES,
            ..ReadOptions::new(&letter.topic, partition, offset)
        });
        while let Some(response) = reader.next().await.transpose()? {
            let mut records = response.records.unwrap_or_default().records.into_iter();
            if let Some(record) = records.find(|record| record.offset == offset.get()) {
                return Ok(Some(owned(record)));
            }
        }
        Ok(None)
    }
}

fn is_absent(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::OffsetOutOfRange
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::InvalidTopicException
        )
    )
}

fn is_copy(copy: &NewRecord, original: &NewRecord) -> bool {
    // A broker leaves these out of a share group's letter.
    let kept =
        original.headers.iter().filter(|header| !header.key.starts_with(share_letter::PREFIX.as_bytes()));
    (&copy.key, &copy.value) == (&original.key, &original.value)
        && (copy.headers == original.headers || copy.headers.iter().eq(kept))
}

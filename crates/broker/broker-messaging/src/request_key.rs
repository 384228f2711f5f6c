//! One idempotency key for all records of a request.
//!
//! Partitions know only the keys of records. The first record gets the request's key, and each further one a key that is derived from
//! it and the record's index. Another request with the same key is then noticed like this:
//!
//! | it differs in | noticed by |
//! |---|---|
//! | a record's content | that record's leader |
//! | fewer records, or the first record's partition | [`look_up`], once the original has arrived |
//! | more records, or a further record's partition | [`check_results`], before the transaction commits; [`look_up`] if there is none |

use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_messaging::publish::{Batching, WritePlan};
use semel_model::TopicPartition;
use semel_proto::{
    error::reason,
    internal::v1::{FindKeysRequest, once_service_client::OnceServiceClient},
    metadata::topic_id_bytes,
    v1::{self, Error, ErrorCode},
};
use semel_record::idempotency::key_digest;
use tokio::time::Instant;

use crate::{
    call::{Call, response, retry},
    node::Traffic,
    placement::PartitionRecords,
    shares::principal,
};

const LOOKUPS_AT_ONCE: usize = 16;

/// The idempotency key of the record at `index`. It is stored, so its form must not change.
pub(crate) fn of_record(key: &str, index: usize) -> String {
    if index == 0 { key.to_owned() } else { format!("{:032x}/{index}", key_digest(key.as_bytes())) }
}

/// Compares the request with what the topic has for its key. Errors: IDEMPOTENCY_KEY_REUSED.
pub(crate) async fn look_up(
    call: &Call,
    key: &str,
    placed: &[PartitionRecords],
    plan: WritePlan,
    deadline: Instant,
) -> Result<(), Error> {
    let first = placed.iter().find(|to| to.records.first().is_some_and(|record| record.index == 0));
    let Some(first) = first else { return Ok(()) };
    let count: usize = placed.iter().map(|to| to.records.len()).sum();
    let digests = [0, count - 1, count].map(|index| key_digest(of_record(key, index).as_bytes()));
    let image = call.node.image();
    let topic = image
        .topic(first.partition.topic)
        .filter(|topic| call.node.ops.cluster.key_check(&image, topic).accepts_keys());
    let partitions: Vec<_> = topic.into_iter().flat_map(|topic| topic.iter()).map(|(id, _)| id).collect();
    let mut lookups = stream::iter(partitions)
        .map(|id| async move { retry(deadline, || find(call, id, digests)).await.map(|found| (id, found)) })
        .buffer_unordered(LOOKUPS_AT_ONCE);
    let (mut is_anywhere, mut is_in_place) = (false, false);
    while let Some((id, found)) = lookups.try_next().await? {
        match found[..] {
            [.., true] => return Err(reused()),
            [true, false, _] if plan == WritePlan::Append(Batching::Single) => return Err(reused()),
            [true, ..] => (is_anywhere, is_in_place) = (true, is_in_place || id == first.partition),
            _ => {}
        }
    }
    if is_anywhere && !is_in_place { Err(reused()) } else { Ok(()) }
}

/// Errors: IDEMPOTENCY_KEY_REUSED, if only some of the records are duplicates.
pub(crate) fn check_results(results: &[v1::PublishResult]) -> Result<(), Error> {
    if results.windows(2).all(|pair| pair[0].duplicate == pair[1].duplicate) { Ok(()) } else { Err(reused()) }
}

/// The same for a request that names partitions: an original in another partition is then of another request.
pub(crate) fn check_pinned_results(results: &[v1::PublishResult]) -> Result<(), Error> {
    let is_elsewhere = |result: &v1::PublishResult| result.duplicate && result.offset < 0;
    if results.iter().any(is_elsewhere) { Err(reused()) } else { check_results(results) }
}

/// Calls as the node, as the service is not for clients. The caller's right to write the topic is checked by then.
async fn find(call: &Call, id: TopicPartition, digests: [u128; 3]) -> Result<Vec<bool>, Error> {
    let _permit = call.node.lookups.of(principal(&call.context)).acquire(1).await;
    let request = FindKeysRequest {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        keys: digests.into_iter().flat_map(u128::to_be_bytes).collect(),
        ..Default::default()
    };
    let ask = |address| async {
        let mut leader = OnceServiceClient::new(call.node.channel(&call.context, address, Traffic::Other)?);
        Ok(response(leader.find_keys(request).await)?.found)
    };
    call.at_leader(id, ask).await
}

fn reused() -> Error {
    let error =
        Error::new(ErrorCode::InvalidRecord, "the idempotency key was already used for a different batch");
    Error { reason: reason::IDEMPOTENCY_KEY_REUSED.to_owned(), ..error }
}

#[cfg(test)]
mod tests {
    #[test]
    fn stored_keys_never_change() {
        assert_eq!(
            [0, 7].map(|index| super::of_record("abc", index)),
            ["abc", "ba7816bf8f01cfea414140de5dae2223/7"]
        );
    }
}

//! What requests for groups and transactions have in common: finding the broker that answers a key, splitting a
//! request about several keys by shard, and telling topics that exist from others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use semel_broker_ops::{Cluster, Coordinators, Failure};
use semel_kafka_wire::{ApiRequest, ErrorCode, KString};
use semel_metadata::{
    Broker, ClusterImage, CoordinatorKind, Topic,
    acl::{Operation, Resource},
    shard_of,
};
use semel_model::{PartitionIndex, TopicId};
use semel_runtime::budget::Budget;

use crate::call::Call;

/// The requests that describe several keys, and so may gather much.
static DESCRIPTIONS: LazyLock<Budget> = LazyLock::new(|| Budget::new("coordinator_descriptions", 2));

/// The broker that clients are told to ask about a key: any could answer, so the keys are spread over all that are connected, and
/// a broker that comes or goes moves only its own share (rendezvous hashing).
pub(crate) fn broker_of<'a>(image: &'a ClusterImage, key: &str, listener: &str) -> Option<&'a Broker> {
    image
        .alive_brokers()
        .filter(|broker| image.kafka_address(broker, listener).is_some())
        .max_by_key(|broker| (!image.is_isolated(broker.id), weight(key, broker.id.get())))
}

/// FNV-1a over key and broker, stirred so that close ids differ in the upper bits too.
fn weight(key: &str, broker: i32) -> u64 {
    let bytes = key.bytes().chain(broker.to_be_bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}

/// Keeps of a list what this broker answers for. Clients ask every broker for its groups and transactions and put the
/// lists together: each may be in one of them only.
pub(crate) fn is_ours(cluster: &Cluster, image: &ClusterImage, call: &Call, key: &str) -> bool {
    broker_of(image, key, &call.context.listener).is_none_or(|broker| broker.id == cluster.broker_id())
}

/// What the ACLs call a coordinator's key.
pub(crate) const fn resource_of(kind: CoordinatorKind, key: &str) -> Resource<'_> {
    match kind {
        CoordinatorKind::Group => Resource::group(key),
        CoordinatorKind::Transaction => Resource::transactional_id(key),
    }
}

/// Carries a request about one key, and makes the answer to a failure with `refused`.
pub(crate) async fn one<R: ApiRequest>(
    coordinators: &Coordinators,
    call: &Call,
    key: &str,
    request: &R,
    refused: impl FnOnce(ErrorCode) -> R::Response,
) -> R::Response {
    match coordinators.call(key, call.version, request, &call.context).await {
        Ok(response) => response,
        Err(failure) => {
            tracing::debug!(key, %failure, "{} failed", R::KEY);
            // Kafka's clients know this one of Produce only.
            refused(if failure.code == ErrorCode::RecordListTooLarge {
                ErrorCode::UnknownServerError
            } else {
                failure.code
            })
        }
    }
}

/// The answer of one shard with the keys that it was asked about, in the request's order.
pub(crate) struct Part<K, T> {
    pub(crate) items: Vec<K>,
    pub(crate) answer: Result<T, Failure>,
}

/// Splits a request about several keys by shard, asks all shards at once, and gives what each said. A key to which the
/// client may not do `need` is refused here.
pub(crate) async fn each_shard<R: ApiRequest, K: Clone>(
    coordinators: &Coordinators,
    call: &Call,
    (kind, need): (CoordinatorKind, Option<Operation>),
    version: i16,
    mut items: Vec<K>,
    key_of: impl Fn(&K) -> &str,
    request_of: impl Fn(Vec<K>) -> R,
) -> Vec<Part<K, R::Response>> {
    let mut parts = Vec::new();
    items.retain(|item| {
        let Some(Err(denied)) = need.map(|need| call.rights.require(need, resource_of(kind, key_of(item))))
        else {
            return true;
        };
        parts.push(Part { items: vec![item.clone()], answer: Err(denied.into()) });
        false
    });
    if items.is_empty() {
        return parts;
    }
    let partitions = match coordinators.partitions_for(kind, &call.context).await {
        Ok(partitions) => partitions,
        Err(failure) => {
            parts.push(Part { items, answer: Err(failure) });
            return parts;
        }
    };
    let gathers = items.len() > 1 && need == Some(Operation::Describe);
    let _turn = if gathers { Some(DESCRIPTIONS.of(&call.context).acquire(1).await) } else { None };
    let gathered = &Gathered::new(Coordinators::description_bytes_max());
    let calls = by_shard(items, partitions, &key_of).into_values().map(|items| {
        let request = request_of(items.clone());
        let key = items.first().map(|item| key_of(item).to_owned()).unwrap_or_default();
        async move {
            let answer = coordinators
                .call_within(&key, version, &request, &call.context, |bytes| gathered.add(bytes))
                .await;
            Part { items, answer }
        }
    });
    parts.extend(futures::future::join_all(calls).await);
    parts
}

/// The size of the shards' answers to one request.
struct Gathered {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl Gathered {
    const fn new(bytes_max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max }
    }

    /// Errors: one on which clients ask again for the keys that are left, if that can help.
    fn add(&self, more: usize) -> Result<(), Failure> {
        let sum = |bytes: usize| bytes.checked_add(more).filter(|sum| *sum <= self.bytes_max);
        self.bytes.try_update(Relaxed, Relaxed, sum).map(drop).map_err(|_| {
            let code = if more <= self.bytes_max {
                ErrorCode::CoordinatorLoadInProgress
            } else {
                ErrorCode::MessageTooLarge
            };
            Failure::new(
                code,
                format!("the response would exceed {} bytes: ask about fewer keys", self.bytes_max),
            )
        })
    }
}

/// Asks about several groups or transactional ids, each at its shard, and gives what is said of each in the order asked. A shard that
/// failed did so for each of its keys.
pub(crate) async fn each_key<R: ApiRequest, I>(
    coordinators: &Coordinators,
    call: &Call,
    (kind, need, keys): (CoordinatorKind, Operation, Vec<KString>),
    request_of: impl Fn(Vec<KString>) -> R,
    items: impl Fn(R::Response) -> Vec<I>,
    key_of: impl Fn(&I) -> &KString,
    failed: impl Fn(KString, ErrorCode) -> I,
) -> Vec<I> {
    let (asked, right, mut all) = (distinct(keys), (kind, Some(need)), Vec::new());
    let parts =
        each_shard(coordinators, call, right, call.version, asked.clone(), |key| key.as_str(), request_of);
    for part in parts.await {
        match part.answer {
            Ok(answer) => all.extend(items(answer)),
            Err(failure) => all.extend(part.items.into_iter().map(|key| failed(key, failure.code))),
        }
    }
    in_order(&asked, all, key_of, |key| failed(key, ErrorCode::UnknownServerError))
}

fn by_shard<K>(
    items: Vec<K>,
    partitions: i32,
    key_of: impl Fn(&K) -> &str,
) -> BTreeMap<Option<PartitionIndex>, Vec<K>> {
    let mut shards: BTreeMap<_, Vec<K>> = BTreeMap::new();
    for item in items {
        shards.entry(shard_of(key_of(&item), partitions)).or_default().push(item);
    }
    shards
}

/// Each key once, in the order of first mention: Kafka answers a key that is named twice once.
pub(crate) fn distinct(keys: Vec<KString>) -> Vec<KString> {
    let mut seen = BTreeSet::new();
    keys.into_iter().filter(|key| seen.insert(key.as_str().to_owned())).collect()
}

/// Puts the answers of several shards back into the order in which their keys were asked about. A key that its
/// coordinator left out is answered by `missing`.
fn in_order<T>(
    keys: &[KString],
    answers: Vec<T>,
    key_of: impl Fn(&T) -> &KString,
    missing: impl Fn(KString) -> T,
) -> Vec<T> {
    let mut by_key: BTreeMap<String, T> =
        answers.into_iter().map(|answer| (key_of(&answer).to_string(), answer)).collect();
    keys.iter().map(|key| by_key.remove(key.as_str()).unwrap_or_else(|| missing(key.clone()))).collect()
}

/// A topic that the client may read, as its request names it: by id from some version on.
///
/// Errors: UNKNOWN_TOPIC_ID, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION.
pub(crate) fn readable<'a>(
    call: &Call,
    image: &'a ClusterImage,
    name: &str,
    id: Option<TopicId>,
) -> Result<&'a Topic, ErrorCode> {
    let Some(id) = id else {
        call.require_on_topic(Operation::Read, name)?;
        return image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition);
    };
    let topic = image.topic(id).ok_or(ErrorCode::UnknownTopicId)?;
    call.require_on_topic(Operation::Read, topic.name.as_str()).map(|()| topic)
}

/// What to say of a partition before anybody is asked.
pub(crate) fn presence(topic: Result<&Topic, ErrorCode>, partition: i32) -> ErrorCode {
    match topic {
        Err(code) => code,
        Ok(topic) if topic.partition(PartitionIndex(partition)).is_some() => ErrorCode::None,
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(keys: &[&'static str]) -> Vec<KString> {
        keys.iter().map(|key| KString::from_static(key)).collect()
    }

    #[test]
    fn keys_are_split_by_shard_and_their_answers_put_back_in_order() {
        // "a" is 97, "b" 98, "c" 99.
        let asked = distinct(keys(&["b", "a", "c", "a"]));
        assert_eq!(asked, keys(&["b", "a", "c"]));
        let shards: Vec<_> = by_shard(asked.clone(), 2, |key| key.as_str()).into_iter().collect();
        assert_eq!(
            shards,
            [(Some(PartitionIndex(0)), keys(&["b"])), (Some(PartitionIndex(1)), keys(&["a", "c"]))]
        );
        let answers = vec![(asked[2].clone(), 3), (asked[0].clone(), 1)];
        let merged = in_order(&asked, answers, |answer| &answer.0, |key| (key, -1));
        assert_eq!(merged.iter().map(|answer| answer.1).collect::<Vec<_>>(), [1, -1, 3]);
    }

    #[test]
    fn answers_beyond_the_limit_are_left_for_another_request() {
        let gathered = Gathered::new(100);
        let codes = [60, 60, 101, 40].map(|bytes| gathered.add(bytes).err().map(|failure| failure.code));
        assert_eq!(
            codes,
            [None, Some(ErrorCode::CoordinatorLoadInProgress), Some(ErrorCode::MessageTooLarge), None]
        );
    }

    #[test]
    fn keys_spread_over_brokers_and_one_that_leaves_moves_only_its_own() {
        let best =
            |key: &str, brokers: &[i32]| brokers.iter().copied().max_by_key(|id| weight(key, *id)).unwrap();
        let mut counts = [0; 3];
        for number in 0..3000 {
            let key = format!("group-{number}");
            let broker = best(&key, &[1, 2, 3]);
            counts[broker as usize - 1] += 1;
            if broker != 2 {
                assert_eq!(best(&key, &[1, 3]), broker);
            }
        }
        assert!(counts.iter().all(|count| (900..1100).contains(count)), "{counts:?}");
    }
}

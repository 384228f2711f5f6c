//! Looking idempotency keys up in the other partitions of their topic; see [`SiblingKeys`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::try_join_all;
use semel_broker_replicas::{Failure, Sender, SiblingKeys, Siblings};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    key_placement::{KeyPlacement, Partitioners},
    keys::KeyNote,
};
use semel_model::{BrokerId, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition};
use semel_partition::idempotency::Original;
use semel_proto::{
    error::reason::IDEMPOTENCY_KEY_PENDING,
    internal::v1::{FindOriginalsRequest, FindOriginalsResponse, find_originals_response},
    metadata::topic_id_bytes,
};
use semel_runtime::budget::Principal;
use semel_store::produced::Elsewhere;
use tokio::time::{Instant, sleep};

use super::{
    Records,
    moved_keys::{LOOKUP_KEYS_MAX, LOOKUP_TIMEOUT},
};

/// How often a batch asks whether an attempt in a higher partition is stored or refused. That attempt needs a lookup too, so a limit
/// in time would fail both on a busy broker.
const ROUNDS_MAX: usize = 50;
const POLL: Duration = Duration::from_millis(10);

fn unnoted() -> Failure {
    let why = "the controller must note how idempotency keys are partitioned, and did not respond in time";
    Failure::new(ErrorCode::NotEnoughReplicas, why)
}

impl Siblings for Records {
    fn have_keys_moved(&self, topic: TopicId) -> bool {
        let image = self.membership.metadata.image();
        image.topic(topic).is_some_and(|topic| !self.former_partition_counts(&image, topic).is_empty())
    }

    fn key_placement(&self, topic: TopicId) -> Option<KeyPlacement> {
        self.membership.metadata.image().key_placement(topic)
    }

    fn have_keys(&self, own: TopicPartition) -> Result<bool, Failure> {
        self.runtime.block_on(async {
            let answers = self
                .ask_siblings(own, (ProducerId::NONE, ProducerEpoch::NONE), &[], &mut BTreeMap::new())
                .await?;
            let has_keys = answers.iter().any(|answer| answer.has_keys);
            if has_keys && !self.membership.reach_read_index().await { Err(unnoted()) } else { Ok(has_keys) }
        })
    }

    fn note_placement(&self, topic: TopicId, followed: Partitioners, at: Timestamp) -> Result<(), Failure> {
        let is_noted = self.runtime.block_on(async {
            self.note_keys(topic, KeyNote::Placed(followed, at)).await.is_some()
                && self.membership.reach_read_index().await
        });
        if is_noted { Ok(()) } else { Err(unnoted()) }
    }

    fn find_originals(
        &self,
        own: TopicPartition,
        sender: Sender,
        keys: &[u128],
    ) -> Result<BTreeMap<u128, Original>, Failure> {
        self.runtime.block_on(async {
            let mut originals = BTreeMap::new();
            for keys in keys.chunks(LOOKUP_KEYS_MAX) {
                for found in self.settled_originals(own, sender, keys).await? {
                    let open_in = found.open_in.map(ProducerId);
                    let original = Original { offset: Elsewhere::OFFSET, content: found.content, open_in };
                    originals.extend(keys.get(found.index as usize).map(|key| (*key, original)));
                }
            }
            Ok(originals)
        })
    }
}

impl Records {
    async fn settled_originals(
        &self,
        own: TopicPartition,
        sender: Sender,
        keys: &[u128],
    ) -> Result<Vec<find_originals_response::Original>, Failure> {
        let (deadline, mut first_asked, mut rounds) = (Instant::now() + LOOKUP_TIMEOUT, BTreeMap::new(), 0);
        loop {
            let answers = self.ask_siblings(own, sender, keys, &mut first_asked).await?;
            rounds += 1;
            let originals = answers.iter().flat_map(|answer| &answer.originals);
            let decided: BTreeSet<_> =
                originals.filter(|one| one.open_in.is_none()).map(|one| one.index).collect();
            let unsettled = answers.iter().flat_map(|answer| &answer.unsettled);
            let contested = unsettled.filter(|(index, _)| !decided.contains(*index));
            let Some(lowest) = contested.map(|(_, partition)| partition).min() else {
                return Ok(answers.into_iter().flat_map(|answer| answer.originals).collect());
            };
            if *lowest < own.partition.get() || rounds == ROUNDS_MAX || Instant::now() >= deadline {
                let why = format!(
                    "{IDEMPOTENCY_KEY_PENDING}: a record with one of these keys is being stored in partition {lowest}"
                );
                let failure = Failure::new(ErrorCode::NotEnoughReplicas, why);
                return Err(Failure { reason: Some(IDEMPOTENCY_KEY_PENDING), ..failure });
            }
            sleep(POLL).await;
        }
    }

    /// `first_asked` has each leader's `next_attempt` in its first response.
    async fn ask_siblings(
        &self,
        own: TopicPartition,
        sender: Sender,
        keys: &[u128],
        first_asked: &mut BTreeMap<BrokerId, u64>,
    ) -> Result<Vec<FindOriginalsResponse>, Failure> {
        // Every Kafka client retries this code, and knows by it that nothing was stored.
        let unasked = |why: &str| {
            let why = format!("cannot look up idempotency keys in the topic's other partitions: {why}");
            Failure::new(ErrorCode::NotEnoughReplicas, why)
        };
        let (image, mut led) = (self.membership.metadata.image(), BTreeMap::<BrokerId, Vec<i32>>::new());
        for (id, state) in
            image.topic(own.topic).into_iter().flat_map(|topic| topic.iter()).filter(|(id, _)| *id != own)
        {
            let leader =
                state.leader.ok_or_else(|| unasked(&format!("partition {} has no leader", id.partition)))?;
            led.entry(leader).or_default().push(id.partition.get());
        }
        let keys: bytes::Bytes = keys.iter().flat_map(|key| key.to_be_bytes()).collect();
        let leaders: Vec<_> = led.keys().copied().collect();
        let calls =
            led.into_iter().map(|(leader, partitions)| {
                let request = FindOriginalsRequest {
                    topic_id: topic_id_bytes(own.topic),
                    partitions,
                    keys: keys.clone(),
                    producer_id: sender.0.0,
                    producer_epoch: sender.1.0.into(),
                    attempts_before: first_asked.get(&leader).copied(),
                };
                self.peers
                    .ask(leader, LOOKUP_TIMEOUT, |mut peer| async move { peer.find_originals(request).await })
            });
        let answers = try_join_all(calls).await.map_err(|failure| unasked(&failure.to_grpc().message))?;
        for (leader, answer) in leaders.into_iter().zip(&answers) {
            first_asked.entry(leader).or_insert(answer.next_attempt);
        }
        Ok(answers)
    }

    /// For brokers: see `OnceService`.
    pub async fn tell_originals(
        &self,
        ids: &[TopicPartition],
        sender: Sender,
        keys: Vec<u128>,
        attempts_before: Option<u64>,
    ) -> Result<FindOriginalsResponse, Failure> {
        let next_attempt = SiblingKeys::next_attempt();
        // A leader that was replaced lacks the latest keys.
        if !self.membership.reach_read_index().await {
            return Err(Failure::new(ErrorCode::NotLeaderOrFollower, "another broker may be the leader now"));
        }
        let partitions = ids.iter().map(|id| self.partitions.by_id(*id)).collect::<Result<Vec<_>, _>>()?;
        let Some(first) = partitions.first() else {
            return Ok(FindOriginalsResponse { next_attempt, ..Default::default() });
        };
        let permit = self.key_lookups.of(Principal::User(first.topic.as_str().into())).acquire(1).await;
        let placement = self.key_placement(first.id.topic);
        let told = tokio::task::spawn_blocking(move || {
            let (_permit, mut told) = (permit, FindOriginalsResponse { next_attempt, ..Default::default() });
            told.has_keys = keys.is_empty() && partitions.iter().any(|one| one.idempotency_keys() > 0);
            for partition in &partitions {
                let attempts_before = attempts_before.unwrap_or(next_attempt);
                let here = SiblingKeys(partition).answer(placement, attempts_before, sender, &keys)?;
                // The partitions are in ascending order.
                for index in here.unsettled {
                    told.unsettled.entry(index as u32).or_insert(partition.id.partition.get());
                }
                told.originals.extend(here.originals.into_iter().map(|(index, one)| {
                    find_originals_response::Original {
                        index: index as u32,
                        content: one.content,
                        open_in: one.open_in.map(|id| id.0),
                    }
                }));
            }
            Ok(told)
        });
        told.await.map_err(|error| Failure::new(ErrorCode::UnknownServerError, error.to_string()))?
    }
}

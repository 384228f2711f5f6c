//! One session: its partitions, and what its client was last told of each.

use std::{collections::BTreeMap, sync::Arc};

use semel_kafka_wire::{
    KString, Records,
    messages::{
        FetchResponse,
        fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
    },
};
use semel_model::{MetadataIndex, Millis, Timestamp, TopicId};
use semel_runtime::changes::ChangeSet;

/// What nobody was told yet.
const UNTOLD: i64 = -1;
/// Idle partitions are read again after this time, for what changes without notice, such as the best replica for a rack.
const REFRESH: Millis = Millis::from_secs(1);

/// A topic as the session's requests name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Name(KString),
    Id(TopicId),
}

#[derive(Debug)]
struct Cached {
    topic: Topic,
    request: FetchPartition,
    high_watermark: i64,
    log_start_offset: i64,
    /// Whether the answer that is being made has records of it.
    is_served: bool,
    /// Whether the client is at its high watermark, and has been told everything.
    is_idle: bool,
}

/// Each fetch goes through all partitions, so they lie side by side, and are looked up only where a request names them.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) uses_topic_ids: bool,
    /// That the next request must carry.
    pub(super) epoch: i32,
    partitions: Vec<Cached>,
    /// Indexes into `partitions`.
    by_name: BTreeMap<(Topic, i32), usize>,
    /// The same, by turn: who got records goes to the end, or a busy partition would starve those behind it.
    order: Vec<usize>,
    /// Its slots are indexes into `partitions`. A new one makes every partition count as changed.
    changes: Option<(Arc<ChangeSet>, Timestamp)>,
    /// Whether the latest fetch still lacks its response.
    is_fetching: bool,
    /// Of the latest selection.
    metadata: Option<MetadataIndex>,
}

impl Session {
    pub(super) fn new(uses_topic_ids: bool, epoch: i32) -> Self {
        Self {
            uses_topic_ids,
            epoch,
            partitions: Vec::new(),
            by_name: BTreeMap::new(),
            order: Vec::new(),
            changes: None,
            is_fetching: false,
            metadata: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Adds or changes partitions, then drops the forgotten ones.
    pub(super) fn update(&mut self, topics: Vec<FetchTopic>, forgotten: &[ForgottenTopic]) {
        for topic in topics {
            // Once per topic, and of its own: the request's name keeps its whole frame alive.
            let name = self.topic(&topic.topic.detached(), topic.topic_id);
            for request in topic.partitions {
                let at =
                    *self.by_name.entry((name.clone(), request.partition)).or_insert(self.partitions.len());
                if let Some(cached) = self.partitions.get_mut(at) {
                    (cached.request, cached.is_idle) = (request, false);
                } else {
                    self.order.push(at);
                    self.changes = None;
                    let (high_watermark, log_start_offset) = (UNTOLD, UNTOLD);
                    self.partitions.push(Cached {
                        topic: name.clone(),
                        request,
                        high_watermark,
                        log_start_offset,
                        is_served: false,
                        is_idle: false,
                    });
                }
            }
        }
        for topic in forgotten {
            let name = self.topic(&topic.topic, topic.topic_id);
            for &partition in &topic.partitions {
                self.by_name.remove(&(name.clone(), partition));
            }
        }
        if self.by_name.len() < self.partitions.len() {
            self.drop_forgotten();
            self.changes = None;
        }
    }

    /// Closes the gaps of those that `by_name` no longer has.
    fn drop_forgotten(&mut self) {
        let mut before: Vec<_> = std::mem::take(&mut self.partitions).into_iter().map(Some).collect();
        for cached in self.order.iter().filter_map(|at| before[*at].take()) {
            if let Some(at) = self.by_name.get_mut(&(cached.topic.clone(), cached.request.partition)) {
                *at = self.partitions.len();
                self.partitions.push(cached);
            }
        }
        self.order = (0..self.partitions.len()).collect();
    }

    /// Begins a fetch that reads only the partitions that have changed.
    pub(super) fn watch(&mut self, now: Timestamp) -> Arc<ChangeSet> {
        // An overtaken fetch may still be using the old set.
        let overtakes = std::mem::replace(&mut self.is_fetching, true);
        self.changes.take_if(|(_, since)| overtakes || now.since(*since) >= REFRESH);
        self.changes.get_or_insert_with(|| (Arc::new(ChangeSet::new(self.partitions.len())), now)).0.clone()
    }

    /// The partitions that may have news, by turn. Each stays selected until a response finds it idle.
    pub(super) fn select(&mut self, changes: &ChangeSet, metadata: MetadataIndex) -> Vec<usize> {
        let is_current = self.metadata.replace(metadata) == Some(metadata);
        let may_have_news = |at: &usize| {
            let cached = &mut self.partitions[*at];
            cached.is_idle &= is_current && !changes.has_changed(*at);
            !cached.is_idle
        };
        self.order.iter().copied().filter(may_have_news).collect()
    }

    /// All partitions by turn, neighbours of one topic together.
    pub(super) fn topics(&self) -> Vec<FetchTopic> {
        self.topics_of(&self.order)
    }

    pub(super) fn topics_of(&self, slots: &[usize]) -> Vec<FetchTopic> {
        let runs = slots.chunk_by(|one, next| self.partitions[*one].topic == self.partitions[*next].topic);
        let topics = runs.map(|run| {
            let (topic, topic_id) = match &self.partitions[run[0]].topic {
                Topic::Name(name) => (name.clone(), TopicId::ZERO),
                Topic::Id(id) => (KString::default(), *id),
            };
            let partitions = run.iter().map(|at| self.partitions[*at].request.clone()).collect();
            FetchTopic { topic, topic_id, partitions }
        });
        topics.collect()
    }

    /// Notes what a full answer tells.
    pub(super) fn learn(&mut self, response: &FetchResponse) {
        for topic in &response.responses {
            let name = self.topic(&topic.topic, topic.topic_id);
            for data in &topic.partitions {
                if let Some(at) = self.by_name.get(&(name.clone(), data.partition_index)) {
                    self.partitions[*at].has_news(data);
                }
            }
        }
    }

    /// Leaves in an answer what is news, and notes it.
    pub(super) fn keep_news(&mut self, response: &mut FetchResponse) {
        let (mut served, mut turn) = (Vec::new(), 0);
        self.is_fetching = false;
        for topic in &mut response.responses {
            let name = self.topic(&topic.topic, topic.topic_id);
            topic.partitions.retain(|data| {
                // An answer is in the order of `topics`, as a rule.
                turn += self
                    .order
                    .iter()
                    .skip(turn)
                    .take_while(|at| self.changes.is_some() && self.partitions[**at].is_idle)
                    .count();
                let in_turn = self.order.get(turn).filter(|at| {
                    let cached = &self.partitions[**at];
                    cached.request.partition == data.partition_index && cached.topic == name
                });
                turn += 1;
                // A partition that the session doesn't have was not asked for by it.
                let Some(&at) = in_turn.or_else(|| self.by_name.get(&(name.clone(), data.partition_index)))
                else {
                    return false;
                };
                let cached = &mut self.partitions[at];
                if records_len(&data.records) > 0 && !std::mem::replace(&mut cached.is_served, true) {
                    served.push(at);
                }
                // The replica that was watched may have been closed, and would never report again.
                if let Some((changes, _)) = self.changes.as_ref().filter(|_| !data.error_code.is_none()) {
                    changes.mark(at);
                }
                cached.has_news(data)
            });
        }
        response.responses.retain(|topic| !topic.partitions.is_empty());
        if !served.is_empty() {
            self.order.retain(|at| !std::mem::take(&mut self.partitions[*at].is_served));
            self.order.extend(served);
        }
    }

    fn topic(&self, name: &KString, id: TopicId) -> Topic {
        if self.uses_topic_ids { Topic::Id(id) } else { Topic::Name(name.clone()) }
    }
}

impl Cached {
    /// Whether the client must hear of `data`; notes that it did.
    fn has_news(&mut self, data: &PartitionData) -> bool {
        let mut news = records_len(&data.records) > 0
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.epoch >= 0
            || self.high_watermark != data.high_watermark
            || self.log_start_offset != data.log_start_offset;
        self.high_watermark = data.high_watermark;
        self.log_start_offset = data.log_start_offset;
        if !data.error_code.is_none() {
            // An error is always told, and so is its end: no watermark equals this one.
            self.high_watermark = UNTOLD;
            news = true;
        }
        self.is_idle = data.error_code.is_none()
            && data.preferred_read_replica < 0
            && self.request.fetch_offset == data.high_watermark;
        news
    }
}

fn records_len(records: &Records) -> usize {
    match records {
        Records::Null => 0,
        Records::Bytes(bytes) => bytes.len(),
        Records::External(external) => external.len as usize,
    }
}

//! One session: its partitions, and what its client was last told of each.

use std::collections::BTreeMap;

use semel_kafka_wire::{
    KString, Records,
    messages::{
        FetchResponse,
        fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
    },
};
use semel_model::TopicId;

/// What nobody was told yet.
const UNTOLD: i64 = -1;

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
}

impl Session {
    pub(super) fn new(uses_topic_ids: bool, epoch: i32) -> Self {
        Self { uses_topic_ids, epoch, partitions: Vec::new(), by_name: BTreeMap::new(), order: Vec::new() }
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
                    cached.request = request;
                } else {
                    self.order.push(at);
                    let (high_watermark, log_start_offset) = (UNTOLD, UNTOLD);
                    self.partitions.push(Cached {
                        topic: name.clone(),
                        request,
                        high_watermark,
                        log_start_offset,
                        is_served: false,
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

    /// All partitions by turn, neighbours of one topic together.
    pub(super) fn topics(&self) -> Vec<FetchTopic> {
        let runs =
            self.order.chunk_by(|one, next| self.partitions[*one].topic == self.partitions[*next].topic);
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
        for topic in &mut response.responses {
            let name = self.topic(&topic.topic, topic.topic_id);
            topic.partitions.retain(|data| {
                // An answer is in the order of `topics`, as a rule.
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

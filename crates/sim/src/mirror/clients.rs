//! The target's own clients: writers that have producer ids of the source's, and consumers.

use std::{collections::BTreeMap, time::Duration};

use semel_mirror::Fault;
use semel_model::{CoordinatorEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use semel_partition::{Isolation::ReadCommitted, TransactionVersion};
use semel_record::{Batch, BatchBuilder, Outcome};

use super::{
    IDLE, MirrorEnding, Side, Simulation, State,
    network::{Route, retry},
};
use crate::truth::mirrored::{Records, consumed};

/// After the cutover. The first attempts at a rollback come earlier.
const WRITES_FOR: Duration = Duration::from_secs(25);

impl Simulation {
    /// Writer 0 is idempotent. Writer 1 has transactions over two partitions, and writes their markers itself.
    pub(super) async fn write(&self, wave: usize, writer: i64) {
        // It comes over early, and is refused until the cutover.
        self.sleep(self.with(|state| state.plan.cutover_at.saturating_sub(state.now()))).await;
        let (ids, is_transactional) = (self.with(|state| state.waves[wave].ids.clone()), writer == 1);
        let mut producers: BTreeMap<TopicPartition, (ProducerId, i16)> = BTreeMap::new();
        while let age =
            self.with(|state| state.waves[wave].promoted_at.map_or(Duration::ZERO, |at| state.now() - at))
            && age < WRITES_FOR
        {
            let (first, commits) = self
                .with(|state| (state.random.index(ids.len()), !is_transactional || state.random.chance(600)));
            let mut written = Vec::new();
            for id in [ids[first], ids[(first + 1) % ids.len()]].into_iter().take(ids.len()) {
                let (producer, count) = *producers
                    .entry(id)
                    .or_insert_with(|| (self.with(|state| state.colliding_id(id, writer)), 0));
                producers.insert(id, (producer, count + 1));
                let builder = match is_transactional {
                    true => BatchBuilder::new()
                        .producer(producer, ProducerEpoch(count), Sequence(0))
                        .transactional(),
                    false => BatchBuilder::new().producer(
                        producer,
                        ProducerEpoch(0),
                        Sequence(2 * i32::from(count)),
                    ),
                };
                let (batch, value) = self.with(|state| state.fill(builder));
                written.push((
                    id,
                    self.insist(Side::Target, id, |route| self.produce(route, &batch)).await,
                    value,
                ));
                if !is_transactional {
                    self.with(|state| state.acknowledge(&mut written));
                }
            }
            for (id, ..) in &written {
                let ending = (if commits { Outcome::Commit } else { Outcome::Abort }, TransactionVersion::V2);
                let marker = [(producers[id].0, ProducerEpoch(producers[id].1), CoordinatorEpoch(0))];
                self.insist(Side::Target, *id, |route| self.write_markers(route, ending, &marker)).await;
            }
            if commits {
                self.with(|state| state.acknowledge(&mut written));
            }
            // Later pauses are long enough for a rollback to begin.
            let longest = if age < WRITES_FOR / 3 { IDLE } else { 30 * IDLE };
            self.sleep(self.with(|state| state.random.between(Duration::ZERO, longest))).await;
        }
    }

    /// Reads the copies at random offsets.
    pub(super) async fn consume(&self) {
        loop {
            self.sleep(IDLE).await;
            let (id, offset) = self.with(|state| {
                let ids = state.ids();
                let id = state.random.pick(&ids);
                let (start, end) = (state.log(Side::Target, id).start(), state.end(Side::Target, id));
                (id, start.plus(state.random.below(end.since(start).max(1) as u64) as i64))
            });
            if let Ok(route) = self.route(Side::Target, id)
                && let Ok(Some(fetched)) = self.fetch(route, offset, ReadCommitted).await
            {
                self.with(|state| state.check_visible(id, &consumed(&fetched).split_off(&offset)));
            }
        }
    }

    /// Checks what the cluster that has the topics in the end serves.
    pub(super) async fn read_everything(&self, wave: usize) {
        let side = if self.with(|state| state.waves[wave].ending) == Some(MirrorEnding::RolledBack) {
            Side::Source
        } else {
            Side::Target
        };
        for id in self.with(|state| state.waves[wave].ids.clone()) {
            self.insist(side, id, |route| self.read_partition(route, side, id)).await;
        }
    }

    async fn read_partition(&self, route: Route, side: Side, id: TopicPartition) -> Result<(), Fault> {
        let (mut next, end) = self.with(|state| (state.log(side, id).start(), state.end(side, id)));
        let mut records = Records::new();
        while next < end {
            let fetched = self.fetch(route, next, ReadCommitted).await?.filter(|fetched| fetched.end == end);
            let fetched = fetched.ok_or_else(|| retry("the log has moved"))?;
            records.extend(consumed(&fetched));
            next = if fetched.batches.is_empty() { end } else { fetched.next_offset };
        }
        self.with(|state| state.check_served(side, id, &records, end));
        Ok(())
    }

    async fn insist<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        side: Side,
        id: TopicPartition,
        attempt: impl Fn(Route) -> F,
    ) -> T {
        loop {
            if let Ok(route) = self.route(side, id) {
                match attempt(route).await {
                    Ok(result) => return result,
                    Err(fault) => self.with(|state| state.check_refusal(id, &fault)),
                }
            }
            self.sleep(IDLE).await;
        }
    }
}

impl State {
    /// An id that the source has used in this partition, if there is one. The two writers never share one.
    fn colliding_id(&self, id: TopicPartition, writer: i64) -> ProducerId {
        let mut used = self.log(Side::Source, id).producers.iter().copied();
        used.rfind(|producer| producer.0 % 2 == writer).unwrap_or(ProducerId(writer))
    }

    /// Adds a record with a new value, and a tombstone. Both have keys that the source's clients use.
    fn fill(&mut self, mut builder: BatchBuilder) -> (Batch, u64) {
        let world = &mut self.target.cluster.world;
        let value = world.number();
        for value in [Some(&value.to_be_bytes()[..]), None] {
            builder.push(world.true_time(), Some(&self.random.below(23).to_be_bytes()), value, &[]);
        }
        (builder.build().expect("two small records make a batch"), value)
    }

    fn acknowledge(&mut self, written: &mut Vec<(TopicPartition, Offset, u64)>) {
        self.check_stored(written);
        self.acknowledged.append(written);
    }
}

//! What a mirror promises, checked against everything that either cluster has ever replicated.

use std::collections::BTreeSet;

use semel_metadata::mirror::Phase;
use semel_mirror::{Fault, catalog};
use semel_model::{MetadataIndex, Offset, TopicPartition};

use super::{
    ENDS_WITHIN,
    Side::{self, Source, Target},
    State,
};
use crate::truth::{
    Truth,
    mirrored::{FullLog, Records, difference},
};

const SAME_RECORDS: &str = "both clusters have the same committed records at a proven move";
const NOTHING_LEFT: &str = "a proven cutover takes all that the source had when the logs were closed";
const NO_SPLIT: &str = "a move splits no transaction";
const NOTHING_ABORTED: &str = "a copy never shows an aborted record";
const NO_COLLISION: &str = "a write after the cutover is stored once, whatever its producer id";
const STOPS_FOR_CAUSE: &str = "a mirror stops only if the clusters have diverged";

impl State {
    pub(super) fn log(&self, side: Side, id: TopicPartition) -> &FullLog {
        let (truth, id) = self.truth(side, id);
        &truth.mirrored[&id]
    }

    pub(super) fn end(&self, side: Side, id: TopicPartition) -> Offset {
        let (truth, id) = self.truth(side, id);
        truth.end(id)
    }

    fn truth(&self, side: Side, id: TopicPartition) -> (&Truth, TopicPartition) {
        match side {
            Source => (&self.source.cluster.world.truth, self.partitions[&id]),
            Target => (&self.target.cluster.world.truth, id),
        }
    }

    fn is_compacted(&self, id: TopicPartition) -> bool {
        self.target.cluster.world.truth.topics.is_compacted(id.topic)
    }

    fn forbid(&mut self, invariant: &'static str, id: TopicPartition, seen: Option<String>) {
        if let Some(seen) = seen {
            self.fail(invariant, Some(id), seen);
        }
    }

    /// After every tick.
    pub(super) fn check(&mut self) {
        (0..self.waves.len()).for_each(|wave| self.check_wave(wave));
    }

    fn check_wave(&mut self, wave: usize) {
        let name = self.waves[wave].name;
        let Some(mirror) = self.target.image.mirror(name).cloned() else { return };
        let before = std::mem::replace(&mut self.waves[wave].phase, mirror.phase);
        self.source.cluster.world.truth.has_foreign_records |= mirror.phase > Phase::Promoted;
        if before.precedes_cutover() && !mirror.phase.precedes_cutover() {
            self.promoted(wave, mirror.is_forced);
        } else if wave == 0 && before != mirror.phase && mirror.phase == Phase::RolledBack {
            self.check_job(catalog::Side::Source);
        }
        for id in self.waves[wave].ids.clone() {
            if mirror.phase == Phase::Copying {
                self.source_ends.insert(id, self.end(Source, id));
            } else if before != mirror.phase && mirror.phase == Phase::RolledBack {
                self.check_move(id, self.end(Target, id));
            }
            let stopped = self.target.image.mirrored(id.topic).and_then(|topic| topic.stopped.as_ref());
            if let Some(why) = stopped
                .filter(|why| {
                    !self.waves[wave].has_stopped && why.starts_with(&format!("partition {}:", id.partition))
                })
                .cloned()
            {
                self.waves[wave].has_stopped = true;
                self.note(Some(id), || format!("stopped: {why}"));
                self.forbid(STOPS_FOR_CAUSE, id, (!self.has_diverged(id)).then_some(why));
            }
        }
        if let Some(alarm) = mirror.alarm.as_ref().filter(|_| !mirror.is_forced)
            && !self.waves[wave].ids.iter().any(|id| self.end(Source, *id) > self.cut[id])
        {
            self.fail("the alarm is raised only if the source has grown", None, alarm.clone());
        }
        let is_late = self.waves[wave].ending.is_none() || self.waves.iter().all(|one| one.ending.is_some());
        if is_late && self.now() > self.plan.faults_end_at + ENDS_WITHIN {
            let history = &self.target.cluster.world.history;
            let reports = self
                .reports(name, MetadataIndex::ZERO)
                .into_iter()
                .map(|(id, report)| format!("{}: {report:?}", history.name(id)));
            let seen = format!(
                "{name}: {:?}, {:?}\n{}",
                mirror.phase,
                self.waves[wave].ending,
                reports.collect::<Vec<_>>().join("\n")
            );
            self.fail("the topics move when all faults are over", None, seen);
        }
    }

    fn promoted(&mut self, wave: usize, is_forced: bool) {
        let (ids, image) = (self.waves[wave].ids.clone(), &self.target.image);
        self.cut
            .extend(ids.iter().filter_map(|&id| Some((id, image.mirrored(id.topic)?.cut_of(id.partition)))));
        self.waves[wave].promoted_at = Some(self.now());
        ids.iter().for_each(|id| self.check_cutover(*id, is_forced));
        if is_forced {
            return;
        }
        if let Some((id, end)) =
            self.source_ends.iter().find(|(id, end)| ids.contains(id) && **end > self.cut[id])
        {
            self.fail(NOTHING_LEFT, Some(*id), format!("the cut is at {}, not at {end}", self.cut[id]));
        }
        if wave == 0 {
            self.check_job(catalog::Side::Here);
        }
    }

    fn check_cutover(&mut self, id: TopicPartition, is_forced: bool) {
        let (cut, end) = (self.cut[&id], self.end(Target, id));
        self.check_visible(id, &self.log(Target, id).committed.clone());
        self.forbid(
            SAME_RECORDS,
            id,
            (end < cut).then(|| format!("the cut is at {cut}, and only {end} is replicated")),
        );
        self.forbid(
            NO_SPLIT,
            id,
            self.log(Target, id).open_at(cut).map(|first| format!("the copy has {first} open at {cut}")),
        );
        if !is_forced {
            self.check_move(id, cut);
        }
    }

    fn check_move(&mut self, id: TopicPartition, end: Offset) {
        let (source, target) = (self.log(Source, id), self.log(Target, id));
        let different =
            difference([&source.committed, &target.committed], &(source.start()..end), self.is_compacted(id));
        let is_deleted = target.start() > source.start() && !self.is_source_replaced;
        let deleted = is_deleted
            .then(|| format!("the copy starts at {}, and the source at {}", target.start(), source.start()));
        let open =
            source.open_at(end).or(target.open_at(end)).map(|first| format!("{first} is open at {end}"));
        self.forbid(SAME_RECORDS, id, different.or(deleted));
        self.forbid(NO_SPLIT, id, open.or_else(|| self.split_transaction(id)));
    }

    /// A worker's transaction with records before the cut here, and after it elsewhere. Its number begins each of its values.
    fn split_transaction(&self, id: TopicPartition) -> Option<String> {
        if id.topic != self.target.cluster.world.truth.topics.sink
            || self.wave_of(id).phase != Phase::Promoted
        {
            return None;
        }
        let (offset, last) = self.log(Source, id).committed.range(..self.cut[&id]).next_back()?;
        let number = last.value.as_ref()?.get(..8)?;
        let others = self.cut.iter().filter(|(other, _)| other.topic == id.topic);
        let mut left = others.flat_map(|(other, cut)| self.log(Source, *other).committed.range(*cut..));
        left.any(|(_, record)| record.value.as_ref().is_some_and(|value| value.starts_with(number)))
            .then(|| format!("the transaction of offset {offset} has records that stay behind"))
    }

    fn has_diverged(&self, id: TopicPartition) -> bool {
        let (source, target, end) = (self.log(Source, id), self.log(Target, id), self.end(Target, id));
        if self.wave_of(id).phase.precedes_cutover() {
            let mut tombstones = source.committed.range(..end).filter(|(_, record)| record.value.is_none());
            let has_missed_one = tombstones.any(|(offset, _)| !target.committed.contains_key(offset));
            return self.is_source_replaced || self.plan.expires_early && has_missed_one;
        }
        let cut = self.cut[&id];
        let has_stray_record = source
            .committed
            .range(cut..)
            .any(|(offset, record)| target.committed.get(offset) != Some(record));
        let has_stray_marker =
            source.markers.range(cut..).any(|offset| *offset >= end || target.committed.contains_key(offset));
        let has_other_writer = source.last_client_offset.is_some_and(|offset| offset >= cut);
        has_other_writer || self.markers_in_doubt > 0 && (has_stray_marker || has_stray_record)
    }

    pub(super) fn check_visible(&mut self, id: TopicPartition, records: &Records) {
        let cut = self.cut.get(&id).filter(|_| !self.wave_of(id).phase.precedes_cutover());
        let (source, target) = (self.log(Source, id), self.log(Target, id));
        let is_copied = |offset: &Offset| !self.is_source_replaced && cut.is_none_or(|cut| offset < cut);
        let mut offsets = records.keys().filter(|offset| **offset >= target.start());
        let aborted = offsets.find(|offset| {
            target.aborted.contains(*offset) || is_copied(offset) && source.aborted.contains(*offset)
        });
        self.forbid(NOTHING_ABORTED, id, aborted.map(|offset| format!("offset {offset} is visible")));
    }

    /// A consumer has read `side` up to `end`. That is what the target has committed, its own clients' writes included.
    pub(super) fn check_served(&mut self, side: Side, id: TopicPartition, records: &Records, end: Offset) {
        let offsets = self.log(side, id).start()..if side == Source { self.end(Target, id) } else { end };
        let different =
            difference([records, &self.log(Target, id).committed], &offsets, self.is_compacted(id));
        let (mut own, mut values) = (self.log(Target, id).committed.range(self.cut[&id]..), BTreeSet::new());
        let repeated =
            own.find(|(_, record)| record.value.clone().is_some_and(|value| !values.insert(value)));
        let repeated = repeated.map(|(offset, _)| format!("offset {offset} repeats an earlier write"));
        self.forbid(NO_COLLISION, id, repeated);
        // A marker that is not replicated yet can already count for consumers, and a late client can replace a key.
        if self.log(side, id).open_at(end).is_none() && end <= offsets.end {
            self.forbid("consumers get every committed record after a move", id, different);
        }
    }

    pub(super) fn check_stored(&mut self, written: &[(TopicPartition, Offset, u64)]) {
        for &(id, offset, value) in written {
            let stored =
                self.log(Target, id).committed.get(&offset).and_then(|record| record.value.as_deref());
            let is_lost =
                stored != Some(&value.to_be_bytes()[..]) || self.wave_of(id).phase.precedes_cutover();
            self.forbid(NO_COLLISION, id, is_lost.then(|| format!("{value} was acknowledged at {offset}")));
        }
    }

    /// The target's writers keep their sequences and epochs in order, so only another producer's state can fence them.
    pub(super) fn check_refusal(&mut self, id: TopicPartition, fault: &Fault) {
        let why = fault.to_string();
        let is_fenced =
            ["InvalidProducerEpoch", "OutOfOrderSequence", "CoordinatorFenced", "InvalidTxnState"]
                .iter()
                .any(|code| why.contains(code));
        self.forbid(NO_COLLISION, id, is_fenced.then_some(why));
    }
}

//! Random histories of one partition, compared with a flat list of the objects that count.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    pin::pin,
    task::{Context, Poll, Waker},
};

use semel_model::{Millis, SplitMix64};

use super::*;
use crate::tier::{Retention, keys};

struct Model {
    random: SplitMix64,
    bucket: BTreeMap<Entry, Bytes>,
    pointer: TierPointer,
    counted: Vec<Entry>,
    /// The pointers of the cuts that are kept, oldest first.
    cuts: Vec<TierPointer>,
    /// Each election gives up what does not count, so a record is known by its epoch.
    epoch: i32,
}

impl Model {
    fn below(&mut self, bound: i64) -> i64 {
        self.random.below(bound.max(1) as u64) as i64
    }

    fn list(&self, entry: Entry) -> List {
        List::decode(&entry, &self.bucket[&entry]).unwrap()
    }

    fn needed(&self, pointer: &TierPointer) -> Vec<Entry> {
        let get = |key: String| ready(self.bucket.get(&Entry::parse(&key).unwrap()).cloned().ok_or(key));
        let Poll::Ready(keys) = pin!(keys(ID, pointer, get)).poll(&mut Context::from_waker(Waker::noop()))
        else {
            unreachable!()
        };
        keys.unwrap()
            .into_iter()
            .map(|(_, entry)| entry)
            .inspect(|entry| assert!(self.bucket.contains_key(entry), "{entry}"))
            .collect()
    }

    fn found(&self) -> Vec<Entry> {
        self.bucket.keys().copied().collect()
    }

    /// Does everything but move the pointer. Returns what the pointer and the objects would be.
    fn upload(&mut self, count: i64) -> (TierPointer, Vec<Entry>) {
        let (stamp, mut end) = (stamp(self.epoch, self.pointer.sequence + 1), self.pointer.end.0);
        let mut list =
            Entry::manifest_of(&self.pointer).unwrap().map(|entry| self.list(entry)).unwrap_or_default();
        let mut flat = self.counted.clone();
        for _ in 0..count {
            let new = entry(end, end + 1 + self.below(3), stamp);
            self.bucket.insert(new, Bytes::new());
            list.0.push(new);
            flat.push(new);
            end = new.end.0;
        }
        let (mut start, local) = (self.pointer.start, self.below(5));
        let [age, bytes] = [(); 2].map(|()| (self.below(4) == 0).then(|| self.below(2 * (end - start.0))));
        let retention =
            Retention::new(Timestamp(end + 1), age.map(Millis), bytes.map(i64::unsigned_abs), local as u64);
        while let Some(page) = list.expire(&mut start, retention) {
            list.open(&self.list(page));
        }
        flat.retain(|one| {
            age.is_none_or(|age| end + 1 - one.end.0 <= age)
                && bytes.is_none_or(|bytes| end - one.end.0 + local < bytes)
        });
        let sealed = list.seal(&TierPointer { start, ..self.pointer.clone() }, stamp);
        assert_eq!(
            sealed.pointer.start,
            flat.first().map_or(Offset(end), |first| first.start.max(self.pointer.start))
        );
        assert_eq!(
            (sealed.pointer.end.0, sealed.pointer.bytes),
            (end, flat.iter().map(|one| one.bytes).sum())
        );
        assert!(sealed.list.0.len() <= 513 + flat.len() / 512, "the manifest grows by pages");
        self.bucket.extend(sealed.uploads);
        (sealed.pointer, flat)
    }

    fn sweep(&mut self) {
        let (found, oldest) = (self.found(), self.cuts.first().unwrap_or(&self.pointer));
        let needed: BTreeSet<_> = self.needed(oldest).into_iter().chain(self.needed(&self.pointer)).collect();
        for entry in garbage(&found, oldest, &self.pointer, &needed) {
            self.bucket.remove(entry);
        }
        for cut in &self.cuts {
            self.needed(cut);
        }
    }

    /// Restores the metadata of a cut or none, under a leader that has a random part of the records.
    fn restore(&mut self) {
        self.epoch += 1000;
        let (start, end) = (self.pointer.start, self.pointer.end);
        let local_start = start.plus(self.below(end.since(start) + 1));
        let has_batch = |epoch, end| self.counted.iter().any(|one| (one.last_epoch, one.end) == (epoch, end));
        let adopted = adopt(
            &self.found(),
            self.cuts.first(),
            (LeaderEpoch(self.epoch), MetadataIndex(1)),
            super::local_log(local_start, self.epoch - 1000),
            false,
            has_batch,
        )
        .unwrap();
        let sealed = adopted.list.seal(&adopted.pointer, stamp(self.epoch, adopted.pointer.sequence + 1));
        assert_eq!((sealed.pointer.start, sealed.pointer.end), (start, end));
        self.bucket.extend(sealed.uploads);
        self.pointer = sealed.pointer;
    }

    fn step(&mut self, objects_max: i64) {
        let count = self.below(objects_max);
        match self.below(10) {
            0 => {
                self.upload(count);
                self.epoch += 1;
            }
            1 => {
                let before = self.pointer.start.plus(count);
                self.pointer = self.pointer.clone().starting_at(before);
                self.counted.retain(|one| one.end > before);
            }
            2 => self.cuts.push(self.pointer.clone()),
            3 if !self.cuts.is_empty() => drop(self.cuts.remove(0)),
            kind => {
                let uploaded = self.upload(count);
                if kind < 7 {
                    self.sweep();
                }
                (self.pointer, self.counted) = uploaded;
                if kind == 6 || kind == 7 {
                    self.restore();
                }
            }
        }
        let mut listed = self.needed(&self.pointer);
        listed.retain(|entry| entry.kind == Kind::Batches);
        assert_eq!(listed, self.counted);
        assert_eq!(rebuild(&self.found(), &self.pointer).unwrap().0, self.counted);
    }
}

fn run(seeds: u64, steps: usize, objects_max: i64) {
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut model = Model {
            random: SplitMix64::new(seed),
            bucket: BTreeMap::new(),
            pointer: EMPTY,
            counted: Vec::new(),
            cuts: Vec::new(),
            epoch: 0,
        };
        (0..steps).for_each(|_| model.step(objects_max));
        (model.pointer, model.cuts) = (model.upload(0).0, Vec::new());
        model.sweep();
        assert_eq!(model.bucket.len(), model.needed(&model.pointer).len(), "garbage is left");
    }
}

#[test]
fn short_lists_follow_the_model() {
    run(15, 40, 5);
}

#[test]
fn paged_lists_follow_the_model() {
    run(1, 16, 800);
}

#[test]
fn long_histories_follow_the_model() {
    run(500, 60, 5);
    run(15, 30, 1000);
}

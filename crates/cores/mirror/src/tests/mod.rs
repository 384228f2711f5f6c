//! A partition's mirror between two models of a Kafka log.

mod comparing;
mod copying;
mod kafka;
mod proof;
mod seeded;
mod writing;

use std::time::Duration;

use semel_metadata::{Configs, mirror::MirroredTopic};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

use self::kafka::{Keeps, Log, table};
use crate::{Fault, Job, Next, Now, PartitionMirror, Read, Report, Write};

const INDEX: PartitionIndex = PartitionIndex(0);

/// Both logs, and the shell between them.
struct Pair {
    source: Log,
    here: Log,
    topic: MirroredTopic,
    mirror: PartitionMirror,
    now: Now,
    fetch_batches: usize,
    unmatched_max: usize,
    batch_bytes_max: usize,
}

impl Pair {
    fn new(is_compacted: bool, script: &str) -> Self {
        let topic = MirroredTopic {
            mirror: Some("m".into()),
            source_id: TopicId::ZERO,
            configs: Configs::new(),
            is_compacted,
            stopped: None,
            needs_recheck: false,
            progress: Vec::new(),
            cut_offsets: Vec::new(),
            cut_epoch: LeaderEpoch(1),
        };
        let (mut source, here) = (Log::default(), Log::default());
        source.write(script);
        let mirror = PartitionMirror::new(&topic, INDEX, LeaderEpoch(0), &here.local());
        let now = Now { monotonic: Duration::ZERO, wall: Timestamp(0) };
        Self {
            source,
            here,
            topic,
            mirror,
            now,
            fetch_batches: 100,
            unmatched_max: 100,
            batch_bytes_max: 1 << 20,
        }
    }

    /// With `script` copied, and compared as far as it is stable.
    fn copied(is_compacted: bool, script: &str) -> Self {
        let mut pair = Self::new(is_compacted, script);
        (0..3).for_each(|_| pair.round());
        assert_eq!(pair.here.end, pair.source.end);
        pair.checkpoint();
        pair
    }

    fn report(&self) -> Report {
        self.mirror.report(self.here.local(), self.now.monotonic)
    }

    fn checkpoint(&mut self) {
        let mut progress = self.report().progress;
        progress.compared = progress.compared.max(self.topic.progress_of(INDEX).compared);
        self.topic.progress = vec![progress];
    }

    fn change_leader(&mut self) {
        self.here.leader_epoch += 1;
        self.mirror =
            PartitionMirror::new(&self.topic, INDEX, LeaderEpoch(self.here.leader_epoch), &self.here.local());
    }

    fn promote(&mut self) {
        self.checkpoint();
        self.topic.cut_offsets = vec![Offset(self.here.end)];
        self.change_leader();
    }

    fn clean_here(&mut self) {
        self.here.clean(self.topic.progress_of(INDEX).compared.0, Keeps::Headers);
    }

    /// Until every tombstone and marker that can expire has.
    fn expire_source(&mut self, keeps: Keeps) {
        (0..4).for_each(|_| self.source.clean(i64::MAX, keeps));
    }

    fn read(&self, log: &Log, offset: Offset, read_committed: bool) -> Option<Read> {
        let (bytes, aborted) = log.fetch(offset, read_committed, self.fetch_batches)?;
        Some(Read::new(offset, bytes.into(), log.local().bounds, aborted, true).unwrap())
    }

    fn attempt<T: Default>(&mut self, job: Job, step: impl FnOnce(&mut Self) -> Result<T, Fault>) -> T {
        self.now.monotonic += Duration::from_millis(300);
        if !self.mirror.is_due(job, self.now.monotonic) {
            return T::default();
        }
        step(self).map_err(|fault| self.mirror.failed(job, fault, self.now.monotonic)).unwrap_or_default()
    }

    /// One fetch, whose response passes through `damage`.
    fn copy_with(&mut self, damage: impl FnOnce(&mut Vec<u8>)) {
        self.attempt(Job::Copy, |pair| {
            let (local, bounds) = (pair.here.local(), pair.source.local().bounds);
            let offset = pair.mirror.fetch_offset(&local);
            let Some((mut bytes, aborted)) = pair.source.fetch(offset, false, pair.fetch_batches) else {
                return pair.mirror.out_of_range(&local, bounds.start..bounds.end, pair.now);
            };
            damage(&mut bytes);
            let read = Read::new(offset, bytes.into(), bounds, aborted, true)?;
            let last = pair.read(&pair.here, local.log_end.plus(-1), false);
            let read_local = |_| Ok(last.clone().unwrap());
            let Some(step) = pair.mirror.fetched(&pair.topic, &local, &read_local, read, pair.now)? else {
                return Ok(());
            };
            for batch in step.batches {
                assert_eq!(batch.header.base_offset.0, pair.here.end, "a step continues the log");
                batch.verify_crc().unwrap();
                pair.here.append(batch);
            }
            pair.here.delete_before(step.start.0);
            Ok(())
        });
    }

    /// One comparison, with `meanwhile` between its two reads.
    fn compare_with(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        self.attempt(Job::Compare, |pair| {
            let local = pair.here.local();
            let Some(ticket) = pair.mirror.comparison(&local) else { return Ok(()) };
            let Some(source) = pair.read(&pair.source, ticket.offset, true) else {
                return pair.mirror.source_starts_at(&pair.topic, &local, Offset(pair.source.start));
            };
            meanwhile(pair);
            let Some(here) = pair.read(&pair.here, ticket.offset, true) else { return Ok(()) };
            pair.mirror.compare(&pair.topic, ticket, (&source, &here), pair.unmatched_max, pair.now).map(drop)
        });
    }

    /// One step of copying back, up to the request that it sends.
    fn next_write(&mut self) -> Option<Write> {
        self.attempt(Job::Copy, |pair| {
            let end = Offset(pair.source.end);
            match pair.mirror.source_ends(&pair.here.local(), (end, end), pair.now)? {
                Next::Wait => Ok(None),
                Next::ReadSource(offset) => {
                    let read = pair.read(&pair.source, offset, false);
                    pair.mirror.source_read(offset, read.as_ref()).map(|()| None)
                }
                Next::ReadLocal(offset) => {
                    let read = pair.read(&pair.here, offset, true).unwrap();
                    pair.mirror.local_read(&read, pair.batch_bytes_max, pair.now)
                }
            }
        })
    }

    fn deliver(&mut self, write: &Write) {
        let response = self.source.handle(write).map_err(|code| Fault::Retry(code.to_owned()));
        self.attempt(Job::Copy, |pair| pair.mirror.written(response?).map(drop));
    }

    fn time_out(&mut self) {
        self.mirror.failed(Job::Copy, Fault::Retry("timed out".to_owned()), self.now.monotonic);
    }

    fn copy(&mut self) {
        if self.topic.cut_offsets.is_empty() {
            self.copy_with(|_| {});
        } else if let Some(write) = self.next_write() {
            self.deliver(&write);
        }
    }

    fn round(&mut self) {
        self.copy();
        self.compare_with(|_| {});
    }

    /// Runs until a proof would accept the partition. Errors: why it has stopped, or hangs.
    fn settle(&mut self) -> Result<(), String> {
        let begun = self.now.monotonic;
        for _ in 0..5000 {
            self.round();
            if let Some(why) = self.mirror.diverged() {
                return Err(why.to_owned());
            }
            let (report, end) = (self.report(), Offset(self.source.end));
            let is_confirmed = report.confirmed_ago.is_some_and(|ago| ago < self.now.monotonic - begun);
            if is_confirmed
                && report.local.open.is_empty()
                && [report.local.log_end, report.progress.compared] == [end; 2]
            {
                return Ok(());
            }
        }
        Err(format!("it hangs: {:?}", self.report()))
    }

    fn is_same(&self) -> bool {
        let start = Offset(self.source.start.max(self.here.start));
        let [source, here] = [&self.source, &self.here].map(|log| log.committed().split_off(&start));
        if self.topic.is_compacted { table(source) == table(here) } else { source == here }
    }

    #[track_caller]
    fn assert_converges(&mut self) {
        assert_eq!(self.settle(), Ok(()));
        assert!(self.is_same(), "{:?} and {:?}", self.source.committed(), self.here.committed());
    }

    #[track_caller]
    fn assert_stops(&mut self, reason: &str) {
        let result = self.settle();
        assert!(self.mirror.diverged().is_some_and(|why| why.contains(reason)), "{result:?}");
    }
}

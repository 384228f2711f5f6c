//! Shards against a log in memory: scripts, and a property over lost answers and takeovers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use proptest::prelude::*;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, PartitionState, Record as Metadata, Shard as ShardId,
    ShardLease,
    testing::{new_partition, shard_lease, topic_created},
};
use semel_model::{
    BrokerId, ControllerEpoch, CoordinatorEpoch, LeaderEpoch, MetadataIndex, Millis, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, Timestamp, TopicId, TopicName,
};
use semel_record::{BatchHeader, Batches};

use crate::{
    Stored as _,
    shard::{
        codec,
        error::{AppendError, CallError, Unavailable},
        limits::Limits,
        reading::{Read, Reader},
        state::{Action, Append, Appended, Moment, Phase, Shard, Standing},
        testing::{Ask, Counters, Counting},
    },
};

const SHARD: ShardId = ShardId { kind: CoordinatorKind::Group, index: PartitionIndex(0) };
const A: CoordinatorId = CoordinatorId([1; 16]);
const B: CoordinatorId = CoordinatorId([2; 16]);

/// The partition's leader, as the broker behaves.
struct Log {
    /// Stamped, with their offsets.
    batches: Vec<(Offset, Bytes)>,
    end: Offset,
    /// Of the newest lease that has begun.
    epoch: Option<ProducerEpoch>,
    /// Of the one before, while nothing makes the marker of the newest durable.
    before: Option<Option<ProducerEpoch>>,
}

impl Log {
    const fn new() -> Self {
        Self { batches: Vec::new(), end: Offset::ZERO, epoch: None, before: None }
    }

    fn append(&mut self, append: &Append) -> Result<Appended, AppendError> {
        let begun_at = self.end;
        let refuse = |code| Err(AppendError::new(code, "refused"));
        let epoch = append.lease.producer_epoch;
        let Some(mut place) = append.place else {
            if self.epoch.is_some_and(|known| known > epoch) {
                return refuse(ErrorCode::InvalidProducerEpoch);
            }
            if self.epoch != Some(epoch) {
                self.before = self.before.or(Some(self.epoch));
                self.epoch = Some(epoch);
                self.write(&append.batches);
            }
            return Ok(Appended { end: self.end, begun_at });
        };
        for batch in Batches::new(append.batches.clone()) {
            let batch = batch.unwrap();
            if self.epoch != Some(epoch) {
                return refuse(ErrorCode::InvalidProducerEpoch);
            }
            if place > self.end {
                return refuse(ErrorCode::OffsetOutOfRange);
            }
            if place == self.end {
                self.write(&batch.bytes);
            } else {
                let stands = self.batches.iter().find(|(offset, _)| *offset == place);
                let sent = batch.clone().stamped(place, LeaderEpoch(0)).bytes;
                if stands.is_none_or(|(_, bytes)| *bytes != sent) {
                    return refuse(ErrorCode::OffsetOutOfRange);
                }
            }
            place = place.plus(i64::from(batch.header.last_offset_delta) + 1);
        }
        self.before = None;
        Ok(Appended { end: place, begun_at: place })
    }

    /// What readers see: not the markers that a crash may take.
    fn high_watermark(&self) -> Offset {
        let mut certain =
            self.batches.iter().rev().skip_while(|(_, bytes)| self.before.is_some() && is_marker(bytes));
        certain.next().map_or(Offset::ZERO, |(_, bytes)| next_offset(bytes))
    }

    /// The leader dies, and with it what was not durable: markers of leases under which nothing was written.
    fn crash(&mut self) {
        let Some(before) = self.before.take() else { return };
        while let Some((offset, bytes)) = self.batches.last()
            && is_marker(bytes)
        {
            self.end = *offset;
            self.batches.pop();
        }
        self.epoch = before;
    }

    fn write(&mut self, batches: &Bytes) {
        for batch in Batches::new(batches.clone()) {
            let batch = batch.unwrap().stamped(self.end, LeaderEpoch(0));
            let next = batch.header.next_offset();
            self.batches.push((self.end, batch.bytes));
            self.end = next;
        }
    }
}

fn is_marker(batch: &Bytes) -> bool {
    BatchHeader::parse(batch).unwrap().attributes.is_control()
}

fn next_offset(batch: &Bytes) -> Offset {
    BatchHeader::parse(batch).unwrap().next_offset()
}

/// A coordinator's shard with the shell's part done by hand.
struct Rig {
    shard: Shard<Counting, u32>,
    /// Read up to here; `None` while nothing is read.
    reading: Option<Offset>,
    append: Option<Append>,
    performs: Vec<(u64, Vec<String>)>,
    answers: BTreeMap<u32, Result<i64, Unavailable>>,
    /// How often it asked for a proof that it holds the shard.
    proofs: usize,
    at: Moment,
}

impl Rig {
    fn new(me: CoordinatorId) -> Self {
        Self::lingering(me, Duration::ZERO)
    }

    fn lingering(me: CoordinatorId, linger: Duration) -> Self {
        let limits = Limits { in_flight: 8, parked: 2, batch_bytes: 200, linger, ..Limits::default() };
        Self {
            shard: Shard::new(Arc::new(Counting), me, PartitionIndex(0), limits, Box::new(|| 7)),
            reading: None,
            append: None,
            performs: Vec::new(),
            answers: BTreeMap::new(),
            proofs: 0,
            at: Moment { now: Timestamp(1000), monotonic: Duration::ZERO },
        }
    }

    fn obey(&mut self) {
        for action in self.shard.actions() {
            match action {
                Action::Read => {
                    self.shard.restarted(Offset::ZERO, Vec::new()).unwrap();
                    self.reading = Some(Offset::ZERO);
                }
                Action::StopReading => self.reading = None,
                Action::Append(append) => self.append = Some(append),
                Action::ForgetAppend => (self.append, self.performs) = (None, Vec::new()),
                Action::Answer(caller, answer) => {
                    let answer = answer.map_err(|error| match error {
                        CallError::Unavailable(why) => why,
                        CallError::Refused(_) => Unavailable::Superseded,
                    });
                    assert_eq!(self.answers.insert(caller, answer), None, "answered twice");
                }
                Action::Prove => self.proofs += 1,
                Action::Perform { call, effects, .. } => self.performs.push((call, effects)),
            }
        }
    }

    fn cluster(&mut self, image: &ClusterImage) {
        self.shard.cluster(self.at, image);
        self.obey();
    }

    fn prove(&mut self) {
        self.shard.proven(self.at);
        self.obey();
    }

    fn ask(&mut self, caller: u32, request: Ask) {
        self.shard.request(self.at, request, caller);
        self.obey();
    }

    /// Reads what there is.
    fn read(&mut self, log: &Log) {
        let end = log.high_watermark();
        while let Some(position) = self.reading {
            self.shard.log_end(self.at, end);
            self.obey();
            let next = log.batches.iter().find(|(offset, _)| (position..end).contains(offset));
            let Some((_, batch)) = next else { break };
            self.reading = Some(next_offset(batch));
            self.shard.read(self.at, batch.clone(), Offset(i64::MAX)).unwrap();
            self.obey();
        }
    }

    /// Gives the log what was sent; its answer is lost or not.
    fn append(&mut self, log: &mut Log, is_lost: bool) -> bool {
        let Some(append) = self.append.take() else { return false };
        let answer = log.append(&append);
        let answer =
            if is_lost { Err(AppendError::new(ErrorCode::NetworkException, "lost")) } else { answer };
        self.shard.appended(self.at, answer);
        self.obey();
        true
    }

    fn settle(&mut self, log: &mut Log) {
        loop {
            // The leader syncs by itself.
            log.before = None;
            self.read(log);
            if !self.append(log, false) {
                break;
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        self.at.monotonic += time;
        let image = ClusterImage::new();
        self.shard.wake(self.at, &image, |caller| *caller >= 1000);
        self.obey();
    }
}

fn cluster(owner: CoordinatorId, epoch: i32, successor: Option<CoordinatorId>) -> ClusterImage {
    let mut image = ClusterImage::new();
    let (name, id) = (TopicName::new(SHARD.kind.topic()).unwrap(), TopicId::from_bytes([1; 16]));
    let partition = new_partition(id, 0, &[BrokerId(0)]);
    let lease = ShardLease {
        owner: Some(owner),
        producer_epoch: ProducerEpoch(i16::try_from(epoch).unwrap()),
        successor,
        ..shard_lease(SHARD.kind, epoch, ProducerId(5))
    };
    let records = [
        Metadata::TopicCreated { name, id },
        Metadata::PartitionState(partition),
        Metadata::ShardLease(lease),
    ];
    for record in &records {
        image.apply(MetadataIndex(u64::try_from(epoch).unwrap()), record);
    }
    image
}

/// A new log, and coordinator `A` once it has loaded that log under lease 1.
fn first_owner() -> (Log, Rig) {
    let (mut log, mut rig) = (Log::new(), Rig::new(A));
    rig.cluster(&cluster(A, 1, None));
    rig.settle(&mut log);
    (log, rig)
}

fn name(text: &str) -> String {
    text.to_owned()
}

#[test]
fn a_broken_invariant_takes_the_shard_offline_until_its_next_lease() {
    type Defect = fn(&mut Rig, &Log);
    let defects: [(Defect, &str); 2] = [
        (
            |rig, log| {
                rig.read(log);
                rig.shard.read(rig.at, log.batches[1].1.clone(), Offset(i64::MAX)).unwrap();
            },
            "loaded offset < end of next batch does not hold for 2 and 2",
        ),
        (
            |rig, log| {
                rig.read(log);
                rig.shard.appended(rig.at, Ok(Appended { end: Offset(1), begun_at: Offset(2) }));
            },
            "committed offset <= log end does not hold for 2 and 1",
        ),
    ];
    for (defect, expected) in defects {
        let (mut log, mut first, mut rig) = (Log::new(), Rig::new(A), Rig::new(B));
        first.cluster(&cluster(A, 1, None));
        first.settle(&mut log);
        first.ask(0, Ask::Add(name("x"), 1));
        first.settle(&mut log);

        rig.cluster(&cluster(B, 2, None));
        defect(&mut rig, &log);
        rig.obey();
        rig.cluster(&cluster(B, 2, Some(A)));
        assert_eq!(rig.shard.broken_invariant().unwrap().to_string(), expected);
        rig.ask(1, Ask::Add(name("x"), 1));
        assert_eq!(rig.answers[&1], Err(Unavailable::NotCoordinator));
        assert!(rig.reading.is_none() && rig.append.is_none() && rig.shard.committed().is_none());

        rig.cluster(&cluster(B, 3, None));
        rig.settle(&mut log);
        rig.ask(2, Ask::Add(name("x"), 1));
        rig.settle(&mut log);
        assert_eq!((rig.answers[&2], rig.shard.broken_invariant()), (Ok(2), None));
    }
}

/// A log in which `x` was counted up three times, and the shard of its next owner, whose marker is in the log.
fn loading_three_changes() -> (Log, Rig) {
    let (mut log, mut first, mut rig) = (Log::new(), Rig::new(A), Rig::new(B));
    first.cluster(&cluster(A, 1, None));
    for caller in 0..3 {
        first.settle(&mut log);
        first.ask(caller, Ask::Add(name("x"), 1));
    }
    first.settle(&mut log);
    rig.cluster(&cluster(B, 2, None));
    rig.append(&mut log, false);
    (log, rig)
}

#[test]
fn a_damaged_offset_does_not_end_the_load_and_the_shard_is_loaded_again_by_itself() {
    let (mut log, mut rig) = loading_three_changes();
    let mut batches = log.batches[1].1.to_vec();
    batches[6] ^= 1;
    let read = Read::Batches { batches: batches.into(), high_watermark: log.end };
    Reader::new(Duration::ZERO).tell(&mut rig.shard, rig.at, read).unwrap();
    rig.obey();
    assert_eq!(rig.shard.phase(), Phase::Over);

    rig.at.monotonic = rig.shard.wake_at().unwrap();
    rig.shard.wake(rig.at, &cluster(B, 2, None), |_| false);
    rig.obey();
    rig.settle(&mut log);
    rig.ask(1, Ask::Get(name("x")));
    assert_eq!(rig.answers[&1], Ok(3));
}

#[test]
fn a_successor_forgets_what_it_read_before_the_partition_changed_its_leader() {
    let logs = [1, 7].map(|amount| {
        let (mut log, mut owner) = first_owner();
        owner.ask(0, Ask::Add(name("x"), amount));
        owner.settle(&mut log);
        log
    });
    let ([lost, mut diverged], mut rig) = (logs, Rig::new(B));
    rig.cluster(&cluster(A, 1, Some(B)));
    rig.read(&lost);

    let mut image = cluster(B, 2, None);
    let (id, state) = image.topics().flat_map(|topic| topic.iter()).next().unwrap();
    let elected = PartitionState { leader_epoch: LeaderEpoch(1), ..state.to_state(id) };
    image.apply(MetadataIndex(3), &Metadata::PartitionState(elected));
    rig.cluster(&image);
    rig.settle(&mut diverged);
    rig.ask(1, Ask::Get(name("x")));
    assert_eq!(rig.answers[&1], Ok(7));
}

#[test]
fn what_was_read_before_a_damaged_batch_is_not_checkpointed() {
    let (log, mut rig) = loading_three_changes();
    rig.shard.read(rig.at, log.batches[0].1.clone(), Offset(i64::MAX)).unwrap();
    let mut batches = [&log.batches[1].1[..], &log.batches[2].1].concat();
    *batches.last_mut().unwrap() ^= 1;
    assert!(rig.shard.read(rig.at, batches.into(), Offset(i64::MAX)).is_err());
    assert!(rig.shard.committed().is_none());
}

#[test]
fn answers_leave_when_the_log_has_them_and_appends_are_shared() {
    let (mut log, mut rig) = (Log::new(), Rig::new(A));
    rig.cluster(&cluster(A, 1, None));
    rig.ask(0, Ask::Get(name("x")));
    assert_eq!(rig.answers[&0], Err(Unavailable::Loading));
    rig.settle(&mut log);
    assert_eq!((rig.shard.phase(), log.end), (Phase::Active, Offset(1)));

    for caller in 1..=4 {
        rig.ask(caller, Ask::Add(name("x"), 1));
    }
    rig.ask(5, Ask::Get(name("x")));
    rig.ask(6, Ask::AddFor(ProducerId(9), name("x"), 10));
    assert_eq!(rig.answers.len(), 1, "nothing is committed");
    rig.append(&mut log, false);
    assert_eq!(rig.answers.keys().collect::<Vec<_>>(), [&0, &1]);
    // Everything that came meanwhile went with one call.
    rig.append(&mut log, false);
    assert!(rig.append.is_none());
    let answers: Vec<i64> = (1..=6).map(|caller| rig.answers[&caller].unwrap()).collect();
    assert_eq!(answers, [1, 2, 3, 4, 4, 14]);
    // One batch for the lease, one for the first, one for three together, one for the user's.
    assert_eq!((log.batches.len(), log.end), (4, Offset(6)));
    rig.ask(7, Ask::Fail);
    assert_eq!(rig.answers[&7], Err(Unavailable::Superseded));
}

#[test]
fn decisions_linger_until_their_time_or_until_no_more_fit() {
    let linger = Duration::from_millis(20);
    let (mut log, mut rig) = (Log::new(), Rig::lingering(A, linger));
    rig.cluster(&cluster(A, 1, None));
    rig.settle(&mut log);
    rig.ask(1, Ask::Add(name("x"), 1));
    rig.pass(linger / 2);
    rig.ask(2, Ask::Add(name("x"), 1));
    assert_eq!((rig.append.is_some(), rig.shard.wake_at()), (false, Some(linger)));
    rig.pass(linger / 2);
    assert_eq!(rig.shard.wake_at(), None, "nothing is due while the append is under way");
    assert!(rig.append(&mut log, false));
    assert_eq!((rig.answers[&1], rig.answers[&2]), (Ok(1), Ok(2)));

    (3..=10).for_each(|caller| rig.ask(caller, Ask::Add(name("x"), 1)));
    assert!(rig.append(&mut log, false));
    assert_eq!(rig.answers[&10], Ok(10));

    // What lingers when the shard moves is for the next owner.
    rig.ask(11, Ask::Add(name("x"), 1));
    rig.cluster(&cluster(B, 2, None));
    assert_eq!((rig.answers[&11], rig.append.is_some()), (Err(Unavailable::NotCoordinator), false));
}

#[test]
fn a_planned_move_loses_nothing_and_the_next_owner_is_ready() {
    let (mut log, mut old, mut new) = (Log::new(), Rig::new(A), Rig::new(B));
    old.cluster(&cluster(A, 1, None));
    old.settle(&mut log);
    old.ask(1, Ask::Add(name("x"), 1));
    old.settle(&mut log);
    let moving = cluster(A, 1, Some(B));
    old.cluster(&moving);
    new.cluster(&moving);
    assert_eq!(new.shard.standing(), Standing::Silent);
    new.read(&log);
    assert_eq!(new.shard.standing(), Standing::Warm(CoordinatorEpoch(1)));
    old.ask(2, Ask::Add(name("x"), 1));
    old.ask(3, Ask::Await(name("y")));

    // The lease is the next one's, and its marker gets into the log before the last change of the owner.
    let moved = cluster(B, 2, None);
    new.cluster(&moved);
    assert!(!new.shard.has_room(), "requests wait for one that has followed the log");
    new.append(&mut log, false);
    assert!(new.shard.has_room());
    old.ask(4, Ask::Add(name("x"), 1));
    old.cluster(&moved);
    assert_eq!(old.answers[&4], Err(Unavailable::NotCoordinator), "it was never sent");
    assert_eq!(old.answers.get(&2), None, "an append is under way");
    assert_eq!(old.shard.phase(), Phase::Draining);
    old.append(&mut log, false);
    let refused = [&old.answers[&2], &old.answers[&3]];
    assert_eq!(
        refused,
        [&Err(Unavailable::NotCoordinator); 2],
        "certainly not in the log: the next owner is asked"
    );
    assert_eq!(old.shard.phase(), Phase::Idle);
    new.settle(&mut log);
    new.ask(5, Ask::Get(name("x")));
    assert_eq!(new.answers[&5], Ok(1));
}

#[test]
fn an_append_that_came_before_the_next_lease_is_answered_by_its_owner() {
    let (mut log, mut old) = first_owner();
    old.ask(1, Ask::Add(name("x"), 1));
    old.cluster(&cluster(B, 2, None));
    old.settle(&mut log);
    assert_eq!(old.answers[&1], Ok(1));
    // Nobody answers an append: the shard is not held back for ever.
    old.cluster(&cluster(A, 3, None));
    old.settle(&mut log);
    old.ask(2, Ask::Add(name("x"), 1));
    old.shard.leave(old.at);
    old.obey();
    assert!(old.shard.is_draining());
    old.pass(Duration::from_secs(3));
    assert_eq!((old.answers[&2], old.shard.phase()), (Err(Unavailable::Unknown), Phase::Idle));
}

#[test]
fn the_last_append_is_waited_for_in_whatever_order_its_owner_hears_of_the_end() {
    let moved: fn(&mut Rig) = |old| old.cluster(&cluster(B, 2, None));
    let left: fn(&mut Rig) = |old| old.shard.leave(old.at);
    for order in [[moved, left], [left, moved], [left, left], [moved, moved]] {
        let (mut log, mut old) = first_owner();
        old.ask(1, Ask::Add(name("x"), 1));
        for hear in order {
            hear(&mut old);
            old.obey();
        }
        old.settle(&mut log);
        assert_eq!((old.answers[&1], old.shard.phase()), (Ok(1), Phase::Idle));
    }
}

#[test]
fn what_another_owner_may_have_changed_is_told_only_with_proof() {
    let (mut log, mut rig) = first_owner();
    rig.ask(1, Ask::Surely(name("x")));
    rig.ask(2, Ask::Surely(name("x")));
    rig.ask(3, Ask::Get(name("x")));
    assert_eq!((rig.proofs, rig.answers.len()), (1, 1));
    rig.prove();
    // The second came after the question, and needs one of its own.
    assert_eq!((rig.proofs, rig.answers.get(&1), rig.answers.get(&2)), (2, Some(&Ok(-1)), None));
    // The answer to that is that the shard is another's.
    rig.cluster(&cluster(B, 2, None));
    rig.prove();
    assert_eq!(rig.answers[&2], Err(Unavailable::NotCoordinator));
    // No controller answers.
    rig.cluster(&cluster(A, 3, None));
    rig.settle(&mut log);
    rig.ask(4, Ask::Surely(name("x")));
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.answers[&4], Err(Unavailable::NotCoordinator));
}

#[test]
fn an_answer_from_before_a_topic_was_created_again_is_not_given() {
    let ([first, other, second], (_, mut rig)) =
        ([2, 3, 4].map(|id| TopicId::from_bytes([id; 16])), first_owner());
    let mut image = cluster(A, 1, None);
    let steps = [
        (vec![topic_created("t", first)], Ok(-1)),
        (vec![topic_created("u", other)], Ok(-1)),
        (
            vec![Metadata::TopicRemoved { id: first }, topic_created("t", second)],
            Err(Unavailable::NotCoordinator),
        ),
    ];
    for (caller, (records, answer)) in (2..).zip(steps) {
        rig.ask(caller, Ask::Surely(name("x")));
        records.iter().for_each(|record| image.apply(MetadataIndex(caller.into()), record));
        rig.cluster(&image);
        rig.prove();
        assert_eq!(rig.answers[&caller], answer);
    }
}

#[test]
fn a_replaced_owner_proves_nothing_while_it_waits_for_its_last_append() {
    let (_, mut rig) = first_owner();
    rig.ask(1, Ask::Surely(name("x")));
    rig.ask(2, Ask::Add(name("y"), 1));
    rig.cluster(&cluster(B, 2, None));
    assert_eq!(rig.shard.phase(), Phase::Draining);
    rig.prove();
    assert_eq!(rig.answers[&1], Err(Unavailable::NotCoordinator));
}

#[test]
fn the_machine_knows_the_newest_metadata_also_if_it_came_while_the_log_was_read() {
    let (mut log, mut rig) = (Log::new(), Rig::new(A));
    let mut image = cluster(A, 1, None);
    rig.cluster(&image);
    for index in [7, 9] {
        image.advance(MetadataIndex(index), ControllerEpoch(1));
        rig.cluster(&image);
        rig.settle(&mut log);
        rig.ask(u32::try_from(index).unwrap(), Ask::Add(name("x"), 1));
        rig.settle(&mut log);
        let (state, _) = rig.shard.committed().unwrap();
        assert!(state.soft.contains(&format!("image {index}")), "{:?}", state.soft);
    }
}

#[test]
fn an_owner_that_was_replaced_is_stopped_by_the_log() {
    let (mut log, mut old, mut new) = (Log::new(), Rig::new(A), Rig::new(B));
    old.cluster(&cluster(A, 1, None));
    old.settle(&mut log);
    old.ask(1, Ask::Add(name("x"), 1));
    new.cluster(&cluster(B, 2, None));
    new.settle(&mut log);
    // The first attempt's answer is lost: it might have been in the log before the marker.
    old.append(&mut log, true);
    old.settle(&mut log);
    assert_eq!(old.answers[&1], Err(Unavailable::Unknown));
    assert_eq!(old.shard.phase(), Phase::Over);
    // It gets the shard back, and reads what the other one wrote.
    new.ask(2, Ask::Add(name("x"), 7));
    new.settle(&mut log);
    old.cluster(&cluster(A, 3, None));
    old.settle(&mut log);
    old.ask(3, Ask::Get(name("x")));
    assert_eq!(old.answers[&3], Ok(7));
}

#[test]
fn what_is_too_large_or_too_much_is_named() {
    let (mut log, mut rig) = first_owner();
    rig.ask(0, Ask::Large(2 << 20));
    assert_eq!(rig.answers[&0], Err(Unavailable::TooLarge));
    for caller in 1..=3 {
        rig.ask(caller, Ask::Await(name(&format!("w{caller}"))));
    }
    assert_eq!(rig.answers[&3], Err(Unavailable::Busy));
    for caller in 11..=18 {
        assert!(rig.shard.has_room());
        rig.ask(caller, Ask::Add(name("x"), 1));
    }
    assert!(!rig.shard.has_room());
    rig.settle(&mut log);
    assert_eq!(rig.answers[&18], Ok(8));
    // Callers that have gone make room, and the role is told.
    rig.ask(4, Ask::Add(name("w1"), 3));
    rig.settle(&mut log);
    assert_eq!(rig.answers[&1], Ok(3));
    rig.ask(1000, Ask::Await(name("late")));
    rig.pass(Duration::from_secs(2));
    rig.settle(&mut log);
    rig.ask(5, Ask::Get(name("late gone")));
    assert_eq!(rig.answers[&5], Ok(1));
}

#[test]
fn one_callers_backlog_makes_the_next_wait_and_refuses_nobody() {
    for (is_large, taken) in [(false, 10_000), (true, 6)] {
        let (mut log, mut rig) = first_owner();
        rig.ask(0, Ask::Add(name("x"), 1));
        for caller in 1..taken {
            assert!(rig.shard.has_room());
            rig.ask(caller, if is_large { Ask::Large(900_000) } else { Ask::Get(name("x")) });
        }
        assert!(!rig.shard.has_room());
        rig.append(&mut log, false);
        assert!(rig.shard.has_room());
        rig.ask(taken, Ask::Add(name("y"), 1));
        rig.settle(&mut log);
        assert!((0..=taken).all(|caller| rig.answers[&caller].is_ok()));
    }
}

#[test]
fn timers_fire_and_effects_are_settled_once() {
    let (mut log, mut rig) = first_owner();
    rig.ask(0, Ask::Later(name("x"), Millis(50)));
    assert_eq!(rig.shard.wake_at(), Some(Duration::from_millis(50)));
    rig.pass(Duration::from_millis(49));
    assert!(rig.append.is_none());
    rig.pass(Duration::from_millis(1));
    rig.settle(&mut log);

    rig.ask(1, Ask::Owe(name("x")));
    assert!(rig.performs.is_empty(), "not committed");
    rig.settle(&mut log);
    let (call, effects) = rig.performs.pop().unwrap();
    assert_eq!(effects, ["x"]);
    // It fails the first time.
    rig.shard.performed(rig.at, call, Vec::new());
    rig.obey();
    assert!(rig.performs.is_empty());
    rig.pass(rig.shard.wake_at().unwrap() - rig.at.monotonic);
    let (call, _) = rig.performs.pop().unwrap();
    rig.shard.performed(rig.at, call, vec![Ask::Settled(name("x"))]);
    rig.obey();
    rig.ask(2, Ask::Get(name("x")));
    rig.settle(&mut log);
    assert_eq!(rig.answers[&2], Ok(101));
    assert!(rig.performs.is_empty());
}

#[test]
fn the_result_of_an_effect_waits_a_moment_to_share_an_append() {
    let (mut log, mut rig) = first_owner();
    for has_company in [true, false] {
        rig.ask(u32::from(has_company), Ask::Owe(name("x")));
        rig.settle(&mut log);
        let (call, _) = rig.performs.pop().unwrap();
        rig.shard.performed(rig.at, call, vec![Ask::Settled(name("x"))]);
        rig.obey();
        assert!(rig.append.is_none());
        if has_company {
            rig.ask(2, Ask::Add(name("y"), 1))
        } else {
            rig.pass(Duration::from_millis(2))
        }
        assert!(rig.append(&mut log, false) && rig.append.is_none());
        assert_eq!((rig.answers[&2], rig.shard.load()), (Ok(1), (0, 0)));
    }
}

#[test]
fn an_owner_forgets_what_an_unclean_election_has_lost() {
    for (unclean_epoch, expected) in [(None, 3), (Some(LeaderEpoch(1)), 2)] {
        let (mut log, mut rig) = first_owner();
        for caller in 0..3 {
            rig.ask(caller, Ask::Add(name("x"), 1));
            rig.settle(&mut log);
        }
        // After a clean election too, to show that the log is not read then.
        log.batches.pop();
        log.end = Offset(3);
        let mut image = cluster(A, 1, None);
        let (partition, state) = image.topics().flat_map(|topic| topic.iter()).next().unwrap();
        let elected = PartitionState { leader_epoch: LeaderEpoch(1), ..state.to_state(partition) };
        let recovery = semel_metadata::recovery::PartitionRecovery { unclean_epoch, ..Default::default() };
        image.apply(MetadataIndex(2), &Metadata::PartitionState(elected));
        image.apply(MetadataIndex(2), &Metadata::PartitionRecovery { partition, recovery });
        rig.cluster(&image);
        rig.settle(&mut log);
        rig.ask(3, Ask::Get(name("x")));
        assert_eq!(rig.answers[&3], Ok(expected));
    }
}

#[test]
fn an_owner_that_is_wrong_about_the_log_reads_it_again() {
    let (mut log, mut rig) = first_owner();
    for caller in 0..3 {
        rig.ask(caller, Ask::Add(name("x"), 1));
        rig.settle(&mut log);
    }
    // The leader lost the end of its log.
    log.batches.pop();
    log.end = Offset(3);
    rig.ask(3, Ask::Add(name("x"), 1));
    rig.settle(&mut log);
    assert_eq!(rig.answers[&3], Err(Unavailable::Unknown));
    rig.ask(4, Ask::Get(name("x")));
    assert_eq!(rig.answers[&4], Ok(2));
}

#[test]
fn a_checkpoint_and_the_rest_of_the_log_are_the_state() {
    let (mut log, mut rig) = first_owner();
    for caller in 0..50 {
        let producer = ProducerId(i64::from(caller) / 20);
        rig.ask(caller, Ask::AddFor(producer, name(&format!("c{}", caller % 7)), i64::from(caller)));
        rig.settle(&mut log);
    }
    rig.ask(100, Ask::Owe(name("x")));
    rig.settle(&mut log);
    let (state, position) = rig.shard.committed().unwrap();
    let checkpoint = codec::snapshot::<Counters>(&state.snapshot(), 60, Timestamp(1)).unwrap();
    assert!(checkpoint.len() > 2);
    rig.ask(101, Ask::Add(name("c1"), 1));
    rig.settle(&mut log);

    let mut next = Rig::new(B);
    next.cluster(&cluster(B, 2, None));
    next.shard.restarted(position, checkpoint).unwrap();
    next.reading = Some(position);
    next.settle(&mut log);
    let stored = |rig: &Rig| rig.shard.committed().unwrap().0.snapshot();
    assert_eq!(stored(&next), stored(&rig));
    assert_eq!(next.performs.len(), 1, "what is owed is found again");

    // One that can't be read is no reason not to load.
    assert!(next.shard.restarted(position, vec![Bytes::from_static(&[0; 99])]).is_err());
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Add(bool),
    Read(bool),
    Append(bool, bool),
    /// The controllers give the shard to the other one, who learns of it at once; the old owner later or never.
    Move,
    Learn(bool),
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    let one = any::<bool>();
    prop_oneof![
        4 => one.prop_map(Step::Add),
        3 => one.prop_map(Step::Read),
        6 => (one, prop::bool::weighted(0.3)).prop_map(|(who, lost)| Step::Append(who, lost)),
        1 => Just(Step::Move),
        1 => one.prop_map(Step::Learn),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    /// Whatever is lost and whoever takes over: an acknowledged change counts once, one that was refused never.
    #[test]
    fn each_acknowledged_change_counts_once(steps in prop::collection::vec(step(), 1..120)) {
        let mut log = Log::new();
        let mut rigs = [Rig::new(A), Rig::new(B)];
        let (mut epoch, mut owner, mut caller) = (1, 0, 0);
        let image = |owner: usize, epoch| cluster([A, B][owner], epoch, None);
        rigs[0].cluster(&image(0, 1));
        for step in steps {
            match step {
                Step::Add(who) => {
                    let rig = &mut rigs[usize::from(who)];
                    if rig.shard.has_room() {
                        rig.ask(caller, Ask::Add(name(&format!("c{caller}")), 1));
                        caller += 1;
                    }
                }
                Step::Read(who) => rigs[usize::from(who)].read(&log),
                Step::Append(who, lost) => drop(rigs[usize::from(who)].append(&mut log, lost)),
                Step::Move => {
                    (epoch, owner) = (epoch + 1, 1 - owner);
                    rigs[owner].cluster(&image(owner, epoch));
                }
                Step::Crash => log.crash(),
                Step::Learn(who) => rigs[usize::from(who)].cluster(&image(owner, epoch)),
            }
        }
        // One more owner reads everything.
        let image = image(owner, epoch + 1);
        rigs.iter_mut().for_each(|rig| rig.cluster(&image));
        rigs[owner].settle(&mut log);
        prop_assert_eq!(rigs[owner].shard.phase(), Phase::Active);
        rigs[owner].ask(caller, Ask::Add(name("last"), 1));
        rigs[owner].settle(&mut log);
        let (state, end) = rigs[owner].shard.committed().unwrap();
        prop_assert_eq!(end, log.end);
        let last = caller;
        for (caller, answer) in rigs.iter().flat_map(|rig| &rig.answers) {
            let count = if *caller == last { 1 } else { state.get(&format!("c{caller}")) };
            match answer {
                Ok(_) => prop_assert_eq!(count, 1, "caller {}", caller),
                Err(Unavailable::Unknown) => {}
                Err(_) => prop_assert_eq!(count, 0, "caller {}", caller),
            }
        }
    }
}

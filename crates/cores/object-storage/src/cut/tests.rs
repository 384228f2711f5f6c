//! Attempts against metadata that changes under them, their pacing, and the rules of copying.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
    time::Duration,
};

use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, IncarnationId, PartitionState, Record, RegisterBroker,
    Shard, ShardLease,
};
use semel_model::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex, Offset, PartitionEpoch,
    PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicName, TopicPartition,
};
use semel_record::{BatchBuilder, BatchHeader};

use crate::cut::{
    attempt::{Attempt, PartitionCut},
    pacing::Pacing,
    *,
};

const ME: BrokerId = BrokerId(2);
const DATA: u8 = 1;
const GROUPS: u8 = 2;
const TRANSACTIONS: u8 = 3;
const SCHEMAS: u8 = 4;
const ALL: [u8; 3] = [DATA, GROUPS, TRANSACTIONS];
const END: End = End {
    leader_epoch: LeaderEpoch(0),
    high_watermark: Offset(20),
    last_stable_offset: Offset(15),
    last_epoch: Some(LeaderEpoch(0)),
};
const EXTENT: PartitionCut = PartitionCut { leader: ME, start: Offset(5), end: END };
const STEPS: &str = "index drain starts hold groups index data release index";

const fn id(topic: u8) -> TopicPartition {
    TopicPartition { topic: TopicId::from_bytes([topic; 16]), partition: PartitionIndex(0) }
}

#[derive(Default)]
struct Rig {
    image: ClusterImage,
    unmarked: BTreeSet<TopicId>,
    has_lapsed: bool,
    step_takes: Duration,
    pacing: Pacing,
    paused: Duration,
    rested: Duration,
}

impl Rig {
    fn new(topics: &[u8]) -> Self {
        let mut rig = Self::default();
        rig.join(ME);
        topics.iter().for_each(|topic| rig.create(*topic));
        rig
    }

    fn apply(&mut self, record: &Record) {
        self.image.apply(MetadataIndex(1), record);
    }

    fn join(&mut self, broker: BrokerId) {
        self.apply(&Record::RegisterBroker(RegisterBroker {
            broker,
            incarnation: IncarnationId([1; 16]),
            kafka_host: "h".into(),
            kafka_port: 1,
            grpc_address: "h:2".into(),
            rack: None,
            directories: [].into(),
        }));
        self.apply(&Record::BrokerFence {
            broker,
            epoch: BrokerEpoch(1),
            fenced: false,
            shutting_down: false,
        });
    }

    fn create(&mut self, topic: u8) {
        let name = ["data", "__consumer_offsets", "__transaction_state", "_schemas"][usize::from(topic) - 1];
        self.apply(&Record::TopicCreated { id: id(topic).topic, name: TopicName::new(name).unwrap() });
        self.lead(topic, Some(ME), 0);
        if topic == TRANSACTIONS {
            let (id, kind) = (CoordinatorId([1; 16]), CoordinatorKind::Transaction);
            self.apply(&Record::CoordinatorJoined { id, kind, grpc_address: "h:3".into(), stopping: false });
            self.apply(&Record::ShardLease(ShardLease {
                shard: Shard { kind, index: PartitionIndex(0) },
                owner: Some(id),
                lease_epoch: CoordinatorEpoch(1),
                producer_id: ProducerId(1),
                producer_epoch: ProducerEpoch(0),
                retired_producer_id: None,
                successor: None,
            }));
        }
    }

    fn lead(&mut self, topic: u8, leader: Option<BrokerId>, epoch: i32) {
        self.apply(&Record::PartitionState(PartitionState {
            partition: id(topic),
            replicas: [ME].into(),
            isr: [ME].into(),
            leader,
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(epoch),
            adding_replicas: [].into(),
            removing_replicas: [].into(),
            elr: [].into(),
        }));
    }

    /// One attempt, with a change before the step of that number. Returns the steps, and the extent of the data.
    fn run(&mut self, before: usize, change: fn(&mut Self)) -> (String, Result<PartitionCut, Void>) {
        let (hold, (steps, now, next_timer)) = (self.pacing.hold(), Default::default());
        let host = Host { rig: RefCell::new(self), before, change, steps, now, next_timer };
        let mut attempt = Attempt::new(&host, ME, 7, hold);
        let result = host.block_on(attempt.run(async |leaders| {
            let starts = leaders[0].partitions.iter().map(|id| (*id, EXTENT.start)).collect();
            host.step("starts", |_| starts).await
        }));
        let (pause, steps) = (attempt.pause.unwrap_or_default(), host.steps.take());
        self.paused += pause;
        self.rested += self.pacing.after(pause, result.as_ref().err());
        (steps.join(" "), result.map(|cut| cut.partitions[&id(DATA)]))
    }
}

struct Host<'a> {
    rig: RefCell<&'a mut Rig>,
    before: usize,
    change: fn(&mut Rig),
    steps: RefCell<Vec<&'static str>>,
    now: Cell<Duration>,
    next_timer: Cell<Duration>,
}

impl Host<'_> {
    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.now.set(self.next_timer.replace(Duration::MAX));
            if let Poll::Ready(result) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return result;
            }
        }
    }

    fn step<T: 'static>(&self, name: &'static str, respond: impl FnOnce(&Rig) -> T) -> Call<'_, T> {
        let (mut rig, mut steps) = (self.rig.borrow_mut(), self.steps.borrow_mut());
        if steps.len() == self.before {
            (self.change)(&mut rig);
        }
        steps.push(name);
        let (response, arrival) = (respond(&rig), self.now.get() + rig.step_takes);
        Box::pin(async move {
            self.sleep_until(&|| arrival).await;
            Ok(response)
        })
    }
}

impl AttemptHost for Host<'_> {
    fn monotonic(&self) -> Duration {
        self.now.get()
    }

    fn sleep_until<'a>(&'a self, time: &'a dyn Fn() -> Duration) -> Pin<Box<dyn Future<Output = ()> + 'a>> {
        Box::pin(poll_fn(|_| {
            if time() <= self.now.get() {
                return Poll::Ready(());
            }
            self.next_timer.set(self.next_timer.get().min(time()));
            Poll::Pending
        }))
    }

    fn read_index(&self) -> Call<'_, ClusterImage> {
        self.step("index", |rig| rig.image.clone())
    }

    fn drain(&self, _: &CoordinatorCall, hold: Duration) -> Call<'_, BTreeSet<TopicId>> {
        self.step(if hold.is_zero() { "drain" } else { "hold" }, |rig| rig.unmarked.clone())
    }

    fn release(&self, _: &CoordinatorCall) -> Call<'_, bool> {
        self.step("release", |rig| !rig.has_lapsed)
    }

    fn note_ends(&self, call: &LeaderCall) -> Call<'_, Vec<End>> {
        let (ME, &[only]) = (call.leader, &call.partitions[..]) else { panic!("{call:?}") };
        let name = ["data", "groups", "transactions", "schemas"][usize::from(only.topic.to_bytes()[0]) - 1];
        self.step(name, |_| vec![END])
    }
}

#[test]
fn schemas_come_after_the_records_that_name_them() {
    let steps = Rig::new(&[DATA, GROUPS, TRANSACTIONS, SCHEMAS]).run(0, |_| ());
    assert_eq!(steps, (STEPS.replace("data", "data schemas"), Ok(EXTENT)));
}

#[test]
fn groups_come_before_the_data_also_if_their_topic_is_new() {
    assert_eq!(Rig::new(&ALL).run(0, |_| ()), (STEPS.to_owned(), Ok(EXTENT)));
    assert_eq!(Rig::new(&[DATA]).run(0, |_| ()), ("index starts index data index".to_owned(), Ok(EXTENT)));
    let created = Rig::new(&[DATA]).run(2, |rig| rig.create(GROUPS));
    assert_eq!(created, ("index starts index groups index data index".to_owned(), Ok(EXTENT)));
}

#[test]
fn a_topic_that_is_created_during_the_hold_is_kept_from_its_beginning() {
    let (_, extent) = Rig::new(&[GROUPS, TRANSACTIONS]).run(4, |rig| rig.create(DATA));
    assert_eq!(extent, Ok(PartitionCut { start: Offset(0), ..EXTENT }));
}

#[test]
fn shards_that_were_not_held_void_the_cut() {
    for before in 1..5 {
        assert_eq!(Rig::new(&[DATA]).run(before, |rig| rig.create(TRANSACTIONS)).1, Err(Void::ShardsChanged));
    }
    assert!(matches!(Rig::new(&ALL).run(7, |rig| rig.has_lapsed = true).1, Err(Void::Lapsed { .. })));
}

#[test]
fn an_obstacle_pauses_nothing_if_it_was_there_before_and_else_ends_in_a_release() {
    let obstacles: [fn(&mut Rig); 4] = [
        |rig| rig.lead(DATA, None, 1),
        |rig| rig.join(BrokerId(1)),
        |rig| rig.unmarked = [id(DATA).topic].into(),
        |rig| rig.step_takes = Duration::from_secs(60),
    ];
    for obstacle in obstacles {
        let (steps, result) = Rig::new(&ALL).run(0, obstacle);
        assert!(result.is_err() && !steps.contains("hold"), "{steps}");
        let (steps, result) = Rig::new(&ALL).run(3, obstacle);
        assert!(result.is_err() && steps.ends_with("release"), "{steps}");
    }
    assert_eq!(
        Rig::new(&ALL).run(0, |rig| rig.unmarked = [id(9).topic].into()).1,
        Ok(EXTENT),
        "it is still deleted"
    );
}

#[test]
fn the_end_of_a_replaced_leader_does_not_count() {
    let (_, result) = Rig::new(&ALL).run(6, |rig| rig.lead(DATA, Some(BrokerId(3)), 1));
    assert_eq!(result, Err(Void::LeaderChanged("data-0".to_owned())));
}

#[test]
fn the_hold_grows_for_a_slow_cluster_and_shrinks_again() {
    let mut rig = Rig { step_takes: Duration::from_millis(300), ..Rig::new(&ALL) };
    let succeeded: Vec<bool> = (0..6).map(|_| rig.run(0, |_| ()).1.is_ok()).collect();
    assert_eq!(succeeded, [false, false, false, true, true, true]);
    rig.step_takes = Duration::from_millis(1);
    assert!((0..10).all(|_| rig.run(0, |_| ()).1.is_ok()));
    assert_eq!(rig.pacing.hold(), Pacing::default().hold());
}

#[test]
fn attempts_that_keep_failing_leave_commits_alone_most_of_the_time() {
    let mut rig = Rig { step_takes: Duration::from_secs(2), ..Rig::new(&ALL) };
    assert!((0..100).all(|_| rig.run(0, |_| ()).1.is_err()));
    assert!(rig.paused * 19 < rig.rested, "{:?} of {:?}", rig.paused, rig.rested);
}

#[test]
fn a_copy_is_continued_only_if_the_log_continues_it() {
    let epoch = LeaderEpoch(3);
    let log = copy::LeaderLog {
        start: Offset(0),
        local_start: Offset(5),
        high_watermark: Offset(20),
        leader_epoch: epoch,
        epoch_at_copy_end: epoch,
        cleaned_to: Offset(10),
        bytes: 0,
    };
    assert_eq!([4, 6, 20, 21].map(|end| log.continues(Offset(end), epoch)), [false, true, true, false]);
    assert!(!log.continues(Offset(10), LeaderEpoch(2)));
    assert_eq!([9, 10].map(|end| log.has_overtaken((epoch, Offset(7)), Offset(end))), [true, false]);
    assert!(!log.has_overtaken(log.origin(), Offset(9)));
}

#[test]
fn a_missing_record_or_batch_shows() {
    let mut batch = BatchBuilder::new();
    batch.push(Timestamp(0), None, None, &[]);
    let header = BatchHeader { base_offset: Offset(5), ..batch.build().unwrap().header };
    assert!(copy::is_dense(Offset(5), &header));
    assert!(!copy::is_dense(Offset(4), &header));
    assert!(!copy::is_dense(Offset(5), &BatchHeader { last_offset_delta: 1, ..header }));
}

//! Three replicas on disks that lose what was not synced, under a controller of a few lines: whatever is below a high
//! watermark once, every later leader has, and in the end all three have the same batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use proptest::prelude::*;
use semel_env::{Disk, sim::SimDisk};
use semel_log::{Known, PartitionLog};
use semel_model::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, EpochEnd, LeaderEpoch, Millis, Offset, PartitionEpoch,
    ProducerEpoch, ProducerId, Sequence, Timestamp,
};
use semel_partition::{
    Acks, AppendContext, Config, FlowStart, FollowerPosition, FollowerState, LeaderState, Verdict,
};
use semel_record::{BatchBuilder, EndTransactionMarker, Outcome, control::end_txn_marker};
use semel_store::Store;

const DIR: &str = "/data/t-0";
const COUNT: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    Append,
    Sync(usize),
    /// A follower hears from its leader, if both live.
    Follow(usize),
    /// The power goes at one of them.
    Crash(usize),
    Restart(usize),
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let one = || 0..COUNT;
    prop::collection::vec(
        prop_oneof![
            4 => Just(Action::Append),
            4 => one().prop_map(Action::Sync),
            8 => one().prop_map(Action::Follow),
            1 => one().prop_map(Action::Crash),
            2 => one().prop_map(Action::Restart),
        ],
        0..150,
    )
}

fn broker(index: usize) -> BrokerId {
    BrokerId(i32::try_from(index).unwrap())
}

struct Node {
    disk: SimDisk,
    /// `None` while it is down.
    store: Option<Store<SimDisk>>,
    life: i64,
    /// The leadership it follows a flow of.
    flows: Option<LeaderEpoch>,
}

struct Cluster {
    nodes: Vec<Node>,
    leader: Option<usize>,
    leader_epoch: i32,
    partition_epoch: i32,
    isr: BTreeSet<BrokerId>,
    now: i64,
    /// What stood below a leader's high watermark at any time: the batch's own number by base offset.
    committed: BTreeMap<Offset, i64>,
}

impl Cluster {
    fn new() -> Self {
        let node = |index: usize| {
            let disk = SimDisk::new(index as u64);
            disk.create_dir_all(DIR.as_ref()).unwrap();
            disk.sync_dir("/".as_ref()).unwrap();
            disk.sync_dir("/data".as_ref()).unwrap();
            Node { disk, store: None, life: 0, flows: None }
        };
        let mut cluster = Self {
            nodes: (0..COUNT).map(node).collect(),
            leader: Some(0),
            leader_epoch: 0,
            partition_epoch: 0,
            isr: (0..COUNT).map(broker).collect(),
            now: 1_000,
            committed: BTreeMap::new(),
        };
        for index in 0..COUNT {
            cluster.start(index);
        }
        cluster
    }

    fn start(&mut self, index: usize) {
        let now = Timestamp(self.now);
        let node = &mut self.nodes[index];
        let config =
            semel_log::Config { segment_bytes: 2000, file_delete_delay_ms: Millis(0), ..Default::default() };
        // The oldest checkpoint there may be: everything is read.
        let known = Known { recovery_point: Some(Offset::ZERO), ..Known::default() };
        let (log, _) = PartitionLog::open(
            node.disk.clone(),
            PathBuf::from(DIR),
            config,
            semel_log::OpenOptions { known, is_start_exact: false },
            now,
        )
        .unwrap();
        node.store = Some(
            Store::open(
                semel_metadata::mirror::MirrorRole::NONE,
                broker(index),
                Config::default(),
                log,
                Offset::ZERO,
                now,
            )
            .unwrap(),
        );
        node.life += 1;
        node.flows = None;
        self.tell(index);
    }

    /// What the controller decided reaches a node.
    fn tell(&mut self, index: usize) {
        let now = Timestamp(self.now);
        let (leader_epoch, partition_epoch) =
            (LeaderEpoch(self.leader_epoch), PartitionEpoch(self.partition_epoch));
        let Some(store) = &mut self.nodes[index].store else { return };
        if self.leader == Some(index) {
            let replicas = (0..COUNT).map(broker).collect();
            let state = LeaderState { leader_epoch, partition_epoch, isr: self.isr.clone(), replicas };
            store.replica.become_leader(state, now).unwrap();
        } else {
            let leader = self.leader.map_or(BrokerId::NONE, broker);
            store.replica.become_follower(FollowerState { leader_epoch, partition_epoch, leader }).unwrap();
        }
    }

    fn changed(&mut self, leader: Option<usize>) {
        self.partition_epoch += 1;
        if leader != self.leader {
            self.leader_epoch += 1;
            self.leader = leader;
        }
        for index in 0..COUNT {
            self.tell(index);
        }
        if let Some(leader) = leader {
            let has = self.batches(leader);
            for (offset, number) in &self.committed {
                assert_eq!(
                    has.get(offset),
                    Some(number),
                    "leader {leader} lacks what was committed at {offset}"
                );
            }
        }
    }

    fn act(&mut self, action: Action) {
        self.now += 1;
        match action {
            Action::Append => self.append(),
            Action::Sync(index) => {
                if let Some(store) = &mut self.nodes[index].store {
                    let ticket = store.log.flush_ticket();
                    ticket.sync().unwrap();
                    store.flushed(&ticket);
                }
            }
            Action::Follow(index) => self.follow(index),
            Action::Crash(index) => {
                let node = &mut self.nodes[index];
                if node.store.take().is_none() {
                    return;
                }
                node.disk.crash();
                if self.isr.len() > 1 {
                    self.isr.remove(&broker(index));
                }
                let alive =
                    |one: &usize| self.nodes[*one].store.is_some() && self.isr.contains(&broker(*one));
                let leader = self.leader.filter(alive).or_else(|| (0..COUNT).find(alive));
                self.changed(leader);
            }
            Action::Restart(index) => {
                if self.nodes[index].store.is_some() {
                    return;
                }
                self.start(index);
                if self.leader.is_none() && self.isr.contains(&broker(index)) {
                    self.changed(Some(index));
                }
            }
        }
        self.note_committed();
        for store in self.nodes.iter().filter_map(|node| node.store.as_ref()) {
            store.replica.invariants().unwrap();
            assert_eq!(store.replica.log_end_offset(), store.log.log_end_offset());
        }
    }

    fn append(&mut self) {
        let Some(store) = self.leader.and_then(|leader| self.nodes[leader].store.as_mut()) else { return };
        let now = Timestamp(self.now);
        let mut builder = BatchBuilder::new();
        builder.push(now, None, Some(&[7; 100]), &[]);
        let batch = builder.build().unwrap();
        let verdict = store.replica.check_append(&batch.header, &AppendContext::client(Acks::All)).unwrap();
        let Verdict::Append { base_offset, leader_epoch } = verdict else { panic!("{verdict:?}") };
        store
            .write(semel_store::ToWrite {
                awaits_commit: true,
                batch: &batch,
                marker: None,
                base_offset,
                leader_epoch,
                now,
                keys: None,
            })
            .unwrap();
    }

    fn follow(&mut self, index: usize) {
        let Some(leader) = self.leader.filter(|leader| *leader != index) else { return };
        let (now, epoch) = (Timestamp(self.now), LeaderEpoch(self.leader_epoch));
        let [from, to] = self.nodes.get_disjoint_mut([leader, index]).unwrap();
        let (Some(leads), Some(follows)) = (&mut from.store, &mut to.store) else { return };
        if to.flows != Some(epoch) {
            match leads.compare(follows.tip()) {
                FlowStart::Agrees => to.flows = Some(epoch),
                FlowStart::Diverges(end) => {
                    let before: EpochEnd = follows.tip();
                    follows.diverged(end, now).unwrap();
                    assert!(follows.tip().end_offset < before.end_offset);
                    return;
                }
                FlowStart::StartOver(offset) => return follows.start_over(offset, now).unwrap(),
            }
        } else {
            let slice =
                leads.log.read(follows.tip().end_offset, 300, leads.log.log_end_offset(), true).unwrap();
            if !slice.is_empty() {
                follows.replicate(&slice.read().unwrap(), now).unwrap();
            }
            follows.leader_moved(leads.replica.high_watermark(), Offset::ZERO).unwrap();
        }
        let position = FollowerPosition {
            broker_epoch: BrokerEpoch(to.life),
            leader_epoch: epoch,
            log_end_offset: follows.replica.log_end_offset(),
            flushed_end: follows.replica.flushed_end(),
        };
        leads.replica.follower_fetched(broker(index), position, now).unwrap();
        if let Some(change) = leads.replica.isr_change(now, Millis(1_000_000), &|_, _| true) {
            self.isr = change.isr.into_keys().collect();
            self.changed(self.leader);
        }
    }

    /// What a replica has, as far as its log can be read.
    fn batches(&self, index: usize) -> BTreeMap<Offset, i64> {
        let mut found = BTreeMap::new();
        if let Some(store) = &self.nodes[index].store {
            store
                .log
                .replay(Offset::ZERO, &mut |header, _| {
                    found.insert(header.base_offset, header.base_timestamp.get());
                })
                .unwrap();
        }
        found
    }

    fn note_committed(&mut self) {
        let Some(leader) = self.leader else { return };
        let Some(store) = &self.nodes[leader].store else { return };
        let high_watermark = store.replica.high_watermark();
        let news = self.batches(leader).into_iter().filter(|(offset, _)| *offset < high_watermark);
        self.committed.extend(news);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn what_is_committed_stays_and_all_come_to_agree(actions in actions()) {
        let mut cluster = Cluster::new();
        for action in actions {
            cluster.act(action);
        }
        // Everybody comes back, and in a few rounds all have the same.
        for index in 0..COUNT {
            cluster.act(Action::Restart(index));
        }
        for _ in 0..150 {
            for index in 0..COUNT {
                cluster.act(Action::Follow(index));
                cluster.act(Action::Sync(index));
            }
        }
        let all = cluster.batches(0);
        prop_assert_eq!(&cluster.batches(1), &all);
        prop_assert_eq!(&cluster.batches(2), &all);
        prop_assert_eq!(cluster.isr.len(), COUNT);
        prop_assert_eq!(cluster.committed.len(), all.len());
    }
}

#[test]
fn a_follower_knows_of_an_abort_whose_segment_the_same_copy_closes() {
    let mut cluster = Cluster::new();
    let (now, id, epoch) = (Timestamp(cluster.now), ProducerId(7), ProducerEpoch(0));
    let leader = cluster.nodes[0].store.as_mut().unwrap();
    let mut records = BatchBuilder::new().producer(id, epoch, Sequence(0)).transactional();
    records.push(now, None, Some(b"aborted"), &[]);
    leader
        .write(semel_store::ToWrite {
            awaits_commit: true,
            batch: &records.build().unwrap(),
            marker: None,
            base_offset: Offset(0),
            leader_epoch: LeaderEpoch(0),
            now,
            keys: None,
        })
        .unwrap();
    let abort = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(0) };
    leader
        .write(semel_store::ToWrite {
            awaits_commit: true,
            batch: &end_txn_marker(abort, id, epoch, now),
            marker: Some(&abort),
            base_offset: Offset(1),
            leader_epoch: LeaderEpoch(0),
            now,
            keys: None,
        })
        .unwrap();
    (0..40).for_each(|_| cluster.append());

    let leader = &cluster.nodes[0].store.as_ref().unwrap().log;
    let end = leader.log_end_offset();
    let aborted = leader.aborted_transactions(Offset::ZERO, end, 9).unwrap();
    let segments = leader.segments().map(|base| leader.read(base, 2000, end, true).unwrap().read().unwrap());
    let all = segments.collect::<Vec<_>>().concat();
    assert!(aborted.len() == 1 && leader.segment_count() > 2);
    let follower = cluster.nodes[1].store.as_mut().unwrap();
    follower.replicate(&all.into(), now).unwrap();
    assert_eq!(follower.log.aborted_transactions(Offset::ZERO, end, 9).unwrap(), aborted);
    // An entry in a later segment's index would go with that segment.
    follower.log.truncate(Offset(2), semel_log::TruncateOptions::default(), now).unwrap();
    assert_eq!(follower.log.aborted_transactions(Offset::ZERO, Offset(2), 9).unwrap(), aborted);
}

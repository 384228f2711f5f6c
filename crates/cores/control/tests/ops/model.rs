//! Random lives of one partition on four brokers: the real controller, and beside it a small model of what each broker's
//! log holds. Whatever happens, a leader that was elected cleanly has every committed record.
//!
//! The model's brokers see each decision at once; a leader moves the high watermark as `semel-partition` does.

use std::collections::BTreeSet;

use proptest::{prelude::*, sample::Index};
use semel_control::{
    Request,
    ops::{
        alter_reassignments::{AlterPartitionReassignments, Reassignment},
        elect_leaders::{BalanceLeaders, ElectLeaders},
        give_up_replicas::GiveUpReplicas,
        unregister_broker::UnregisterBroker,
        update_features::{FeatureUpdate, UpdateFeatures},
    },
};
use semel_metadata::{
    DirectoryId, Partition,
    recovery::{EPOCHS_MAX, ReplicaLog},
};
use semel_model::{BrokerEpoch, BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset};

use super::bench::Bench;

const BROKERS: i32 = 4;

/// What one broker has on its disk.
#[derive(Clone, Debug, Default)]
struct Disk {
    log: Vec<u32>,
    /// How much of the log a crash leaves.
    synced: usize,
    directory: u8,
    /// `None`: complete.
    doubt: Option<Completeness>,
}

impl Disk {
    fn crash(&mut self, fsync: bool) {
        self.log.truncate(self.synced);
        if self.doubt.is_none_or(|doubt| doubt == Completeness::Unverified) {
            self.doubt = Some(if fsync { Completeness::Unverified } else { Completeness::Unsynced });
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    InOrder,
    Crash,
    DiskReplaced,
}

#[derive(Clone, Debug)]
enum Action {
    Produce,
    Sync(BrokerId),
    /// A follower gets some of what it lacks, or all.
    Follow(BrokerId, bool),
    /// The leader wants another ISR: these are in it if they may be.
    ChangeIsr([bool; 4]),
    Fence(BrokerId),
    Stop(BrokerId),
    Start(BrokerId, End),
    GiveUp(BrokerId),
    Return(BrokerId),
    Unregister(BrokerId),
    Move([bool; 4], Index),
    CancelMove,
    Elect(bool),
    /// With whether it has waited for the others.
    Report(BrokerId, bool),
    Balance,
    SetMinimum(usize),
    SetDurability(bool),
    KeepEligible(bool),
}

fn action() -> impl Strategy<Value = Action> {
    let one = || (1..=BROKERS).prop_map(BrokerId);
    prop_oneof![
        6 => Just(Action::Produce),
        3 => one().prop_map(Action::Sync),
        8 => (one(), any::<bool>()).prop_map(|(id, all)| Action::Follow(id, all)),
        6 => any::<[bool; 4]>().prop_map(Action::ChangeIsr),
        4 => one().prop_map(Action::Fence),
        1 => one().prop_map(Action::Stop),
        6 => (one(), prop_oneof![3 => Just(End::InOrder), 2 => Just(End::Crash), 1 => Just(End::DiskReplaced)])
            .prop_map(|(id, end)| Action::Start(id, end)),
        1 => one().prop_map(Action::GiveUp),
        2 => one().prop_map(Action::Return),
        1 => one().prop_map(Action::Unregister),
        2 => any::<([bool; 4], Index)>().prop_map(|(who, first)| Action::Move(who, first)),
        1 => Just(Action::CancelMove),
        1 => any::<bool>().prop_map(Action::Elect),
        10 => (one(), any::<bool>()).prop_map(|(id, has_waited)| Action::Report(id, has_waited)),
        1 => Just(Action::Balance),
        2 => (1..4_usize).prop_map(Action::SetMinimum),
        1 => any::<bool>().prop_map(Action::SetDurability),
        1 => prop::bool::weighted(0.8).prop_map(Action::KeepEligible),
    ]
}

struct Model {
    bench: Bench,
    disks: [Disk; 4],
    /// What consumers may have seen.
    committed: Vec<u32>,
    /// The leader epoch of each record.
    written: Vec<LeaderEpoch>,
    minimum: usize,
    fsync: bool,
    /// Of the present leader: its epoch, the log's end when it began, and whom it has heard since.
    leader_epoch: LeaderEpoch,
    epoch_start: usize,
    heard: BTreeSet<BrokerId>,
    incarnation: u8,
}

fn at(id: BrokerId) -> usize {
    usize::try_from(id.0 - 1).unwrap()
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            bench: Bench::new(),
            disks: Default::default(),
            committed: Vec::new(),
            written: Vec::new(),
            minimum: 2,
            fsync: true,
            leader_epoch: LeaderEpoch(0),
            epoch_start: 0,
            heard: BTreeSet::new(),
            incarnation: 0,
        };
        for id in 1..=BROKERS {
            model.start(BrokerId(id), End::DiskReplaced);
        }
        model.bench.topic_on("t", &[1, 2, 3]);
        model.bench.set("t", "min.insync.replicas", "2");
        model
    }

    fn partition(&self) -> Partition {
        self.bench.image().partition(self.bench.first("t")).unwrap().clone()
    }

    /// A broker's process ends and another begins. Its disk keeps what such an end leaves.
    fn start(&mut self, id: BrokerId, end: End) {
        self.incarnation += 1;
        let known = self.bench.image().broker(id).cloned();
        let disk = &mut self.disks[at(id)];
        match end {
            End::InOrder => disk.synced = disk.log.len(),
            End::Crash => disk.crash(self.fsync),
            End::DiskReplaced => {
                let doubt = Some(Completeness::Incomplete { high_watermark: Offset::ZERO, tip: None });
                *disk = Disk { directory: self.incarnation, doubt, ..Disk::default() };
            }
        }
        let mut request = Bench::registration(id.0, self.incarnation);
        request.broker.directories = [DirectoryId([100 + disk.directory; 16])].into();
        request.earlier_life_is_gone = true;
        // What the directories are bound to: nothing, if they are new.
        let cluster_id = self.bench.image().cluster_id().map(str::to_owned);
        request.cluster_id = cluster_id.filter(|_| end != End::DiskReplaced);
        request.previous_epoch = match known {
            Some(known) if end == End::InOrder => known.epoch,
            Some(_) | None => BrokerEpoch::NONE,
        };
        self.heard.remove(&id);
        let before = self.bench.image().topic_by_name("t").map(|_| self.partition());
        self.bench.ask(Request::RegisterBroker(request)).unwrap();
        let is_lossy = end == End::DiskReplaced || (end == End::Crash && !self.fsync);
        if let Some(before) = before.filter(|_| is_lossy) {
            self.has_lost(id, &before);
        }
        self.bench.heartbeat(id.0, |_| {}).unwrap();
    }

    fn act(&mut self, action: Action) {
        let partition = self.partition();
        let id = self.bench.first("t");
        match action {
            Action::Produce => {
                if let Some(leader) = partition.leader {
                    self.disks[at(leader)].log.push(self.written.len() as u32);
                    self.written.push(partition.leader_epoch);
                }
            }
            Action::Sync(broker) => {
                let disk = &mut self.disks[at(broker)];
                disk.synced = disk.log.len();
            }
            Action::Follow(broker, all) => self.follow(&partition, broker, all),
            Action::ChangeIsr(wanted) => self.change_isr(&partition, wanted),
            Action::Fence(broker) => {
                if self.bench.image().broker(broker).is_some() {
                    self.bench.fence(broker.0);
                }
            }
            Action::Stop(broker) => {
                if self.bench.image().is_alive(broker) {
                    self.bench.heartbeat(broker.0, |beat| beat.want_shutdown = true).unwrap();
                }
            }
            Action::Start(broker, end) => self.start(broker, end),
            Action::GiveUp(broker) | Action::Return(broker) => {
                let Some(known) = self.bench.image().broker(broker) else { return };
                let epoch = known.epoch;
                let gives_up = matches!(action, Action::GiveUp(_));
                if !gives_up {
                    // A broker lets a replica return only after that.
                    self.report(broker, false);
                }
                let (partitions, returned) = if gives_up { (vec![id], vec![]) } else { (vec![], vec![id]) };
                if gives_up {
                    // It is opened again as after a crash.
                    self.disks[at(broker)].crash(self.fsync);
                    self.heard.remove(&broker);
                }
                let request = GiveUpReplicas { broker, epoch, partitions, returned, stalled: Vec::new() };
                self.bench.ask(Request::GiveUpReplicas(request)).unwrap();
                if gives_up {
                    self.has_lost(broker, &partition);
                }
            }
            Action::Unregister(broker) => {
                // One that lives is refused.
                let _ = self.bench.ask(Request::UnregisterBroker(UnregisterBroker { broker }));
            }
            Action::Move(who, first) => {
                let mut replicas: Vec<BrokerId> =
                    (1..).map(BrokerId).zip(who).filter(|(_, wanted)| *wanted).map(|(id, _)| id).collect();
                let length = replicas.len();
                replicas.rotate_left(first.index(length.max(1)));
                self.reassign(replicas);
            }
            Action::CancelMove => self.reassign(Vec::new()),
            Action::Elect(unclean) => {
                let led = partition.leader.is_some();
                let request = ElectLeaders { partitions: vec![id], unclean };
                self.bench.partitions(Request::ElectLeaders(request));
                if let (true, false, Some(leader)) = (unclean, led, self.partition().leader) {
                    // Asked for: what this one lacks is lost.
                    self.lose_to(leader);
                }
            }
            Action::Report(broker, has_waited) => self.report(broker, has_waited),
            Action::Balance => drop(self.bench.ask(Request::BalanceLeaders(BalanceLeaders)).unwrap()),
            Action::SetMinimum(minimum) => {
                self.minimum = minimum;
                self.bench.set("t", "min.insync.replicas", &minimum.to_string());
            }
            Action::SetDurability(fsync) => {
                // What counts as kept from here on must be kept already.
                self.disks.iter_mut().for_each(|disk| disk.synced = disk.log.len());
                self.fsync = fsync;
                self.bench.set("t", "semel.durability", if fsync { "fsync" } else { "os" });
            }
            Action::KeepEligible(keeps) => {
                let features = vec![FeatureUpdate {
                    name: "eligible.leader.replicas.version".to_owned(),
                    level: i32::from(keeps),
                    allow_downgrade: true,
                }];
                let request = UpdateFeatures { features, validate_only: false };
                self.bench.ask(Request::UpdateFeatures(request)).unwrap();
            }
        }
    }

    fn report(&mut self, broker: BrokerId, has_waited: bool) {
        if self.bench.image().broker(broker).is_none() {
            return;
        }
        let disk = &self.disks[at(broker)];
        let mut epochs: Vec<EpochEnd> = Vec::new();
        for (end, record) in (1..).zip(&disk.log) {
            let leader_epoch = self.written[*record as usize];
            epochs.pop_if(|last| last.leader_epoch == leader_epoch);
            epochs.push(EpochEnd { leader_epoch, end_offset: Offset(end) });
        }
        let left_out = epochs.drain(..epochs.len().saturating_sub(EPOCHS_MAX)).next_back();
        let log = ReplicaLog {
            completeness: disk.doubt.unwrap_or(Completeness::Complete),
            is_damaged: false,
            // The least that it may know.
            high_watermark: Offset::ZERO,
            epochs_start: left_out.map_or(Offset::ZERO, |last| last.end_offset),
            epochs: epochs.into(),
        };
        self.bench.report(self.bench.first("t"), broker.0, log, has_waited);
    }

    fn reassign(&mut self, replicas: Vec<BrokerId>) {
        let partitions = vec![Reassignment { partition: self.bench.first("t"), replicas }];
        let request = AlterPartitionReassignments { partitions, allow_replication_factor_change: true };
        self.bench.partitions(Request::AlterPartitionReassignments(request));
    }

    fn follow(&mut self, partition: &Partition, broker: BrokerId, all: bool) {
        let Some(leader) = partition.leader.filter(|leader| *leader != broker) else { return };
        let serves = !self.bench.image().is_offline(self.bench.first("t"), broker);
        if !partition.replicas.contains(&broker) || !serves || self.bench.image().broker(broker).is_none() {
            return;
        }
        let log = self.disks[at(leader)].log.clone();
        let disk = &mut self.disks[at(broker)];
        let common = log.iter().zip(&disk.log).take_while(|(ours, theirs)| ours == theirs).count();
        let end = if all { log.len() } else { (common + 1).min(log.len()) };
        disk.log = log[..end].to_vec();
        disk.synced = disk.synced.min(common);
        self.heard.insert(broker);
    }

    fn kept(&self, broker: BrokerId) -> usize {
        let disk = &self.disks[at(broker)];
        if self.fsync { disk.synced } else { disk.log.len() }
    }

    fn change_isr(&mut self, partition: &Partition, wanted: [bool; 4]) {
        let Some(leader) = partition.leader else { return };
        let may_join = |id: &BrokerId| {
            self.heard.contains(id) && self.kept(*id) >= self.epoch_start.max(self.committed.len())
        };
        let isr: Vec<i32> = partition
            .replicas
            .iter()
            .filter(|id| **id == leader || wanted[at(**id)] && (partition.isr.contains(id) || may_join(id)))
            .filter(|id| self.bench.image().broker(**id).is_some())
            .map(|id| id.0)
            .collect();
        self.bench.isr("t", &isr);
    }

    /// Records that `leader` does not keep are lost, and everybody accepts it. Those that it has and has not synced count again
    /// when the high watermark passes them.
    fn lose_to(&mut self, leader: BrokerId) {
        let log = &self.disks[at(leader)].log[..self.kept(leader)];
        let common = log.iter().zip(&self.committed).take_while(|(ours, theirs)| ours == theirs).count();
        self.committed.truncate(common);
    }

    /// `broker` may have lost records. Only if nobody else had all that is committed may it still be the one in sync, and
    /// only then the loss is accepted.
    fn has_lost(&mut self, broker: BrokerId, before: &Partition) {
        let is_alone = before.isr.iter().chain(before.elr.iter()).all(|id| *id == broker);
        if is_alone {
            self.lose_to(broker);
        } else {
            assert_ne!(self.partition().isr[..], [broker], "{before:?}");
        }
    }

    /// The leader moves the high watermark, and everything that must hold is checked.
    fn settle(&mut self) {
        let partition = self.partition();
        let Some(leader) = partition.leader else { return };
        partition.isr.iter().for_each(|id| self.disks[at(*id)].doubt = None);
        let log = &self.disks[at(leader)].log;
        assert!(
            log.starts_with(&self.committed),
            "{leader} leads with {log:?}, committed is {:?}: {partition:?}",
            self.committed
        );
        if partition.leader_epoch != self.leader_epoch {
            self.leader_epoch = partition.leader_epoch;
            self.epoch_start = log.len();
            self.heard.clear();
        }
        if partition.isr.len() < self.minimum.min(partition.replicas.len()) {
            return;
        }
        let is_heard = |id: &BrokerId| *id == leader || self.heard.contains(id);
        if partition.isr.iter().all(is_heard) {
            let end = partition.isr.iter().map(|id| self.kept(*id)).min().unwrap_or(0);
            if end > self.committed.len() {
                self.committed = log[..end].to_vec();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, ..ProptestConfig::default() })]

    #[test]
    fn a_leader_has_every_committed_record(actions in prop::collection::vec(action(), 1..100)) {
        let mut model = Model::new();
        for action in actions {
            model.act(action);
            model.settle();
        }
    }
}

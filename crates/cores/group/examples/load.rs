//! What many groups cost: `cargo run --release -p semel-group --example load [groups]`.
//!
//! Each group has one member and offsets in four partitions.

use std::sync::Arc;

use semel_group::{
    Config, Group, GroupId, MemberId, Reply, Request, Timer,
    classic::{heartbeat::Heartbeat, join::JoinGroup, sync::SyncGroup},
    offsets::commit::{Committer, NewOffset, OffsetCommit},
};
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, Timestamp};
use semel_rsm::{Ctx, Driver, Ended, Entry, Limits, StateMachine, Stored};

const PARTITIONS: i32 = 4;

#[allow(clippy::disallowed_methods)] // an example may look at the clock
fn timed<T>(what: &str, count: usize, work: impl FnOnce() -> T) -> T {
    let start = std::time::Instant::now();
    let result = work();
    let took = start.elapsed();
    println!("{what}: {took:.2?}, {:.2?} each", took / u32::try_from(count.max(1)).unwrap_or(u32::MAX));
    result
}

/// In KiB; 0 where the system does not say.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

struct Shard {
    driver: Driver<Group, ()>,
    entropy: u128,
}

impl Shard {
    fn new(state: Group) -> Self {
        let mut driver = Driver::new(state, Limits { in_flight: 100, parked: 1000 });
        driver.activate().expect("it follows");
        Self { driver, entropy: 0 }
    }

    fn ask(&mut self, request: Request) -> Option<Reply> {
        self.entropy += 1;
        let ctx = Ctx { now: Timestamp(1), position: 0, entropy: self.entropy };
        let (batch, mut step) = self.driver.handle(&ctx, request, ());
        if let Some(batch) = batch {
            let number = batch.number;
            step = self.driver.committed(number).expect("it is the next");
        }
        step.ended.into_iter().find_map(|(_, ended)| match ended {
            Ended::Answered(Ok(reply @ Reply::Joined(_))) => Some(reply),
            _ => None,
        })
    }

    fn fill(&mut self, group: usize) -> MemberId {
        let group_id = GroupId::from(format!("group-{group}"));
        self.ask(Request::Join(JoinGroup {
            group_id: group_id.clone(),
            member_id: None,
            instance_id: None,
            client_id: "service".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout: Millis(45_000),
            rebalance_timeout: Millis(300_000),
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), vec![0; 40].into())],
            reason: None,
            requires_known_member_id: false,
            supports_skip_assignment: true,
        }));
        let Some(Reply::Joined(joined)) = self.ask(Request::Fired(Timer::Join(group_id.clone()))) else {
            panic!("the first delay is over")
        };
        let member_id = joined.member_id;
        self.ask(Request::Sync(SyncGroup {
            group_id,
            generation: 1,
            member_id: member_id.clone(),
            instance_id: None,
            protocol_type: None,
            protocol: None,
            assignments: vec![(member_id.clone(), vec![0; 40].into())],
        }));
        self.ask(commit(group, &member_id, 1));
        member_id
    }
}

fn commit(group: usize, member_id: &MemberId, offset: i64) -> Request {
    let new = |partition| NewOffset {
        topic: "orders".into(),
        partition: PartitionIndex(partition),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        metadata: "".into(),
    };
    Request::Commit(OffsetCommit {
        group_id: GroupId::from(format!("group-{group}")),
        committer: Committer { member_id: member_id.clone(), instance_id: None, epoch: 1 },
        forward_only: false,
        knows_epochs: true,
        retention: None,
        offsets: (0..PARTITIONS).map(new).collect(),
    })
}

fn main() {
    let groups = std::env::args().nth(1).and_then(|count| count.parse().ok()).unwrap_or(100_000);
    let config = Arc::new(Config::default());
    let before = resident();
    let mut shard = Shard::new(Group::new(config.clone()));
    let members: Vec<MemberId> =
        timed("join, sync, commit", groups, || (0..groups).map(|group| shard.fill(group)).collect());
    println!("memory: {} bytes for each group", (resident() - before) * 1024 / groups.max(1));
    timed("heartbeat", groups, || {
        for (group, member_id) in members.iter().enumerate() {
            let group_id = GroupId::from(format!("group-{group}"));
            let (member_id, instance_id) = (member_id.clone(), None);
            shard.ask(Request::Heartbeat(Heartbeat { group_id, generation: 1, member_id, instance_id }));
        }
    });
    timed("commit of 4 partitions", groups, || {
        for (group, member_id) in members.iter().enumerate() {
            shard.ask(commit(group, member_id, 2));
        }
    });
    let state = shard.driver.committed_state();
    let log: Vec<Entry> = timed("snapshot", groups, || state.snapshot().iter().map(Group::encode).collect());
    let loaded = timed("load", groups, || {
        let mut state = Group::new(config);
        for entry in log {
            if let Some(record) = Group::decode(entry).expect("it was written just now") {
                state.apply(&record);
            }
        }
        state
    });
    let mut shard = Shard::new(loaded);
    timed("activate", groups, || shard.ask(Request::Activated(ClusterImage::new().into())));
}

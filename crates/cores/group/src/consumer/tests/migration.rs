//! Members of both protocols come and go: the group changes between them, and no partition has two readers.

use proptest::prelude::*;
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, messages::consumer_protocol::TopicPartitions,
};

use super::*;
use crate::{
    classic::{
        heartbeat::Heartbeat as ClassicHeartbeat,
        join::{JoinGroup, Joined},
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
    records::text,
};

const PARTITIONS: i32 = 6;

/// A classic consumer that gives everything up before it joins, and deals partitions out if it leads.
#[derive(Default)]
struct Classic {
    id: Option<MemberId>,
    joined: Option<Joined>,
    waits_for: Option<u64>,
    is_synced: bool,
    works_on: Vec<i32>,
}

impl Classic {
    /// What a client's loop does next: it joins, then syncs, then sends heartbeats until it is told to join again.
    fn next(&mut self, shard: &mut Shard) {
        if self.waits_for.is_some() {
            return;
        }
        let group_id = || GROUP.into();
        let request = match (&self.joined, &self.id) {
            (Some(joined), Some(id)) if self.is_synced => Request::Heartbeat(ClassicHeartbeat {
                group_id: group_id(),
                generation: joined.generation,
                member_id: id.clone(),
                instance_id: None,
            }),
            (Some(joined), Some(id)) => {
                let count = joined.members.len();
                let assignments = joined.members.iter().enumerate().map(|(at, member)| {
                    let partitions = (0..PARTITIONS).skip(at).step_by(count).collect();
                    let assigned_partitions = vec![TopicPartitions { topic: text("t"), partitions }];
                    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
                    (member.id.clone(), assignment.to_bytes(1).unwrap())
                });
                Request::Sync(SyncGroup {
                    group_id: group_id(),
                    generation: joined.generation,
                    member_id: id.clone(),
                    instance_id: None,
                    protocol_type: None,
                    protocol: None,
                    assignments: assignments.collect(),
                })
            }
            (None | Some(_), _) => {
                self.works_on.clear();
                let subscription =
                    ConsumerProtocolSubscription { topics: vec![text("t")], ..Default::default() };
                Request::Join(JoinGroup {
                    group_id: group_id(),
                    member_id: self.id.clone(),
                    instance_id: None,
                    client_id: "classic".into(),
                    client_host: "/127.0.0.1".into(),
                    session_timeout: Millis(10_000),
                    rebalance_timeout: Millis(5_000),
                    protocol_type: "consumer".into(),
                    protocols: vec![("range".into(), subscription.to_bytes(1).unwrap())],
                    reason: None,
                    requires_known_member_id: true,
                    supports_skip_assignment: false,
                })
            }
        };
        match shard.call(request) {
            Ok(reply) => self.heard(Ok(reply)),
            Err(Some(error)) => self.heard(Err(error)),
            Err(None) => self.waits_for = Some(shard.calls),
        }
    }

    fn heard(&mut self, result: Result<Reply, Error>) {
        self.waits_for = None;
        match result {
            Ok(Reply::Joined(joined)) => {
                self.id = Some(joined.member_id.clone());
                (self.joined, self.is_synced) = (Some(joined), false);
            }
            Ok(Reply::Synced(synced)) => {
                let (_, assignment) = ConsumerProtocolAssignment::from_bytes(synced.assignment).unwrap();
                let topics = assignment.assigned_partitions.into_iter();
                self.works_on = topics.flat_map(|topic| topic.partitions).collect();
                self.is_synced = true;
            }
            Err(Error::MemberIdRequired(id)) => self.id = Some(id),
            Ok(Reply::Refused(Error::RebalanceInProgress)) | Err(Error::RebalanceInProgress) => {
                self.joined = None
            }
            // Whoever is told that it is not what it thought reads no further.
            Ok(Reply::Refused(_)) | Err(_) => *self = Self::default(),
            Ok(_) => {}
        }
    }

    fn leave(&mut self, shard: &mut Shard) {
        if let Some(id) = self.id.take().filter(|_| self.waits_for.is_none()) {
            let leaving = Leaving { member_id: Some(id), instance_id: None, reason: None };
            drop(shard.call(Request::Leave(LeaveGroup { group_id: GROUP.into(), members: vec![leaving] })));
            *self = Self::default();
        }
    }
}

#[derive(Clone, Debug)]
enum Act {
    Classic(usize),
    New(usize),
    ClassicLeaves(usize),
    NewLeaves(usize),
    Wait(i64),
}

struct Run {
    shard: Shard,
    classic: Vec<Classic>,
    new: Vec<Client>,
}

impl Run {
    fn new() -> Self {
        let mut shard = Shard::new(Config { initial_rebalance_delay: Millis(0), ..Config::default() });
        shard.topics(&[("t", PARTITIONS)]);
        let new = (0..3).map(|at| {
            let mut client = Client::new(&format!("n{at}"));
            client.topics = vec!["t".into()];
            client
        });
        Self { shard, classic: (0..3).map(|_| Classic::default()).collect(), new: new.collect() }
    }

    fn act(&mut self, act: &Act) {
        let shard = &mut self.shard;
        match *act {
            Act::Classic(who) => self.classic[who].next(shard),
            Act::New(who) => {
                drop(self.new[who].beat(shard));
                self.new[who].reconcile();
            }
            Act::ClassicLeaves(who) => self.classic[who].leave(shard),
            Act::NewLeaves(who) => drop(self.new[who].leave(shard, true)),
            Act::Wait(millis) => shard.wait(millis),
        }
        for (call, result) in std::mem::take(&mut self.shard.woken) {
            if let Some(client) = self.classic.iter_mut().find(|client| client.waits_for == Some(call)) {
                client.heard(result);
            }
        }
        self.check();
    }

    fn check(&self) {
        self.shard.check_owners();
        let state = self.shard.driver.latest_state();
        let is_member = |id: &MemberId| match state.groups.get(GROUP) {
            Some(GroupState::Classic(group)) => group.member(id).is_some(),
            Some(GroupState::Consumer(group)) => group.members.contains_key(id),
            Some(_) | None => false,
        };
        let classic = self.classic.iter().filter(|client| client.id.as_ref().is_some_and(is_member));
        let new = self.new.iter().filter(|client| client.epoch > 0 && is_member(&client.id));
        let mut readers: Vec<i32> = classic.flat_map(|client| client.works_on.iter().copied()).collect();
        readers.extend(new.flat_map(|client| client.works_on.iter().map(|of| of.partition.0)));
        readers.sort_unstable();
        assert!(
            readers.windows(2).all(|pair| pair[0] != pair[1]),
            "a partition has two readers: {readers:?}"
        );
    }

    fn readers(&self) -> Vec<i32> {
        let mut readers: Vec<i32> =
            self.classic.iter().flat_map(|client| client.works_on.iter().copied()).collect();
        readers.extend(self.new.iter().flat_map(|client| client.works_on.iter().map(|of| of.partition.0)));
        readers.sort_unstable();
        readers
    }
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let who = || 0_usize..3;
    let act = prop_oneof![
        12 => who().prop_map(Act::Classic),
        8 => who().prop_map(Act::New),
        1 => who().prop_map(Act::ClassicLeaves),
        3 => who().prop_map(Act::NewLeaves),
        4 => (1_i64..4_000).prop_map(Act::Wait),
    ];
    proptest::collection::vec(act, 1..150)
}

proptest! {
    #[test]
    fn no_partition_has_two_readers_while_the_group_changes_its_protocol(acts in acts()) {
        let mut run = Run::new();
        for act in &acts {
            run.act(act);
        }
        // First everybody stays, then only the classic members.
        for round in 0..80 {
            if round == 40 {
                prop_assert_eq!(run.readers(), (0..PARTITIONS).collect::<Vec<_>>());
                (0..3).for_each(|who| run.act(&Act::NewLeaves(who)));
            }
            for who in 0..3 {
                run.act(&Act::Classic(who));
                if round < 40 {
                    run.act(&Act::New(who));
                }
            }
            run.act(&Act::Wait(600));
        }
        prop_assert_eq!(run.readers(), (0..PARTITIONS).collect::<Vec<_>>());
        let is_classic = matches!(run.shard.driver.latest_state().groups.get(GROUP), Some(GroupState::Classic(_)));
        prop_assert!(is_classic);
    }
}

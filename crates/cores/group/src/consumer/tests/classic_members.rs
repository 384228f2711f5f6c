use std::fmt::Write as _;

use bytes::Bytes;
use expect_test::{Expect, expect};
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, messages::consumer_protocol::TopicPartitions,
};

use super::*;
use crate::{
    classic::{
        heartbeat::Heartbeat as ClassicHeartbeat,
        join::JoinGroup,
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
    records::text,
    testing::script_of,
};

/// A consumer of the classic protocol that rebalances cooperatively, or gives everything up first.
struct Classic {
    id: Option<MemberId>,
    generation: i32,
    works_on: Vec<i32>,
    is_eager: bool,
    parked: Option<u64>,
}

/// ```text
/// a join | a sync | a beat | a leave     of a classic member; `e…` gives everything up before it joins
/// a sync a=0,1 b=2                       as the leader
/// N heartbeats, does what it is told     … of this protocol: capital letters
/// ```
fn check(expect: &Expect) {
    let config = Config { initial_rebalance_delay: Millis(0), ..Config::default() };
    let mut shard = Shard::new(config);
    shard.topics(&[("t", 4)]);
    let (mut classic, mut new, mut out) = (BTreeMap::new(), BTreeMap::new(), String::new());
    for line in script_of(expect).lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        writeln!(out, "{line}").unwrap();
        match words.as_slice() {
            ["wait", millis] => shard.wait(millis.parse().unwrap()),
            ["fail", "over"] => shard.fail_over(),
            [who, "leaves"] => {
                drop(new.get_mut(*who).map(|client: &mut Client| client.leave(&mut shard, true)))
            }
            [who] => {
                let client = new.entry((*who).to_owned()).or_insert_with(|| {
                    let mut client = Client::new(who);
                    client.topics = vec!["t".into()];
                    client
                });
                let result = client.beat(&mut shard).map(|beaten| beaten.epoch).map_err(|error| error.code());
                client.reconcile();
                writeln!(out, "  {result:?} [{}]", shard.names(&client.works_on)).unwrap();
            }
            [who, what, rest @ ..] => {
                let ids: BTreeMap<String, MemberId> = classic
                    .iter()
                    .filter_map(|(who, client): (&String, &Classic)| Some((who.clone(), client.id.clone()?)))
                    .collect();
                let client = classic.entry((*who).to_owned()).or_insert_with(|| Classic {
                    id: None,
                    generation: -1,
                    works_on: Vec::new(),
                    is_eager: who.starts_with('e'),
                    parked: None,
                });
                let said = client.act(&mut shard, who, what, rest, &ids);
                writeln!(out, "  {said}").unwrap();
            }
            [] => {}
        }
        for (call, result) in std::mem::take(&mut shard.woken) {
            let waiting = classic.iter_mut().find(|(_, client)| client.parked == Some(call));
            if let Some((who, client)) = waiting {
                let said = client.heard(result);
                writeln!(out, "  {who}: {said}").unwrap();
            }
        }
        shard.check_owners();
    }
    expect.assert_eq(&out);
}

impl Classic {
    fn act(
        &mut self,
        shard: &mut Shard,
        who: &str,
        what: &str,
        rest: &[&str],
        ids: &BTreeMap<String, MemberId>,
    ) -> String {
        let (group_id, generation) = (GROUP.into(), self.generation);
        let member_id = self.id.clone().unwrap_or_else(|| "nobody".into());
        let request = match what {
            "join" => {
                if self.is_eager {
                    self.works_on.clear();
                }
                let owned = TopicPartitions { topic: text("t"), partitions: self.works_on.clone() };
                let subscription = ConsumerProtocolSubscription {
                    topics: vec![text("t")],
                    owned_partitions: vec![owned],
                    ..Default::default()
                };
                Request::Join(JoinGroup {
                    group_id,
                    member_id: self.id.clone(),
                    instance_id: rest.first().map(|id| (*id).into()),
                    client_id: who.into(),
                    client_host: "/127.0.0.1".into(),
                    session_timeout: Millis(10_000),
                    rebalance_timeout: Millis(8_000),
                    protocol_type: "consumer".into(),
                    protocols: vec![("cooperative-sticky".into(), subscription.to_bytes(1).unwrap())],
                    reason: None,
                    requires_known_member_id: false,
                    supports_skip_assignment: false,
                })
            }
            "sync" => {
                let assignments =
                    rest.iter().filter_map(|one| one.split_once('=')).map(|(who, partitions)| {
                        let partitions = partitions.split(',').map(|one| one.parse().unwrap()).collect();
                        let assigned_partitions = vec![TopicPartitions { topic: text("t"), partitions }];
                        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
                        (ids[who].clone(), assignment.to_bytes(1).unwrap())
                    });
                let (protocol_type, protocol) = (Some("consumer".into()), Some("cooperative-sticky".into()));
                let assignments: Vec<(MemberId, Bytes)> = assignments.collect();
                Request::Sync(SyncGroup {
                    group_id,
                    generation,
                    member_id,
                    instance_id: None,
                    protocol_type,
                    protocol,
                    assignments,
                })
            }
            "beat" => {
                Request::Heartbeat(ClassicHeartbeat { group_id, generation, member_id, instance_id: None })
            }
            "leave" => {
                let leaving = Leaving { member_id: Some(member_id), instance_id: None, reason: None };
                Request::Leave(LeaveGroup { group_id, members: vec![leaving] })
            }
            _ => panic!("no client can {what}"),
        };
        match shard.call(request) {
            Ok(reply) => self.heard(Ok(reply)),
            Err(Some(error)) => self.heard(Err(error)),
            Err(None) => {
                self.parked = Some(shard.calls);
                "waits".to_owned()
            }
        }
    }

    fn heard(&mut self, result: Result<Reply, Error>) -> String {
        self.parked = None;
        match result {
            Ok(Reply::Joined(joined)) => {
                (self.id, self.generation) = (Some(joined.member_id.clone()), joined.generation);
                let leads = if joined.leader == joined.member_id { ", leads" } else { "" };
                format!("generation {}{leads}", joined.generation)
            }
            Ok(Reply::Synced(synced)) => {
                let assignment = ConsumerProtocolAssignment::from_bytes(synced.assignment);
                let topics =
                    assignment.map(|(_, assignment)| assignment.assigned_partitions).unwrap_or_default();
                let mine: Vec<i32> = topics.into_iter().flat_map(|topic| topic.partitions).collect();
                let gives_up = self.works_on.iter().any(|one| !mine.contains(one));
                self.works_on = mine;
                format!("works on {:?}{}", self.works_on, if gives_up { ", is to join again" } else { "" })
            }
            Ok(Reply::Refused(error)) | Err(error) => error.code().name().to_owned(),
            Ok(_) => "ok".to_owned(),
        }
    }
}

#[test]
fn a_group_changes_its_protocol_with_its_first_and_last_member_of_the_new_one() {
    check(&expect![[r#"
        a join
          waits
        wait 1
          a: generation 1, leads
        a sync a=0,1,2,3
          works on [0, 1, 2, 3]
        b join
          waits
        a beat
          REBALANCE_IN_PROGRESS
        a join
          generation 2, leads
          b: generation 2
        a sync a=0,1 b=2,3
          works on [0, 1], is to join again
        b sync
          works on [2, 3]
        N
          Ok(3) []
        a beat
          REBALANCE_IN_PROGRESS
        a join
          generation 3
        a sync
          works on [0, 1]
        b beat
          REBALANCE_IN_PROGRESS
        b join
          generation 2
        b sync
          works on [2], is to join again
        N
          Ok(3) []
        a join
          generation 3
        a sync
          works on [0, 1]
        b join
          generation 3
        b sync
          works on [2]
        N
          Ok(3) [t-3]
        N
          Ok(3) [t-3]
        a beat
          ok
        b beat
          ok
        fail over
        a beat
          ok
        N
          Ok(3) [t-3]
        N leaves
        a beat
          REBALANCE_IN_PROGRESS
        a join
          waits
        b join
          generation 4
          a: generation 4, leads
        a sync a=0,1 b=2,3
          works on [0, 1]
        b sync
          works on [2, 3]
    "#]]);
}

#[test]
fn a_static_member_that_joins_again_without_its_instance_id_keeps_it() {
    check(&expect![[r#"
        N
          Ok(2) [t-0 t-1 t-2 t-3]
        eager join i1
          generation 3
        eager join
          generation 3
        eager join i1
          generation 3
    "#]]);
}

#[test]
fn classic_members_join_a_group_of_the_new_protocol() {
    check(&expect![[r#"
        N
          Ok(2) [t-0 t-1 t-2 t-3]
        N
          Ok(2) [t-0 t-1 t-2 t-3]
        eager join
          generation 3
        eager sync
          works on []
        N
          Ok(2) [t-0 t-2]
        N
          Ok(3) [t-0 t-2]
        eager beat
          REBALANCE_IN_PROGRESS
        eager join
          generation 3
        eager sync
          works on [1, 3]
        eager beat
          ok
        M
          Ok(4) []
        wait 7999
        N
          Ok(4) [t-0 t-2]
        M
          Ok(4) []
        wait 1
        N
          Ok(5) [t-0 t-2]
        M
          Ok(5) [t-1 t-3]
        eager beat
          UNKNOWN_MEMBER_ID
    "#]]);
}

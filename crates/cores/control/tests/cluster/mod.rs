//! Controllers in one thread: messages are lost, delayed and cut off, nodes crash and forget what they had not
//! made durable. What was acknowledged is never lost, and all agree on what was committed.

mod forged;
mod harness;
mod lost_disk;
mod voters;

use std::collections::BTreeMap;

use harness::{Cluster, address, bring_up_broker, created, id, topic};
use proptest::prelude::*;
use semel_control::{
    Error, Reply, Request,
    node::Member,
    ops::{coordinators::CoordinatorBeat, heartbeat::Heartbeat},
    recovery::Recovery,
};
use semel_metadata::{CoordinatorId, CoordinatorKind, history::Seen};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex};

use crate::requests;

#[test]
fn a_single_voter_leads_at_once() {
    let mut cluster = Cluster::new(1, 1);
    assert_eq!(cluster.leader(), Some(0));
    assert!(cluster.nodes[0].as_ref().unwrap().image().cluster_id().is_some());
    bring_up_broker(&mut cluster, 0);
    for token in 0..40 {
        cluster.request(0, topic(format!("t{token}")), token);
        assert!(created(&cluster.answers[&token]), "answered in the same step");
    }
    let before = cluster.nodes[0].as_ref().unwrap().image().clone();
    cluster.crash(0);
    cluster.start(0);
    let after = cluster.nodes[0].as_ref().unwrap().image();
    assert_eq!(after.topics().count(), 40);
    assert_eq!(after.cluster_id(), before.cluster_id());
    assert!(after.controller_epoch() > before.controller_epoch());
}

#[test]
fn a_recovered_voter_raises_its_epoch_while_it_has_entries_to_store() {
    let mut cluster = Cluster::new(1, 1);
    cluster.crash(0);
    let recovery = Recovery::read(cluster.disks[0].clone(), &cluster.arena).unwrap();
    recovery.commit(&cluster.arena, id(0), &address(id(0))).unwrap();
    cluster.start(0);
    bring_up_broker(&mut cluster, 0);
    let seen = Seen { index: MetadataIndex(1000), leadership: 7, epoch_max: 9_000_000, ..Seen::default() };
    let (moment, node) = (cluster.moment(), cluster.nodes[0].as_mut().unwrap());
    node.request(&moment, topic("t".to_owned()), 100).unwrap();
    node.request(&moment, Request::NoteSeen(seen), 101).unwrap();
    cluster.advance(0);
    cluster.elect();
    assert!(cluster.nodes[0].as_ref().unwrap().image().controller_epoch().get() > 9_000_000);
}

#[test]
fn another_leads_soon_after_the_leader_dies() {
    let (mut cluster, first) = Cluster::with_broker(3, 7);
    cluster.crash(first);
    let (second, rounds) = cluster.elect();
    assert_ne!(first, second);
    // 1.5 s at 50 ms a round.
    assert!(rounds <= 30, "{rounds} rounds");
    cluster.settle();
    cluster.check_agreement();
}

#[test]
fn a_broker_is_fenced_after_silence_and_a_new_leader_waits_a_full_session() {
    let (mut cluster, leader) = Cluster::with_broker(3, 3);
    let is_alive = |cluster: &Cluster| {
        let leader = cluster.leader().unwrap();
        cluster.nodes[leader].as_ref().unwrap().image().is_alive(BrokerId(1))
    };
    cluster.rounds(100);
    assert!(is_alive(&cluster));
    cluster.crash(leader);
    cluster.elect();
    cluster.rounds(170);
    assert!(is_alive(&cluster), "8.5 s after the new leader began");
    cluster.rounds(30);
    assert!(!is_alive(&cluster));
}

#[test]
fn a_node_that_was_cut_off_disturbs_nobody() {
    let (mut cluster, leader) = Cluster::with_broker(3, 5);
    let epoch = cluster.nodes[leader].as_ref().unwrap().status().leadership.controller_epoch;
    let follower = (leader + 1) % 3;
    cluster.isolate(follower);
    for round in 0..120 {
        cluster.request(leader, topic(format!("t{round}")), round);
        cluster.round(0);
    }
    cluster.settle();
    for round in 0..120 {
        assert!(created(&cluster.answers[&round]), "{round}: {:?}", cluster.answers[&round]);
    }
    let status = cluster.nodes[leader].as_ref().unwrap().status();
    assert_eq!((status.leadership.controller_epoch, status.leadership.is_active), (epoch, true));
    // It had fallen behind what the leader keeps: a snapshot brought it back.
    assert!(status.first > MetadataIndex(100));
    cluster.check_agreement();
}

#[test]
fn a_leader_that_was_cut_off_stops_and_its_changes_are_of_unknown_fate() {
    let (mut cluster, leader) = Cluster::with_broker(3, 11);
    cluster.isolate(leader);
    cluster.request(leader, topic("lost".to_owned()), 1);
    let start = cluster.tick;
    while cluster.nodes[leader].as_ref().unwrap().status().leadership.is_active {
        cluster.round(0);
        // Two election timeouts, the longer ones.
        assert!(cluster.tick - start <= 40);
    }
    assert_eq!(cluster.answers[&1], Err(Error::RequestTimedOut));
    cluster.request(leader, topic("refused".to_owned()), 2);
    assert!(matches!(cluster.answers[&2], Err(Error::NotController(_))));
    cluster.elect();
    cluster.settle();
    let image = cluster.nodes[0].as_ref().unwrap().image();
    assert!(image.topic_by_name("lost").is_none() && image.topic_by_name("refused").is_none());
    cluster.check_agreement();
}

/// How a topic that is to be created fared.
fn refused_with(answer: &Result<Reply, Error>) -> Option<&Error> {
    match answer {
        Ok(Reply::CreatedTopics(created)) => created.results[0].1.as_ref().err(),
        Ok(_) => None,
        Err(error) => Some(error),
    }
}

#[test]
fn a_leader_that_was_cut_off_tells_nothing_old() {
    let (mut cluster, leader) = Cluster::with_broker(3, 13);
    cluster.request(leader, topic("t".to_owned()), 1);
    cluster.rounds(5);
    assert!(created(&cluster.answers[&1]));
    // With a majority, it says what it knows after one round to the others and back.
    cluster.request(leader, topic("t".to_owned()), 2);
    assert!(!cluster.answers.contains_key(&2), "nobody has confirmed it yet");
    cluster.rounds(3);
    assert_eq!(refused_with(&cluster.answers[&2]), Some(&Error::TopicAlreadyExists("t".to_owned())));
    cluster.isolate(leader);
    // Both only read: one the state, one a change that is under way and will never commit.
    cluster.request(leader, topic("t".to_owned()), 3);
    cluster.request(leader, topic("new".to_owned()), 4);
    cluster.request(leader, topic("new".to_owned()), 5);
    let start = cluster.tick;
    while cluster.nodes[leader].as_ref().unwrap().status().leadership.is_active {
        assert!(cluster.answers.range(3..=5).next().is_none());
        cluster.round(0);
        assert!(cluster.tick - start <= 40);
    }
    assert!(matches!(cluster.answers[&3], Err(Error::NotController(_))), "{:?}", cluster.answers[&3]);
    assert_eq!(cluster.answers[&4], Err(Error::RequestTimedOut));
    assert_eq!(cluster.answers[&5], Err(Error::RequestTimedOut));
    cluster.settle();
    cluster.check_agreement();
}

#[test]
fn a_lost_question_is_asked_again() {
    let (mut cluster, leader) = Cluster::with_broker(3, 17);
    for token in 0..20 {
        // Unknown brokers: nothing is written.
        let heartbeat = requests::heartbeat(9, BrokerEpoch(9), MetadataIndex(0));
        cluster.request(leader, Request::Heartbeat(heartbeat), token);
        cluster.wire.clear();
        let start = cluster.tick;
        while !cluster.answers.contains_key(&token) {
            cluster.round(0);
            assert!(cluster.tick - start <= 8, "{token}");
        }
        assert!(matches!(cluster.answers[&token], Err(Error::StaleBrokerEpoch(_))));
    }
}

#[test]
fn a_broker_that_said_it_would_stop_is_fenced_when_its_stream_ends() {
    let mut cluster = Cluster::new(1, 1);
    bring_up_broker(&mut cluster, 0);
    let is_alive = |cluster: &Cluster| cluster.nodes[0].as_ref().unwrap().image().is_alive(BrokerId(1));
    let epoch = cluster.nodes[0].as_ref().unwrap().image().broker(BrokerId(1)).unwrap().epoch;
    let streams = |cluster: &mut Cluster, opened: bool| {
        let moment = cluster.moment();
        let node = cluster.nodes[0].as_mut().unwrap();
        if opened {
            node.stream_opened(&moment, Member::Broker(BrokerId(1), epoch));
        } else {
            node.stream_closed(&moment, Member::Broker(BrokerId(1), epoch)).unwrap();
        }
        cluster.advance(0);
    };
    streams(&mut cluster, true);
    streams(&mut cluster, false);
    assert!(is_alive(&cluster), "it has a grace to come back");
    streams(&mut cluster, true);
    let stopping =
        Heartbeat { want_shutdown: true, ..requests::heartbeat(1, epoch, MetadataIndex(u64::MAX >> 1)) };
    cluster.request(0, Request::Heartbeat(stopping), 1);
    let Ok(Reply::Heartbeat(answer)) = &cluster.answers[&1] else { panic!("{:?}", cluster.answers[&1]) };
    assert!(answer.may_shutdown && is_alive(&cluster), "it serves what nobody else can until it is gone");
    // A second stream, of a broker that reconnected: the first one's end is no end.
    streams(&mut cluster, true);
    streams(&mut cluster, false);
    assert!(is_alive(&cluster));
    streams(&mut cluster, false);
    assert!(!is_alive(&cluster), "no tick, no grace");
    // Its next life need not wait for anything.
    cluster.register(0, 1, 2, 2);
    assert!(matches!(cluster.answers[&2], Ok(Reply::Registered(_))));
}

#[test]
fn a_coordinators_shards_move_when_its_stream_has_ended() {
    const KIND: CoordinatorKind = CoordinatorKind::Group;
    let mut cluster = Cluster::new(1, 1);
    bring_up_broker(&mut cluster, 0);
    cluster.request(0, topic(KIND.topic().to_owned()), 1);
    let owners = |cluster: &Cluster| -> Vec<u8> {
        let image = cluster.nodes[0].as_ref().unwrap().image();
        image.leases(KIND).map(|lease| lease.owner.map_or(0, |id| id.0[0])).collect()
    };
    let stream = |cluster: &mut Cluster, id: u8, opened: bool| {
        let (moment, member) = (cluster.moment(), Member::Coordinator(CoordinatorId([id; 16])));
        let node = cluster.nodes[0].as_mut().unwrap();
        if opened {
            node.stream_opened(&moment, member)
        } else {
            node.stream_closed(&moment, member).unwrap()
        }
        cluster.advance(0);
    };
    let mut token = 1;
    let mut beat = |cluster: &mut Cluster, id: u8, address: &str, want_shutdown: bool| {
        token += 1;
        let beat = CoordinatorBeat {
            id: CoordinatorId([id; 16]),
            kind: KIND,
            grpc_address: address.into(),
            warm: Vec::new(),
            want_shutdown,
            replaces: Vec::new(),
        };
        cluster.request(0, Request::CoordinatorBeat(beat), token);
        assert!(matches!(cluster.answers[&token], Ok(Reply::Coordinator(_))));
    };
    for (id, address) in [(1, "a"), (2, "b")] {
        stream(&mut cluster, id, true);
        beat(&mut cluster, id, address, false);
    }
    assert_eq!(owners(&cluster), [1, 1]);
    // It has a grace to come back: ten ticks of 50 ms.
    stream(&mut cluster, 1, false);
    cluster.rounds(9);
    assert_eq!(owners(&cluster), [1, 1]);
    cluster.rounds(2);
    assert_eq!(owners(&cluster), [2, 2]);
    // Unless the next life is there already.
    stream(&mut cluster, 2, false);
    stream(&mut cluster, 3, true);
    beat(&mut cluster, 3, "b", false);
    assert_eq!(owners(&cluster), [3, 3]);
    // Or it said that it would stop.
    stream(&mut cluster, 4, true);
    beat(&mut cluster, 4, "c", false);
    beat(&mut cluster, 3, "b", true);
    stream(&mut cluster, 3, false);
    assert_eq!(owners(&cluster), [4, 4]);
    // A controller that restarts knows of no stream: an earlier life at an address ends with the next one there, others
    // have two seconds to come back.
    cluster.crash(0);
    cluster.start(0);
    assert_eq!(owners(&cluster), [4, 4]);
    stream(&mut cluster, 5, true);
    beat(&mut cluster, 5, "c", false);
    assert_eq!(owners(&cluster), [5, 5]);
    cluster.crash(0);
    cluster.start(0);
    stream(&mut cluster, 4, true);
    beat(&mut cluster, 4, "d", false);
    cluster.rounds(39);
    assert_eq!(owners(&cluster), [5, 5]);
    cluster.rounds(2);
    assert_eq!(owners(&cluster), [4, 4]);
    // Silence takes as long as a broker's.
    beat(&mut cluster, 4, "d", false);
    cluster.rounds(179);
    assert_eq!(owners(&cluster), [4, 4]);
    cluster.rounds(2);
    assert_eq!(owners(&cluster), [0, 0]);
}

#[test]
fn a_watcher_resumes_from_the_log_or_gets_an_image() {
    let mut cluster = Cluster::new(1, 1);
    bring_up_broker(&mut cluster, 0);
    for token in 0..30 {
        cluster.request(0, topic(format!("t{token}")), token);
    }
    let node = cluster.nodes[0].as_ref().unwrap();
    let applied = node.status().applied;
    let changes = node.changes_after(MetadataIndex(applied.0 - 3), 100).unwrap().unwrap();
    assert_eq!(
        changes.iter().map(|delta| delta.index.0).collect::<Vec<_>>(),
        [applied.0 - 2, applied.0 - 1, applied.0]
    );
    assert!(changes.iter().all(|delta| cluster.history[&delta.index.0] == *delta));
    assert_eq!(node.changes_after(MetadataIndex(1), 100).unwrap(), None, "compacted");
    assert_eq!(node.changes_after(MetadataIndex(applied.0 - 3), 2).unwrap(), None, "too many");
    assert_eq!(node.changes_after(applied, 100).unwrap(), Some(Vec::new()));
    // A node that has heard more than this controller: it waits.
    assert_eq!(node.changes_after(MetadataIndex(applied.0 + 9), 100).unwrap(), Some(Vec::new()));
}

#[derive(Clone, Debug)]
enum Action {
    Create(usize),
    Rounds(u64),
    Crash(usize),
    Start(usize),
    Cut(usize, usize),
    Heal,
    Loss(u64),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (0..3_usize).prop_map(Action::Create),
        8 => (1..25_u64).prop_map(Action::Rounds),
        2 => (0..3_usize).prop_map(Action::Crash),
        3 => (0..3_usize).prop_map(Action::Start),
        2 => (0..3_usize, 0..3_usize).prop_map(|(from, to)| Action::Cut(from, to)),
        2 => Just(Action::Heal),
        1 => (0..40_u64).prop_map(Action::Loss),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn nothing_acknowledged_is_lost_and_all_agree(
        seed in any::<u64>(),
        actions in prop::collection::vec(action(), 1..60),
    ) {
        let (mut cluster, _) = Cluster::with_broker(3, seed);
        let mut loss = 0;
        let mut token = 0;
        let mut asked = BTreeMap::new();
        for action in actions {
            match action {
                Action::Create(at) => {
                    token += 1;
                    // Mostly at the leader, sometimes wherever.
                    let at = if token % 4 == 0 { at } else { cluster.leader().unwrap_or(at) };
                    let name = format!("t{token}");
                    asked.insert(token, name.clone());
                    cluster.request(at, topic(name), token);
                }
                Action::Rounds(count) => (0..count).for_each(|_| cluster.round(loss)),
                Action::Crash(at) => cluster.crash(at),
                Action::Start(at) if cluster.nodes[at].is_none() => cluster.start(at),
                Action::Start(_) => {}
                Action::Cut(from, to) => drop(cluster.cut.insert((from, to))),
                Action::Heal => cluster.cut.clear(),
                Action::Loss(percent) => loss = percent,
            }
        }
        cluster.settle();
        cluster.check_agreement();
        let image = cluster.nodes[0].as_ref().unwrap().image();
        for (token, name) in asked {
            let exists = image.topic_by_name(&name).is_some();
            match cluster.answers.get(&token) {
                Some(answer) if created(answer) => prop_assert!(exists, "{} was acknowledged", name),
                // Its node crashed, or lost its leadership with the change under way: either is right.
                None | Some(Err(Error::RequestTimedOut)) => {}
                Some(_) => prop_assert!(!exists, "{} was refused", name),
            }
        }
    }
}

//! The voters change while the cluster works: none of its records is lost, and there is never a second leader.

use std::collections::BTreeMap;

use proptest::prelude::*;
use semel_control::{
    Config, Error, Node, NodeConfig, Reply,
    node::{Replica, VoterChange},
};
use semel_metadata::ClusterImage;
use semel_model::ControllerId;

use super::harness::{Arena, Cluster, Disk, address, bring_up_broker, catch_up, create, created, id, topic};

/// Tokens of changes; those of topics are smaller.
const CHANGES: u32 = 1_000_000;

fn add(at: usize) -> VoterChange {
    VoterChange::Add { id: id(at), grpc_address: address(id(at)).into() }
}

fn observe(at: usize) -> VoterChange {
    VoterChange::Observe { id: id(at), grpc_address: address(id(at)).into() }
}

fn remove(at: usize) -> VoterChange {
    VoterChange::Remove(id(at))
}

impl Cluster {
    fn ask(&mut self, at: usize, change: VoterChange, token: u32) {
        let moment = self.moment();
        if let Some(node) = &mut self.nodes[at] {
            node.change_voters(&moment, change, token).unwrap();
            self.advance(at);
        }
    }

    /// Asks `at`, and goes on until it answers.
    fn answer(&mut self, at: usize, change: VoterChange) -> Result<Reply, Error> {
        let token = CHANGES + u32::try_from(self.answers.len()).unwrap();
        self.ask(at, change, token);
        let start = self.tick;
        while !self.answers.contains_key(&token) {
            self.round(0);
            assert!(self.tick - start < 900, "no answer: {:#?}", self.statuses());
        }
        self.answers[&token].clone()
    }

    /// As an operator does: whoever leads is asked until it is so.
    fn change(&mut self, change: &VoterChange) {
        for _ in 0..40 {
            let (leader, _) = self.elect();
            match self.answer(leader, change.clone()) {
                Ok(_) => return,
                Err(Error::NotController(_) | Error::RequestTimedOut | Error::VoterChangeTimedOut(_)) => {}
                // An earlier try whose answer was lost has done it.
                Err(Error::DuplicateVoter(_) | Error::VoterNotFound(_)) => return,
                Err(error) => panic!("{change:?}: {error}"),
            }
        }
        panic!("{change:?} does not come into force: {:#?}", self.statuses());
    }

    fn image(&self, at: usize) -> &ClusterImage {
        self.nodes[at].as_ref().unwrap().image()
    }

    /// Switches a controller off for good.
    fn discard(&mut self, at: usize) {
        self.lose_disk(at);
        self.gone.insert(at);
    }

    fn replicas(&self, at: usize) -> Vec<Replica> {
        self.nodes[at].as_ref().unwrap().quorum().1
    }

    /// The voters as `at` knows them, by place.
    fn voters(&self, at: usize) -> Vec<usize> {
        let replicas = self.replicas(at);
        replicas.iter().filter(|replica| replica.is_voter).map(|replica| replica.id.0 as usize - 1).collect()
    }
}

#[test]
fn a_controller_joins_as_an_observer_and_is_given_a_vote() {
    let mut cluster = Cluster::new(1, 1);
    bring_up_broker(&mut cluster, 0);
    (0..30).for_each(|token| create(&mut cluster, 0, token));
    let new = cluster.start_another();
    cluster.rounds(100);
    assert_eq!(cluster.leader(), Some(0), "one that joins begins no cluster");
    assert_eq!(cluster.image(new).cluster_id(), None);
    assert_eq!(cluster.answer(0, observe(new)), Ok(Reply::Done));
    catch_up(&mut cluster, 0, new);
    assert_eq!(cluster.image(new), cluster.image(0));
    let replicas = cluster.replicas(0);
    assert_eq!(replicas.iter().map(|replica| replica.is_voter).collect::<Vec<_>>(), [true, false]);
    assert_eq!(*replicas[1].grpc_address, *address(id(new)));
    assert!(replicas[1].last_heard.is_some() && replicas[1].last_caught_up.is_some(), "{replicas:?}");
    // Its word does not count yet: the leader decides alone.
    cluster.crash(new);
    create(&mut cluster, 0, 30);
    cluster.start(new);
    assert_eq!(cluster.answer(0, observe(new)), Ok(Reply::Done), "twice is once");
    assert_eq!(cluster.answer(0, add(new)), Ok(Reply::Done));
    assert_eq!(cluster.voters(0), [0, 1]);
    assert!(matches!(cluster.answer(0, add(new)), Err(Error::DuplicateVoter(_))));
    cluster.settle();
    cluster.check_agreement();
    // Now it does.
    cluster.crash(new);
    cluster.request(0, topic("alone".to_owned()), 31);
    cluster.rounds(5);
    assert!(!cluster.answers.contains_key(&31));
}

#[test]
fn changes_that_must_not_be_are_refused_by_name() {
    let mut cluster = Cluster::new(1, 1);
    assert!(matches!(cluster.answer(0, remove(0)), Err(Error::InvalidRequest(_))), "the last voter");
    assert!(matches!(cluster.answer(0, remove(5)), Err(Error::VoterNotFound(_))));
    let mut cluster = Cluster::new(3, 3);
    let (leader, _) = cluster.elect();
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    assert!(matches!(cluster.answer(other, remove(dead)), Err(Error::NotController(_))));
    cluster.crash(dead);
    cluster.rounds(40);
    let refused = cluster.answer(leader, remove(other)).unwrap_err();
    let text = format!("without controller {} only 1 of 2 voters could be reached", id(other));
    assert_eq!(refused, Error::InvalidRequest(text));
    // Another process by the id of one that lives.
    let moved = VoterChange::Observe { id: id(other), grpc_address: "elsewhere:1".into() };
    assert!(matches!(cluster.answer(leader, moved.clone()), Err(Error::DuplicateVoter(_))));
    // The dead one may come back elsewhere, or go.
    let moved = VoterChange::Observe { id: id(dead), grpc_address: "elsewhere:1".into() };
    assert_eq!(cluster.answer(leader, moved), Ok(Reply::Done));
    assert_eq!(&*cluster.image(leader).controller(id(dead)).unwrap().grpc_address, "elsewhere:1");
    assert_eq!(cluster.answer(leader, remove(dead)), Ok(Reply::Done));
    assert_eq!(cluster.voters(leader).len(), 2);
    // One that is never reached stays an observer, and the next change need not wait for it.
    let text = cluster.answer(leader, add(7)).unwrap_err().to_string();
    assert!(text.contains("controller 8 has not caught up within 30s"), "{text}");
    assert_eq!(cluster.answer(leader, remove(7)), Ok(Reply::Done));
}

#[test]
fn only_one_change_is_under_way() {
    let mut cluster = Cluster::new(3, 5);
    let (leader, _) = cluster.elect();
    cluster.ask(leader, add(7), 1);
    cluster.ask(leader, remove((leader + 1) % 3), 2);
    cluster.rounds(5);
    assert!(matches!(cluster.answers[&2], Err(Error::VoterChangeTimedOut(_))), "{:?}", cluster.answers);
    assert!(!cluster.answers.contains_key(&1));
}

#[test]
fn a_leader_that_is_to_go_hands_over_and_may_be_switched_off_with_the_answer() {
    for count in 2..=5 {
        let (mut cluster, leader) = Cluster::with_broker(count, 7);
        assert!(matches!(cluster.answer(leader, remove(leader)), Err(Error::NotController(_))));
        let (next, rounds) = cluster.elect();
        assert!(next != leader && rounds <= 5, "no election timeout: {rounds} rounds");
        assert_eq!(cluster.answer(next, remove(leader)), Ok(Reply::Done));
        cluster.discard(leader);
        create(&mut cluster, next, 1);
        cluster.settle();
        cluster.check_agreement();
    }
}

#[test]
fn a_removal_outlives_the_leader_that_told_of_it() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(4, seed);
        let (leader, _) = cluster.elect();
        let removed = (leader + 1) % 4;
        assert_eq!(cluster.answer(leader, remove(removed)), Ok(Reply::Done));
        // Nothing that it has sent since arrives. Were the two others still to count the fourth, they would need it.
        cluster.discard(removed);
        cluster.crash(leader);
        cluster.wire.clear();
        let (next, _) = cluster.elect();
        assert_eq!(cluster.voters(next).len(), 3);
    }
}

#[test]
fn whoever_is_elected_with_its_own_removal_in_its_log_stops_at_once() {
    let (mut cluster, leader) = Cluster::with_broker(3, 21);
    let (removed, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.cut.insert((leader, other));
    cluster.ask(leader, remove(removed), 1);
    // Only the one that is to go has it, and so the longest log.
    cluster.round(0);
    cluster.crash(leader);
    cluster.cut.clear();
    let start = cluster.tick;
    while cluster.voters(removed).len() == 3 {
        assert!(cluster.tick - start < 100, "{:#?}", cluster.statuses());
        cluster.round(0);
    }
    // It has led for as long as it took to commit that, and takes no request.
    cluster.request(removed, topic("late".to_owned()), 2);
    assert!(matches!(cluster.answers[&2], Err(Error::NotController(_))));
    cluster.settle();
    cluster.check_agreement();
    let (next, _) = cluster.elect();
    assert_ne!(next, removed);
    let mut left = vec![leader, other];
    left.sort_unstable();
    assert_eq!(cluster.voters(next), left);
}

#[test]
fn all_voters_are_replaced_one_by_one() {
    let (mut cluster, _) = Cluster::with_broker(3, 9);
    let mut token = 0;
    for old in 0..3 {
        for _ in 0..9 {
            let (leader, _) = cluster.elect();
            create(&mut cluster, leader, token);
            token += 1;
        }
        let new = cluster.start_another();
        cluster.change(&add(new));
        cluster.change(&remove(old));
        cluster.discard(old);
    }
    for at in 3..6 {
        cluster.crash(at);
    }
    cluster.settle();
    cluster.check_agreement();
    let (leader, _) = cluster.elect();
    assert_eq!(cluster.voters(leader), [3, 4, 5]);
    assert_eq!(cluster.image(leader).topics().count(), token as usize);
    let addresses = cluster.image(leader).controllers().map(|known| known.grpc_address.to_string());
    assert_eq!(addresses.collect::<Vec<_>>(), ["c4:1", "c5:1", "c6:1"]);
}

#[test]
fn a_removed_controller_that_comes_back_disturbs_nobody() {
    // Whether it hears of its removal.
    for is_away in [false, true] {
        let (mut cluster, leader) = Cluster::with_broker(4, 11);
        let removed = (leader + 1) % 4;
        if is_away {
            cluster.crash(removed);
        }
        assert_eq!(cluster.answer(leader, remove(removed)), Ok(Reply::Done));
        let before = cluster.nodes[leader].as_ref().unwrap().status().leadership;
        if is_away {
            cluster.start(removed);
        }
        for token in 0..20 {
            create(&mut cluster, leader, token);
        }
        cluster.rounds(200);
        assert_eq!(cluster.nodes[leader].as_ref().unwrap().status().leadership, before);
        assert_eq!(cluster.voters(removed).contains(&removed), is_away);
        // Whoever waits for it to be ready must not believe that it has a leader.
        assert_eq!(cluster.nodes[removed].as_ref().unwrap().status().leadership.leader, None);
        // Nor does it lead when nobody does.
        cluster.crash(leader);
        let (next, _) = cluster.elect();
        assert_ne!(next, removed);
        cluster.settle();
        cluster.check_agreement();
        // With its old log it is as good as any other when it is added again.
        cluster.change(&add(removed));
        let (leader, _) = cluster.elect();
        assert_eq!(cluster.voters(leader), [0, 1, 2, 3]);
        cluster.settle();
        cluster.check_agreement();
    }
}

#[test]
fn a_change_that_died_with_its_leader_has_not_happened() {
    for change in [observe(3), remove(1)] {
        let (mut cluster, leader) = Cluster::with_broker(3, 13);
        let change = if leader == 1 { remove(0) } else { change };
        cluster.isolate(leader);
        cluster.ask(leader, change.clone(), 1);
        assert_eq!(cluster.voters(leader).len(), 3, "nobody else has it");
        let start = cluster.tick;
        while cluster.nodes[leader].as_ref().unwrap().status().leadership.is_active {
            cluster.round(0);
            assert!(cluster.tick - start <= 40);
        }
        assert_eq!(cluster.answers[&1], Err(Error::RequestTimedOut));
        cluster.crash(leader);
        let (next, _) = cluster.elect();
        cluster.settle();
        cluster.check_agreement();
        assert_eq!(cluster.image(next).controllers().count(), 3, "{change:?}");
        cluster.change(&change);
        cluster.settle();
        cluster.check_agreement();
        assert_ne!(cluster.image(next).controllers().count(), 3, "{change:?}");
    }
}

#[test]
fn a_lost_disk_begins_no_second_cluster() {
    let mut cluster = Cluster::new(1, 15);
    bring_up_broker(&mut cluster, 0);
    for _ in 0..2 {
        let new = cluster.start_another();
        cluster.change(&add(new));
    }
    (0..3).for_each(|token| create(&mut cluster, 0, token));
    let cluster_id = cluster.image(0).cluster_id().unwrap().to_owned();
    cluster.lose_disk(0);
    // Its operator has written down that the cluster exists.
    cluster.start_as(0, true);
    let (leader, _) = cluster.elect();
    assert_ne!(leader, 0);
    catch_up(&mut cluster, leader, 0);
    assert_eq!(cluster.image(0).cluster_id(), Some(&*cluster_id));
    cluster.check_agreement();
}

#[test]
fn who_joins_with_nothing_learns_of_the_first_voters() {
    // They are in no entry of the log: it must not begin with that, however young the log is.
    let mut cluster = Cluster::new(3, 19);
    let (leader, _) = cluster.elect();
    let lost = (leader + 1) % 3;
    catch_up(&mut cluster, leader, lost);
    cluster.lose_disk(lost);
    cluster.start_as(lost, true);
    catch_up(&mut cluster, leader, lost);
    assert_eq!(cluster.voters(lost), [0, 1, 2]);
}

#[test]
fn only_a_cluster_that_nobody_has_joined_is_given_up() {
    let mut cluster = Cluster::new(1, 17);
    let claimed = |cluster: &Cluster, by: &str| cluster.nodes[0].as_ref().unwrap().claimed_by(by).err();
    let ours = cluster.image(0).cluster_id().unwrap().to_owned();
    assert!(claimed(&cluster, &ours).is_none());
    let error = claimed(&cluster, "theirs").unwrap().to_string();
    assert!(error.starts_with("this controller is a member of cluster theirs"), "{error}");
    bring_up_broker(&mut cluster, 0);
    assert!(claimed(&cluster, "theirs").is_none());
}

#[test]
fn what_is_stored_counts_and_not_the_configuration() {
    let open = |disk: &Disk, arena: &Arena, ids: &[u64]| {
        let config = NodeConfig::new(ControllerId(1), ids.iter().copied().map(ControllerId).collect());
        Node::<_, _, u32>::new(config, Config::default(), disk.clone(), arena.clone()).unwrap()
    };
    let voters = |node: &Node<Disk, Arena, u32>| -> Vec<u64> {
        node.status().voters.iter().map(|(id, _)| id.0).collect()
    };
    // Nothing has been said or written yet: a mistake may be corrected.
    let (disk, arena) = (Disk::default(), Arena::default());
    assert_eq!(voters(&open(&disk, &arena, &[1, 2])), [1, 2]);
    assert_eq!(voters(&open(&disk, &arena, &[1, 2, 3])), [1, 2, 3]);
    let mut cluster = Cluster::new(1, 1);
    cluster.crash(0);
    assert_eq!(voters(&open(&cluster.disks[0], &cluster.arena, &[1, 2, 3])), [1]);
}

#[derive(Clone, Debug)]
enum Fault {
    Crash(usize),
    Cut(usize, usize),
    Heal,
    None,
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        3 => (0..5_usize).prop_map(Fault::Crash),
        2 => (0..5_usize, 0..5_usize).prop_map(|(from, to)| Fault::Cut(from, to)),
        2 => Just(Fault::Heal),
        2 => Just(Fault::None),
    ]
}

/// From one voter to three, to five, and back to another one.
const STEPS: [(bool, usize); 8] =
    [(true, 1), (true, 2), (true, 3), (true, 4), (false, 0), (false, 1), (false, 3), (false, 2)];

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn a_cluster_grows_and_shrinks_under_load_and_loses_nothing(
        seed in any::<u64>(),
        loss in 0..25_u64,
        faults in prop::collection::vec(fault(), 40),
    ) {
        let mut cluster = Cluster::new(1, seed);
        bring_up_broker(&mut cluster, 0);
        for _ in 1..5 {
            cluster.start_another();
        }
        let mut faults = faults.into_iter().cycle();
        let (mut token, mut asked) = (0, BTreeMap::new());
        for (is_added, at) in STEPS {
            let change = if is_added { add(at) } else { remove(at) };
            let start = cluster.tick;
            loop {
                // A try, with whatever happens meanwhile.
                let leader = cluster.leader();
                let change_token = CHANGES + u32::try_from(cluster.tick).unwrap();
                if let Some(leader) = leader {
                    cluster.ask(leader, change.clone(), change_token);
                }
                let mut crashed = None;
                match faults.next().unwrap() {
                    Fault::Crash(at) => {
                        cluster.crash(at);
                        crashed = Some(at);
                    }
                    Fault::Cut(from, to) => drop(cluster.cut.insert((from, to))),
                    Fault::Heal => cluster.cut.clear(),
                    Fault::None => {}
                }
                for round in 0..60 {
                    if let Some(leader) = cluster.leader().filter(|_| round % 7 == 0) {
                        token += 1;
                        asked.insert(token, format!("t{token}"));
                        cluster.request(leader, topic(format!("t{token}")), token);
                    }
                    cluster.round(loss);
                    if cluster.answers.contains_key(&change_token) {
                        break;
                    }
                }
                if let Some(at) = crashed {
                    cluster.start(at);
                }
                let is_so = match cluster.answers.get(&change_token) {
                    Some(Ok(_)) => true,
                    Some(Err(Error::DuplicateVoter(_))) => is_added,
                    Some(Err(Error::VoterNotFound(_))) => !is_added,
                    _ => false,
                };
                if is_so {
                    break;
                }
                cluster.cut.clear();
                prop_assert!(cluster.tick - start < 9_000, "{:?}: {:#?}", change, cluster.statuses());
            }
        }
        cluster.settle();
        cluster.check_agreement();
        let (leader, _) = cluster.elect();
        prop_assert_eq!(cluster.voters(leader), vec![4]);
        for (token, name) in asked {
            let exists = cluster.image(leader).topic_by_name(&name).is_some();
            match cluster.answers.get(&token) {
                Some(answer) if created(answer) => prop_assert!(exists, "{} was acknowledged", name),
                None | Some(Err(Error::RequestTimedOut)) => {}
                Some(_) => prop_assert!(!exists, "{} was refused", name),
            }
        }
    }
}

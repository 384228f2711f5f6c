//! A controller that lost its disk is filled again.

use semel_model::MetadataIndex;

use super::harness::{Cluster, catch_up, create, id, topic};

/// How the follower's disk is lost: what the leader notices of it, and whether it has more to send.
#[derive(Clone, Copy, Debug)]
struct Loss {
    /// Topics before the loss: few are still in the leader's log, many need a snapshot.
    topics: u32,
    /// Whether the leader is told that its messages do not arrive.
    is_noticed: bool,
    /// Whether the leader writes while the follower is away.
    is_busy: bool,
}

#[test]
fn a_follower_that_lost_its_disk_is_filled_again() {
    for at in 0..8 {
        let loss =
            Loss { topics: if at & 1 == 0 { 2 } else { 40 }, is_noticed: at & 2 == 0, is_busy: at & 4 == 0 };
        let (mut cluster, leader) = Cluster::with_broker(3, 19);
        let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let mut token = 0;
        for _ in 0..loss.topics {
            create(&mut cluster, leader, token);
            token += 1;
        }
        catch_up(&mut cluster, leader, lost);
        let before = cluster.nodes[leader].as_ref().unwrap().status();
        assert_eq!(before.first > MetadataIndex(2), loss.topics > 12, "{loss:?}: compacted");
        cluster.lose_disk(lost);
        if loss.is_noticed {
            cluster.nodes[leader].as_mut().unwrap().unreachable(id(lost));
        }
        if loss.is_busy {
            create(&mut cluster, leader, token);
            token += 1;
        }
        cluster.start(lost);
        assert_eq!(cluster.nodes[lost].as_ref().unwrap().status().applied, MetadataIndex(0));
        catch_up(&mut cluster, leader, lost);
        let after = cluster.nodes[leader].as_ref().unwrap().status();
        assert_eq!(after.leadership, before.leadership, "{loss:?}: it disturbed the leader");
        // Its word counts again.
        cluster.crash(other);
        for _ in 0..3 {
            create(&mut cluster, leader, token);
            token += 1;
        }
        cluster.settle();
        cluster.check_agreement();
        // And what it was filled with is all there when the others' leader is gone.
        cluster.crash(leader);
        cluster.elect();
        cluster.settle();
        cluster.check_agreement();
        for (at, node) in cluster.nodes.iter().flatten().enumerate() {
            for token in 0..token {
                let name = format!("t{token}");
                assert!(node.image().topic_by_name(&name).is_some(), "{loss:?}: {name} is lost at {at}");
            }
        }
    }
}

#[test]
fn a_leader_that_lost_its_disk_follows_and_is_filled_again() {
    let (mut cluster, leader) = Cluster::with_broker(3, 23);
    for token in 0..30 {
        create(&mut cluster, leader, token);
    }
    cluster.lose_disk(leader);
    cluster.start(leader);
    let (next, _) = cluster.elect();
    assert_ne!(next, leader, "an empty log must not win");
    catch_up(&mut cluster, next, leader);
    create(&mut cluster, next, 30);
    cluster.settle();
    cluster.check_agreement();
    let image = cluster.nodes[leader].as_ref().unwrap().image();
    assert_eq!(image.topics().count(), 31);
}

fn run_without_a_leader(cluster: &mut Cluster) {
    for _ in 0..300 {
        cluster.round(0);
        let active = cluster.nodes.iter().flatten().filter(|node| node.status().leadership.is_active);
        assert_eq!(active.count(), 0, "a leader without what was acknowledged");
    }
}

/// A topic is on the leader and on one follower alone, and that follower loses its disk.
#[test]
fn a_controller_that_lost_its_disk_elects_nobody() {
    for joins in [false, true] {
        let (mut cluster, leader) = Cluster::with_broker(3, 29);
        let (wiped, behind) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.crash(behind);
        create(&mut cluster, leader, 0);
        cluster.crash(leader);
        cluster.lose_disk(wiped);
        cluster.start_as(wiped, joins);
        cluster.start(behind);
        run_without_a_leader(&mut cluster);
        // Nor does a restart make it forget that it must not vote.
        cluster.crash(wiped);
        cluster.start_as(wiped, joins);
        run_without_a_leader(&mut cluster);

        cluster.start(leader);
        assert_eq!(cluster.elect().0, leader);
        cluster.settle();
        cluster.crash(leader);
        let (next, _) = cluster.elect();
        assert!(cluster.nodes[next].as_ref().unwrap().image().topic_by_name("t0").is_some());
    }
}

#[test]
fn controllers_that_have_set_their_logs_aside_found_no_second_cluster() {
    let mut cluster = Cluster::new(3, 37);
    cluster.elect();
    (0..3).for_each(|at| cluster.lose_disk(at));
    for at in 0..3 {
        cluster.start(at);
        cluster.nodes[at].as_mut().unwrap().has_lost_a_log();
    }
    run_without_a_leader(&mut cluster);
}

/// The old leader does not know of its successor, whose one follower forgets that too.
#[test]
fn a_controller_that_lost_its_disk_helps_no_deposed_leader() {
    for joins in [false, true] {
        let (mut cluster, old) = Cluster::with_broker(3, 31);
        // It stands still, and so does not notice that nobody answers.
        let paused = cluster.nodes[old].take();
        let new = loop {
            cluster.round(0);
            let is_active = |at: &usize| {
                cluster.nodes[*at].as_ref().is_some_and(|node| node.status().leadership.is_active)
            };
            if let Some(new) = (0..3).find(is_active) {
                break new;
            }
            assert!(cluster.tick < 1000, "no successor");
        };
        create(&mut cluster, new, 0);
        let wiped = 3 - old - new;
        cluster.crash(new);
        cluster.lose_disk(wiped);
        cluster.wire.clear();
        cluster.nodes[old] = paused;
        cluster.start_as(wiped, joins);
        cluster.request(old, topic("of-the-old".to_owned()), 1);
        cluster.rounds(300);
        assert!(!matches!(cluster.answers.get(&1), Some(Ok(_))), "{:?}", cluster.answers.get(&1));

        cluster.start(new);
        let (leader, _) = cluster.elect();
        cluster.settle();
        cluster.check_agreement();
        assert!(cluster.nodes[leader].as_ref().unwrap().image().topic_by_name("t0").is_some());
    }
}

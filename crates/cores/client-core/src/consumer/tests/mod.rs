//! Several consumers and the coordinator's own decisions in one thread, with a network that loses, delays and repeats.

mod coordinator;
mod properties;
mod world;

use bytes::Bytes;
use semel_model::Millis;

use self::world::World;
use super::*;

fn topics() -> Subscription {
    Subscription::topics(["t", "u"])
}

fn grouped(protocol: GroupProtocol) -> Config {
    Config {
        group_id: Some("g".into()),
        protocol,
        auto_commit: Some(Millis(500)),
        max_poll_interval: Millis(20_000),
        session_timeout: Millis(10_000),
        heartbeat_interval: Millis(1000),
        topics_interval: Millis(5000),
        buffer_bytes: 4096,
        isolation: Isolation::ReadCommitted,
        request_timeout: Millis(5000),
        ..Config::default()
    }
}

fn protocols() -> [GroupProtocol; 6] {
    [
        GroupProtocol::Coordinator { assignor: None },
        GroupProtocol::classic(&[Strategy::Range]),
        GroupProtocol::classic(&[Strategy::RoundRobin]),
        GroupProtocol::classic(&[Strategy::Sticky]),
        GroupProtocol::classic(&[Strategy::CooperativeSticky]),
        GroupProtocol::classic(&[Strategy::CooperativeSticky, Strategy::Range]),
    ]
}

fn held(world: &World) -> Vec<usize> {
    world.members.values().map(|member| member.consumer.assignment().len()).collect()
}

#[test]
fn members_share_and_take_over_by_every_protocol() {
    for protocol in protocols() {
        let name = format!("{protocol:?}");
        let mut world = World::new(1, grouped(protocol), &[("t", 4), ("u", 2)]);
        world.start(0, topics());
        world.run(20_000);
        assert_eq!(held(&world), [6], "{name}");
        world.start(1, topics());
        world.start(2, topics());
        world.run(30_000);
        let shares = held(&world);
        assert!(shares.iter().sum::<usize>() == 6 && !shares.contains(&0), "{name}: {shares:?}");
        // One says good-bye, one does not.
        world.close(0);
        world.crash(1);
        world.write(20);
        world.run(60_000);
        assert!(world.members[&0].closed, "{name}");
        assert_eq!(held(&world), [0, 6], "{name}");
        world.crash(0);
        world.check_settles();
    }
}

#[test]
fn who_is_stuck_loses_its_partitions_and_is_told_so() {
    for protocol in protocols() {
        let mut world = World::new(2, grouped(protocol), &[("t", 2)]);
        world.start(0, Subscription::topics(["t"]));
        world.run(10_000);
        world.members.get_mut(&0).unwrap().handling = Millis(100_000);
        world.write(5);
        world.run(10_000);
        world.start(1, Subscription::topics(["t"]));
        world.run(50_000);
        // Not even its commit is taken, and it says why.
        let stuck = &mut world.members.get_mut(&0).unwrap().consumer;
        assert_eq!(stuck.assignment().len(), 0);
        let refused = stuck.commit(Timestamp(0), None).unwrap_err();
        assert!(matches!(refused, CommitError::Lost { .. }), "{refused}");
        assert_eq!(held(&world), [0, 2]);
        world.check_settles();
        assert_eq!(held(&world), [1, 1]);
    }
}

#[test]
fn a_static_member_that_starts_again_finds_its_place() {
    let config = |name: &str, protocol: &GroupProtocol| Config {
        instance_id: Some(name.into()),
        ..grouped(protocol.clone())
    };
    for protocol in protocols() {
        let mut world = World::new(3, config("one", &protocol), &[("t", 4)]);
        world.start(0, Subscription::topics(["t"]));
        world.config = config("two", &protocol);
        world.start(1, Subscription::topics(["t"]));
        world.run(30_000);
        assert_eq!(held(&world), [2, 2]);
        let had = world.members[&1].consumer.assignment().clone();
        world.close(1);
        world.run(3000);
        assert!(world.members[&1].closed);
        // Nobody has taken what it left.
        assert_eq!(held(&world), [2, 0]);
        world.start(1, Subscription::topics(["t"]));
        world.run(5000);
        assert_eq!(world.members[&1].consumer.assignment(), &had, "{protocol:?}");
        world.check_settles();
    }
}

#[test]
fn a_static_leader_that_starts_again_notices_new_partitions_of_every_member() {
    let config = |name: &str| Config {
        instance_id: Some(name.into()),
        ..grouped(GroupProtocol::classic(&[Strategy::Range]))
    };
    // Before its first regular look at the topics, and after it.
    for (grown, after, expected) in [("t", 2000, [2, 1]), ("u", 2000, [1, 2]), ("u", 20_000, [1, 2])] {
        let mut world = World::new(3, config("leader"), &[("t", 1), ("u", 1)]);
        world.start(0, Subscription::topics(["t"]));
        world.run(10_000);
        world.config = config("other");
        world.start(1, Subscription::topics(["u"]));
        world.run(20_000);
        world.close(0);
        world.run(2000);
        world.config = config("leader");
        world.start(0, Subscription::topics(["t"]));
        world.run(after);
        assert_eq!(held(&world), [1, 1]);
        world.add_partition(grown);
        world.run(30_000);
        assert_eq!(held(&world), expected, "{grown} after {after} ms");
    }
}

#[test]
fn only_what_was_read_can_be_committed_and_a_seek_goes_back() {
    let config = Config { auto_commit: None, ..grouped(GroupProtocol::Coordinator { assignor: None }) };
    let mut world = World::new(4, config, &[("t", 1)]);
    let of = TopicPartition::new("t", 0);
    world.start(0, Subscription::Partitions([of.clone()].into()));
    world.run(10_000);
    let now = world.now;
    let consumer = &mut world.members.get_mut(&0).unwrap().consumer;
    let position = consumer.position(&of).unwrap();
    assert_eq!(consumer.lag(&of), Some(0));
    let commit = |consumer: &mut Consumer, partition: &TopicPartition, offset: Offset| {
        consumer.commit(now, Some([(partition.clone(), offset.into())].into()))
    };
    let other = TopicPartition::new("t", 1);
    assert_eq!(
        commit(consumer, &other, Offset(0)),
        Err(CommitError::NotAssigned { partition: other.clone() })
    );
    let offset = position.next();
    assert_eq!(
        commit(consumer, &of, offset),
        Err(CommitError::NotRead { partition: of.clone(), offset, position })
    );
    commit(consumer, &of, position).unwrap();
    world.run(1000);
    assert_eq!(world.committed()[&of], position);
    // An old position is passed over; one that was sought is not.
    let now = world.now;
    let consumer = &mut world.members.get_mut(&0).unwrap().consumer;
    consumer.commit(now, Some([(of.clone(), Offset(1).into())].into())).unwrap();
    world.run(1000);
    assert_eq!(world.committed()[&of], position);
}

#[test]
fn without_a_position_and_a_reset_the_user_is_asked() {
    let config = Config { reset: Reset::Fail, ..grouped(GroupProtocol::Coordinator { assignor: None }) };
    let mut world = World::new(5, config, &[("t", 1)]);
    world.start(0, Subscription::topics(["t"]));
    world.run(10_000);
    let member = world.members.get_mut(&0).unwrap();
    let errors: Vec<String> = member.errors.drain(..).map(|error| error.to_string()).collect();
    assert_eq!(
        errors,
        [
            "the group has no committed offset for t-0; seek to an offset, or configure a reset policy other than Fail"
        ]
    );
    member.consumer.seek(&TopicPartition::new("t", 0), Seek::To(At::Beginning)).unwrap();
    world.check_settles();
}

#[test]
fn a_pattern_finds_its_topics() {
    for protocol in protocols() {
        let mut world = World::new(6, grouped(protocol), &[("t", 2), ("u", 1), ("vain", 1)]);
        world.start(0, Subscription::Pattern("[a-z]".into()));
        world.run(20_000);
        assert_eq!(held(&world), [3]);
        world.add_partition("u");
        world.run(20_000);
        assert_eq!(held(&world), [4]);
    }
}

/// Partitions `0..count` of `t`, by hand.
fn by_hand(count: i32) -> Subscription {
    Subscription::Partitions((0..count).map(|at| TopicPartition::new("t", at)).collect())
}

#[test]
fn a_seek_before_the_position_is_known_leaves_the_others_theirs() {
    let mut world = World::new(7, grouped(GroupProtocol::Coordinator { assignor: None }), &[("t", 3)]);
    world.start(0, by_hand(3));
    // One request asks for all three.
    let consumer = &mut world.members.get_mut(&0).unwrap().consumer;
    consumer.seek(&TopicPartition::new("t", 1), Seek::To(At::Beginning)).unwrap();
    world.check_settles();
}

#[test]
fn a_damaged_batch_is_told_of_and_never_passed_over() {
    let mut world = World::new(8, grouped(GroupProtocol::Coordinator { assignor: None }), &[("t", 1)]);
    let of = TopicPartition::new("t", 0);
    let at = world.spoil(&of, 3);
    world.start(0, by_hand(1));
    world.run(10_000);
    let errors = &world.members[&0].errors;
    assert!(errors.len() > 1 && matches!(errors[0], Error::Corrupt { .. }), "{errors:?}");
    assert!(world.committed()[&of] <= at);
    world.spoil(&of, 3);
    world.check_settles();
}

#[test]
fn what_the_user_committed_is_not_taken_back_by_what_the_consumer_commits() {
    let mut world = World::new(9, grouped(GroupProtocol::Coordinator { assignor: None }), &[("t", 1)]);
    world.start(0, by_hand(1));
    world.members.get_mut(&0).unwrap().handling = Millis(10_000);
    world.run(100);
    let of = TopicPartition::new("t", 0);
    let position = world.members[&0].consumer.position(&of).unwrap();
    assert!(position > Offset(0));
    world.commit(0);
    world.run(2000);
    assert_eq!(world.committed()[&of], position);
}

#[test]
fn who_does_not_come_back_after_an_error_loses_its_partitions() {
    let config = Config { reset: Reset::Fail, ..grouped(GroupProtocol::Coordinator { assignor: None }) };
    let mut world = World::new(10, config, &[("t", 2)]);
    world.start(0, Subscription::topics(["t"]));
    world.members.get_mut(&0).unwrap().handling = Millis(100_000);
    world.run(10_000);
    assert_eq!((world.members[&0].errors.len(), held(&world)), (1, vec![2]));
    world.run(20_000);
    assert_eq!(held(&world), [0]);
}

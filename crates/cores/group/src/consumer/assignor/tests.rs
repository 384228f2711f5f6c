use proptest::prelude::*;
use semel_model::TopicId;

use super::*;

type Topics = BTreeMap<TopicId, i32>;
type Subscriptions = BTreeMap<MemberId, Arc<BTreeSet<TopicId>>>;
type Shares = BTreeMap<MemberId, Partitions>;

fn topic(number: u8) -> TopicId {
    TopicId::from_bytes([number + 1; 16])
}

fn run(assignor: Assignor, subscriptions: &Subscriptions, topics: &Topics, before: &Shares) -> Shares {
    let members = subscriptions
        .iter()
        .map(|(id, topics)| {
            let subscriber =
                Subscriber { instance_id: None, topics: Arc::clone(topics), assigned: before.get(id) };
            (id.clone(), subscriber)
        })
        .collect();
    assignor.assign(&members, topics)
}

/// Each partition that has a subscriber, once, and at a subscriber.
fn check_complete(subscriptions: &Subscriptions, topics: &Topics, shares: &Shares) {
    let mut wanted: Vec<TopicPartition> = topics
        .iter()
        .filter(|(id, _)| subscriptions.values().any(|topics| topics.contains(id)))
        .flat_map(|(id, count)| partitions(*id, *count))
        .collect();
    let mut given: Vec<TopicPartition> = shares.values().flatten().copied().collect();
    wanted.sort();
    given.sort();
    assert_eq!(given, wanted);
    assert_eq!(shares.len(), subscriptions.len());
    for (id, share) in shares {
        assert!(share.iter().all(|of| subscriptions[id].contains(&of.topic)), "{id} is not subscribed");
    }
}

/// No single move makes two members more equal.
fn check_balanced(subscriptions: &Subscriptions, shares: &Shares) {
    for (from, share) in shares {
        for (to, less) in shares.iter().filter(|(_, less)| less.len() + 1 < share.len()) {
            let movable = share.iter().find(|of| subscriptions[to].contains(&of.topic));
            assert_eq!(movable, None, "{from} has {}, {to} {}", share.len(), less.len());
        }
    }
}

fn moved(before: &Shares, after: &Shares) -> usize {
    after
        .iter()
        .map(|(id, share)| share.iter().filter(|of| !before.get(id).is_some_and(|b| b.contains(of))).count())
        .sum()
}

fn subscriptions() -> impl Strategy<Value = Subscriptions> {
    let topics = || proptest::collection::btree_set((0_u8..6).prop_map(topic), 0..6).prop_map(Arc::new);
    let members = || proptest::collection::btree_set(0_u8..12, 1..9);
    let alike = (members(), topics())
        .prop_map(|(ids, topics)| ids.into_iter().map(|id| (name(id), Arc::clone(&topics))).collect());
    let mixed = (members(), proptest::collection::vec(topics(), 12)).prop_map(|(ids, topics)| {
        ids.into_iter().map(|id| (name(id), Arc::clone(&topics[usize::from(id)]))).collect()
    });
    prop_oneof![alike, mixed]
}

fn name(number: u8) -> MemberId {
    format!("m{number:02}").into()
}

fn topics() -> impl Strategy<Value = Topics> {
    proptest::collection::btree_map((0_u8..6).prop_map(topic), 0_i32..14, 0..6)
}

proptest! {
    #[test]
    fn uniform_is_complete_balanced_and_moves_little(
        first in (subscriptions(), topics()),
        second in (subscriptions(), topics()),
    ) {
        let mut before = Shares::new();
        for (subscriptions, topics) in [first, second] {
            let after = run(Assignor::Uniform, &subscriptions, &topics, &before);
            check_complete(&subscriptions, &topics, &after);
            check_balanced(&subscriptions, &after);
            let again = run(Assignor::Uniform, &subscriptions, &topics, &after);
            prop_assert_eq!(&again, &after, "a second time moved something");

            let alike = subscriptions.values().all(|topics| Some(topics) == subscriptions.values().next());
            if alike {
                // What must move: partitions without an owner, and what lies above a fair share.
                let valid = |id: &MemberId| {
                    let mut had = before.get(id).cloned().unwrap_or_default();
                    had.retain(|of| subscriptions[id].contains(&of.topic) && of.partition.0 < topics.get(&of.topic).copied().unwrap_or(0));
                    had.len()
                };
                let total: usize = after.values().map(BTreeSet::len).sum();
                let (each, mut larger) = (total / subscriptions.len(), total % subscriptions.len());
                let mut had: Vec<usize> = subscriptions.keys().map(valid).collect();
                had.sort_by(|a, b| b.cmp(a));
                let stay: usize = had.into_iter().map(|had| {
                    let share = each + usize::from(larger > 0);
                    larger = larger.saturating_sub(1);
                    had.min(share)
                }).sum();
                prop_assert_eq!(moved(&before, &after), total - stay);
            }
            before = after;
        }
    }

    #[test]
    fn range_is_complete_and_keeps_numbers_together(
        subscriptions in subscriptions(), count in 0_i32..14,
    ) {
        let topics: Topics = (0..6).map(|number| (topic(number), count)).collect();
        let shares = run(Assignor::Range, &subscriptions, &topics, &Shares::new());
        check_complete(&subscriptions, &topics, &shares);
        if subscriptions.values().all(|topics| Some(topics) == subscriptions.values().next()) {
            for share in shares.values() {
                let numbers = |id| share.iter().filter(|of| of.topic == id).map(|of| of.partition).collect::<Vec<_>>();
                let mut of_each = share.iter().map(|of| of.topic).collect::<BTreeSet<_>>().into_iter().map(numbers);
                let first = of_each.next();
                prop_assert!(of_each.all(|other| Some(other) == first));
            }
        }
    }
}

#[test]
fn static_members_keep_their_range_under_a_new_member_id() {
    let topics = Topics::from([(topic(0), 5)]);
    let subscribed = Arc::new(BTreeSet::from([topic(0)]));
    let (one, two) = (InstanceId::from("one"), InstanceId::from("two"));
    let shares = |ids: [(&str, Option<&InstanceId>); 3]| -> Vec<(String, usize)> {
        let members = ids
            .into_iter()
            .map(|(id, instance_id)| {
                (id.into(), Subscriber { instance_id, topics: Arc::clone(&subscribed), assigned: None })
            })
            .collect();
        let shares = Assignor::Range.assign(&members, &topics);
        let first = |share: &Partitions| share.first().map_or(9, |of| of.partition.0 as usize);
        shares.iter().map(|(id, share)| (id.to_string(), first(share))).collect()
    };
    let expected = |a: &str, b: &str, c: &str| vec![(a.to_owned(), 0), (b.to_owned(), 2), (c.to_owned(), 4)];
    assert_eq!(shares([("a", Some(&one)), ("b", Some(&two)), ("c", None)]), expected("a", "b", "c"));
    let mut after = shares([("z", Some(&one)), ("b", Some(&two)), ("c", None)]);
    after.sort_by_key(|(_, first)| *first);
    assert_eq!(after, expected("z", "b", "c"));
}

/// The sizes that a coordinator must carry; the time is bounded by the test run's patience, the moves are exact.
#[test]
fn large_groups_move_only_what_a_newcomer_needs() {
    for (members, topic_count, partitions) in [(10_u32, 10_u8, 100), (1000, 100, 100)] {
        let topics: Topics = (0..topic_count).map(|number| (topic(number), partitions)).collect();
        let all = Arc::new(topics.keys().copied().collect::<BTreeSet<_>>());
        let mut subscriptions: Subscriptions =
            (0..members).map(|id| (format!("m{id:04}").into(), Arc::clone(&all))).collect();
        let before = run(Assignor::Uniform, &subscriptions, &topics, &Shares::new());
        subscriptions.insert("new".into(), Arc::clone(&all));
        let after = run(Assignor::Uniform, &subscriptions, &topics, &before);
        check_complete(&subscriptions, &topics, &after);
        let share = (i32::from(topic_count) * partitions) as usize / subscriptions.len();
        assert_eq!(moved(&before, &after), share);

        // One with another subscription: the general way.
        let some = Arc::new(topics.keys().take(5).copied().collect::<BTreeSet<_>>());
        subscriptions.insert("other".into(), some);
        let last = run(Assignor::Uniform, &subscriptions, &topics, &after);
        check_complete(&subscriptions, &topics, &last);
        check_balanced(&subscriptions, &last);
        assert!(moved(&after, &last) <= share + 1, "{}", moved(&after, &last));
    }
}

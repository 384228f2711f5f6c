//! What every strategy promises, and where each puts partitions.

use expect_test::{Expect, expect};
use proptest::{prelude::*, strategy::Strategy as Strategy_};

use super::{Strategy, *};

type Members = BTreeMap<Arc<str>, Subscriber>;

fn topics(of: &[(&str, i32)]) -> BTreeMap<Arc<str>, i32> {
    of.iter().map(|(topic, count)| (Arc::from(*topic), *count)).collect()
}

fn members(of: &[(&str, &[&str])]) -> Members {
    let subscriber = |topics: &[&str]| Subscriber {
        topics: topics.iter().map(|topic| Arc::from(*topic)).collect(),
        generation: -1,
        ..Subscriber::default()
    };
    of.iter().map(|(id, topics)| (Arc::from(*id), subscriber(topics))).collect()
}

fn check(strategy: Strategy, members: &Members, topics: &BTreeMap<Arc<str>, i32>, expected: Expect) {
    let parts = strategy.assign(members, topics);
    expected.assert_eq(&parts.iter().map(|(id, part)| format!("{id} {part:?}\n")).collect::<String>());
}

#[test]
fn each_strategy_has_its_way() {
    let members = members(&[("m1", &["a", "b"]), ("m2", &["a", "b"]), ("m3", &["b"])]);
    let topics = topics(&[("a", 3), ("b", 4)]);
    check(
        Strategy::Range,
        &members,
        &topics,
        expect![[r#"
            m1 {a-0, a-1, b-0, b-1}
            m2 {a-2, b-2}
            m3 {b-3}
        "#]],
    );
    check(
        Strategy::RoundRobin,
        &members,
        &topics,
        expect![[r#"
            m1 {a-0, a-2, b-2}
            m2 {a-1, b-0, b-3}
            m3 {b-1}
        "#]],
    );
    check(
        Strategy::Sticky,
        &members,
        &topics,
        expect![[r#"
            m1 {a-0, a-2, b-3}
            m2 {a-1, b-1}
            m3 {b-0, b-2}
        "#]],
    );
}

/// Members come and go; each tells what it had.
fn rebalance(strategy: Strategy, members: &mut Members, topics: &BTreeMap<Arc<str>, i32>, generation: i32) {
    let parts = strategy.assign(members, topics);
    for (id, member) in members {
        let part = parts[id].clone();
        member.user_data = strategy.user_data(&part, generation);
        member.owned = part;
        member.generation = generation;
    }
}

fn settle(strategy: Strategy, members: &mut Members, topics: &BTreeMap<Arc<str>, i32>, generation: &mut i32) {
    // One round takes partitions away, the next gives them.
    for _ in 0..2 {
        *generation += 1;
        rebalance(strategy, members, topics, *generation);
    }
}

fn strategies() -> impl Strategy_<Value = Strategy> {
    prop::sample::select(vec![
        Strategy::Range,
        Strategy::RoundRobin,
        Strategy::Sticky,
        Strategy::CooperativeSticky,
    ])
}

proptest! {
    #[test]
    fn everything_wanted_has_one_owner_who_wants_it(
        strategy in strategies(),
        subscriptions in prop::collection::vec(prop::collection::btree_set(0_usize..4, 0..4), 1..8),
        counts in prop::collection::vec(0_i32..9, 4),
        leaves in 0_usize..8,
    ) {
        const TOPICS: [&str; 4] = ["a", "b", "c", "d"];
        let topics: BTreeMap<Arc<str>, i32> =
            TOPICS.iter().zip(&counts).map(|(topic, count)| (Arc::from(*topic), *count)).collect();
        let mut members: Members = subscriptions
            .iter()
            .enumerate()
            .map(|(at, wanted)| {
                let topics = wanted.iter().map(|topic| Arc::from(TOPICS[*topic])).collect();
                (Arc::from(format!("m{at}")), Subscriber { topics, generation: -1, ..Subscriber::default() })
            })
            .collect();
        let mut generation = 0;
        for round in 0..2 {
            if round == 1 && members.len() > 1 {
                members.remove(format!("m{leaves}").as_str());
            }
            settle(strategy, &mut members, &topics, &mut generation);
            let mut owners = BTreeMap::new();
            for (id, member) in &members {
                for partition in &member.owned {
                    prop_assert!(member.topics.contains(&partition.topic), "{id} did not ask for {partition}");
                    prop_assert_eq!(owners.insert(partition.clone(), id.clone()), None);
                }
            }
            let wanted = |topic: &Arc<str>| members.values().any(|member| member.topics.contains(topic));
            let expected = all(&topics).filter(|partition| wanted(&partition.topic)).count();
            prop_assert_eq!(owners.len(), expected);
        }
    }

    #[test]
    fn sticky_shares_are_equal_and_little_moves(
        is_cooperative in any::<bool>(),
        count in 1_i32..60,
        before in 1_usize..9,
    ) {
        let strategy = if is_cooperative { Strategy::CooperativeSticky } else { Strategy::Sticky };
        let topics = topics(&[("a", count)]);
        let ids: Vec<String> = (0..=before).map(|at| format!("m{at}")).collect();
        let all: Vec<(&str, &[&str])> = ids.iter().map(|id| (&**id, &["a"][..])).collect();
        let mut few = members(&all[..before]);
        let mut generation = 0;
        settle(strategy, &mut few, &topics, &mut generation);
        let held = |members: &Members| -> BTreeMap<TopicPartition, Arc<str>> {
            let each = members.iter().flat_map(|(id, one)| one.owned.iter().map(|of| (of.clone(), id.clone())));
            each.collect()
        };
        let earlier = held(&few);
        let newcomer = members(&all[before..]);
        few.extend(newcomer);
        settle(strategy, &mut few, &topics, &mut generation);
        let sizes: Vec<usize> = few.values().map(|member| member.owned.len()).collect();
        prop_assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1, "{sizes:?}");
        let moved = held(&few).iter().filter(|(of, id)| earlier[*of] != **id).count();
        // Only what the newcomer gets.
        prop_assert_eq!(moved, few.values().last().unwrap().owned.len().min(moved));
        prop_assert!(moved <= count as usize / (before + 1) + 1);
    }
}

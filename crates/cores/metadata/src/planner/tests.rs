//! What holds of every plan, and a few plans to look at.

use std::collections::{BTreeMap, BTreeSet};

use expect_test::expect;
use proptest::prelude::*;

use super::{Broker, Layout, Move, Partition};

fn brokers(racks: &[&str]) -> Vec<Broker> {
    let broker = |(id, rack): (i32, &&str)| Broker { id, rack: (*rack).to_owned(), live: true };
    (1..).zip(racks).map(broker).collect()
}

fn partition(index: i32, replicas: &[i32], bytes: u64) -> Partition {
    let (replicas, in_sync) = (replicas.to_vec(), replicas.to_vec());
    Partition { topic: "t".to_owned(), index, replicas, in_sync, bytes, moving: false }
}

fn shown(moves: &[Move]) -> String {
    let line =
        |one: &Move| format!("{}-{} {:?} -> {:?} {} B\n", one.topic, one.index, one.from, one.to, one.bytes);
    moves.iter().map(line).collect()
}

fn racks(layout: &Layout, replicas: &[i32]) -> usize {
    let rack = |id: &i32| layout.brokers.iter().find(|broker| broker.id == *id).map(|broker| &*broker.rack);
    replicas.iter().map(rack).collect::<BTreeSet<_>>().len()
}

/// Replicas and preferred leaders of the live brokers.
fn counts(layout: &Layout) -> (Vec<usize>, Vec<usize>) {
    let live: BTreeSet<i32> = layout.brokers.iter().filter(|one| one.live).map(|one| one.id).collect();
    let loads = layout.loads();
    let live = loads.iter().filter(|(id, _)| live.contains(id));
    live.map(|(_, load)| (load.replicas, load.leaders)).unzip()
}

fn difference(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

/// Up to 7 brokers in up to 4 racks, 40 partitions with 1 to 3 replicas anywhere.
fn layouts(racks: &'static [&'static str], all_live: bool) -> impl Strategy<Value = Layout> {
    let broker = (prop::sample::select(racks), prop::bool::weighted(0.8));
    let brokers = prop::collection::vec(broker, 1..8).prop_map(move |drawn| {
        let broker = |(id, (rack, live)): (i32, (&str, bool))| Broker {
            id,
            rack: rack.to_owned(),
            live: live || all_live,
        };
        (1..).zip(drawn).map(broker).collect::<Vec<_>>()
    });
    brokers.prop_flat_map(|brokers| {
        let ids: Vec<i32> = brokers.iter().map(|one| one.id).collect();
        let most = ids.len().min(3);
        let replicas = prop::sample::subsequence(ids, 1..=most).prop_shuffle();
        let drawn = prop::collection::vec((replicas, 0_u64..1000, prop::bool::weighted(0.1)), 0..40);
        drawn.prop_map(move |drawn| {
            let partition = |(index, (replicas, bytes, moving)): (i32, (Vec<i32>, u64, bool))| Partition {
                moving,
                ..partition(index, &replicas, bytes)
            };
            Layout { brokers: brokers.clone(), partitions: (0..).zip(drawn).map(partition).collect() }
        })
    })
}

/// What must hold of each move by itself.
fn check_moves(layout: &Layout, moves: &[Move]) -> Result<(), TestCaseError> {
    let live: BTreeMap<i32, bool> = layout.brokers.iter().map(|one| (one.id, one.live)).collect();
    for one in moves {
        let distinct: BTreeSet<i32> = one.to.iter().copied().collect();
        prop_assert_eq!(distinct.len(), one.to.len(), "two replicas on one broker: {:?}", one);
        for new in one.to.iter().filter(|id| !one.from.contains(id)) {
            prop_assert!(live[new], "a replica goes to a broker that does not live: {:?}", one);
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn a_rebalance_is_whole_and_final(layout in layouts(&["", "a", "b", "c"], false)) {
        let moves = layout.rebalance();
        check_moves(&layout, &moves)?;
        for one in &moves {
            prop_assert_eq!(one.from.len(), one.to.len());
            prop_assert!(racks(&layout, &one.to) >= racks(&layout, &one.from));
        }
        let after = layout.after(&moves);
        prop_assert_eq!(after.rebalance(), vec![]);
        let live = layout.brokers.iter().filter(|one| one.live);
        let live_racks = live.map(|one| &*one.rack).collect::<BTreeSet<_>>().len();
        for (before, partition) in layout.partitions.iter().zip(&after.partitions) {
            if before.moving {
                prop_assert_eq!(before, partition);
            } else if partition.replicas.iter().all(|id| layout.brokers.iter().any(|one| one.id == *id && one.live)) {
                prop_assert_eq!(racks(&layout, &partition.replicas), partition.replicas.len().min(live_racks));
            }
        }
    }

    #[test]
    fn without_racks_brokers_are_even_and_nothing_is_copied_for_nothing(mut layout in layouts(&[""], true)) {
        for partition in &mut layout.partitions {
            partition.moving = false;
        }
        let moves = layout.rebalance();
        let (mut before, _) = counts(&layout);
        let (after, _) = counts(&layout.after(&moves));
        prop_assert!(difference(&after) <= 1, "{:?} became {:?}", before, after);
        // The fewest copies that lead there: the fullest brokers keep one more than the others.
        before.sort_unstable_by(|a, b| b.cmp(a));
        let (all, count) = (before.iter().sum::<usize>(), before.len());
        let keeps = |at: usize| all / count + usize::from(at < all % count);
        let fewest: usize = before.iter().enumerate().map(|(at, had)| had.saturating_sub(keeps(at))).sum();
        let copied = |one: &Move| one.to.iter().filter(|id| !one.from.contains(id)).count();
        prop_assert_eq!(moves.iter().map(copied).sum::<usize>(), fewest);
    }

    #[test]
    fn a_drained_broker_holds_nothing(layout in layouts(&["", "a", "b"], false), at in any::<prop::sample::Index>()) {
        let broker = layout.brokers[at.index(layout.brokers.len())].id;
        let others = layout.brokers.iter().filter(|one| one.live && one.id != broker).count();
        match layout.drain(broker) {
            Ok(moves) => {
                check_moves(&layout, &moves)?;
                prop_assert!(moves.iter().all(|one| one.from.contains(&broker) && one.from.len() == one.to.len()));
                prop_assert_eq!(layout.after(&moves).loads()[&broker].replicas, 0);
            }
            Err(error) => prop_assert!(error.needed > others),
        }
    }

    #[test]
    fn a_topic_gets_the_replicas_it_is_to_have(layout in layouts(&["", "a", "b"], false), factor in 1_usize..4) {
        match layout.resize("t", factor) {
            Ok(moves) => {
                check_moves(&layout, &moves)?;
                for partition in layout.after(&moves).partitions {
                    prop_assert_eq!(partition.replicas.len(), factor);
                }
                for one in &moves {
                    let kept = one.to.iter().filter(|id| one.from.contains(id)).count();
                    prop_assert_eq!(kept, one.from.len().min(factor), "a replica was moved: {:?}", one);
                }
            }
            Err(error) => prop_assert!(error.needed == factor),
        }
    }
}

#[test]
fn a_new_broker_takes_the_smallest_partitions_and_its_share_of_leaders() {
    let partitions = (0..6).map(|at| {
        partition(at, if at % 2 == 0 { &[1, 2] } else { &[2, 1] }, 100 * (6 - u64::from(at.unsigned_abs())))
    });
    let layout = Layout { brokers: brokers(&["", "", ""]), partitions: partitions.collect() };
    let moves = layout.rebalance();
    expect![[r#"
        t-2 [1, 2] -> [2, 3] 400 B
        t-3 [2, 1] -> [1, 3] 300 B
        t-4 [1, 2] -> [3, 2] 200 B
        t-5 [2, 1] -> [3, 1] 100 B
    "#]]
    .assert_eq(&shown(&moves));
    assert_eq!(counts(&layout.after(&moves)), (vec![4, 4, 4], vec![2, 2, 2]));
}

#[test]
fn replicas_go_to_racks_that_have_none() {
    let layout = Layout {
        brokers: brokers(&["a", "a", "b", "b"]),
        partitions: vec![partition(0, &[1, 2], 10), partition(1, &[3, 1], 10), partition(2, &[4, 3], 10)],
    };
    expect![[r#"
        t-0 [1, 2] -> [1, 4] 10 B
        t-2 [4, 3] -> [4, 2] 10 B
    "#]]
    .assert_eq(&shown(&layout.rebalance()));
}

#[test]
fn a_drained_leader_is_followed_by_a_replica_that_has_the_data() {
    let layout = Layout {
        brokers: brokers(&["", "", "", ""]),
        partitions: vec![partition(0, &[1, 2], 10), partition(1, &[1, 2], 10), partition(2, &[2, 3], 10)],
    };
    expect![[r#"
        t-0 [1, 2] -> [4, 2] 10 B
        t-1 [1, 2] -> [3, 2] 10 B
    "#]]
    .assert_eq(&shown(&layout.drain(1).unwrap()));
    let few = Layout { brokers: brokers(&["", ""]), ..layout };
    assert_eq!(few.drain(1).unwrap_err().to_string(), "t-0 needs 2 brokers, but only 1 can host it");
}

#[test]
fn replicas_of_least_use_go_first() {
    let mut layout = Layout {
        brokers: brokers(&["a", "a", "b", "b"]),
        partitions: vec![
            partition(0, &[1, 2, 3], 10),
            partition(1, &[1, 3, 4], 10),
            partition(2, &[4, 1, 2], 10),
        ],
    };
    layout.partitions[1].in_sync = vec![1, 4];
    layout.brokers[3].live = false;
    expect![[r#"
        t-0 [1, 2, 3] -> [1, 3] 0 B
        t-1 [1, 3, 4] -> [1, 3] 0 B
        t-2 [4, 1, 2] -> [1, 2] 0 B
    "#]]
    .assert_eq(&shown(&layout.resize("t", 2).unwrap()));
    assert!(layout.resize("t", 4).is_err());
}

//! Clients, timers and takeovers in any order.

use std::collections::BTreeMap;

use proptest::prelude::*;
use semel_model::Millis;

use crate::{Config, testing::World};

/// What may happen next. A static member (`s`) and three others.
fn line() -> impl Strategy<Value = String> {
    let who = prop_oneof![Just("a"), Just("b"), Just("c"), Just("s")];
    let what = prop_oneof![
        6 => Just("join"),
        6 => Just("sync all"),
        2 => Just("beat"),
        3 => Just("commit t-0=1"),
        1 => Just("leave"),
        1 => Just("forget"),
    ];
    let client = (who, what).prop_map(|(who, what)| match (who, what) {
        ("s", "join") => "s join i=1".to_owned(),
        _ => format!("{who} {what}"),
    });
    let producer = (0..3_i64, 0..2_i16, 0..2_i32).prop_flat_map(|(producer, epoch, partition)| {
        prop_oneof![
            Just(format!("txn {producer} e={epoch} - t-{partition}=7")),
            Just(format!("txn {producer} e={epoch} - t-{partition}=8 late")),
            Just(format!("commit-txn {producer} e={epoch}")),
            Just(format!("abort-txn {producer} e={epoch}")),
        ]
    });
    prop_oneof![
        12 => client,
        4 => prop_oneof![Just(10), Just(3000), Just(4000), Just(11_000)].prop_map(|ms| format!("wait {ms}")),
        2 => producer,
        1 => prop_oneof![Just("commit t-1=2"), Just("topics t"), Just("topics"), Just("forget t-1")].prop_map(str::to_owned),
        1 => Just("fail over".to_owned()),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn a_partition_has_one_owner_and_old_generations_commit_nothing(lines in prop::collection::vec(line(), 1..80)) {
        // A group that is forgotten counts its generations anew; here it stays.
        let interval = Millis::from_secs(1_000_000);
        let mut world = World::new(Config { offsets_retention_check_interval: interval, ..Config::default() });
        let mut owners: BTreeMap<(i32, String), String> = BTreeMap::new();
        let mut newest = 0;
        for line in &lines {
            let committing = line.split_once(" commit").map(|(who, _)| who);
            let committing = committing.and_then(|who| world.clients.get(who)).map(|client| client.generation);
            // Replaying the log, and a snapshot, are compared with the state after each line.
            let out = world.run(line);
            for answer in out.lines().skip(1) {
                let Some((who, partitions)) = answer.trim().split_once(": assigned [") else { continue };
                let client = &world.clients[who];
                newest = newest.max(client.generation);
                // A static member keeps its partitions through its lives.
                let id = client.id.as_deref().unwrap();
                let me = if id.starts_with("1-") { "1" } else { id }.to_owned();
                for partition in partitions.trim_end_matches(']').split(',').filter(|one| !one.is_empty()) {
                    let owner = owners.entry((client.generation, partition.to_owned())).or_insert_with(|| me.clone());
                    prop_assert_eq!(&*owner, &me, "two owners of {} in generation {}", partition, client.generation);
                }
            }
            if let Some(generation) = committing
                && out.ends_with(": ok\n")
            {
                prop_assert!(generation >= newest, "generation {generation} committed, {newest} is assigned");
            }
        }
        // Nobody waits for ever.
        world.wait(10 * 60 * 1000);
        prop_assert_eq!(world.driver.parked(), 0);
    }
}

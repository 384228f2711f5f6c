//! Whatever happens, in whatever order: the invariants of [`World`] hold after every step, and in the end all is read.

use proptest::prelude::{Strategy, *};

use super::*;

#[derive(Clone, Debug)]
enum Act {
    Run(i64),
    Start(usize),
    Crash(usize),
    Close(usize),
    /// Its user handles each poll for so long.
    Slow(usize, i64),
    /// Of a hundred answers so many go wrong.
    Trouble(u64),
    FailOver,
    Write,
    Grow,
    /// Its user goes back, commits, or wants its records again.
    Seek(usize),
    Commit(usize),
    Rewind(usize),
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let who = || 0_usize..4;
    let act = prop_oneof![
        10 => prop_oneof![1_i64..20, 1_i64..8000].prop_map(Act::Run),
        4 => who().prop_map(Act::Start),
        1 => who().prop_map(Act::Crash),
        1 => who().prop_map(Act::Close),
        1 => (who(), prop_oneof![1_i64..500, 500_i64..40_000]).prop_map(|(who, time)| Act::Slow(who, time)),
        2 => (0_u64..60).prop_map(Act::Trouble),
        2 => Just(Act::FailOver),
        2 => Just(Act::Write),
        1 => Just(Act::Grow),
        2 => who().prop_map(Act::Seek),
        3 => who().prop_map(Act::Commit),
        1 => who().prop_map(Act::Rewind),
    ];
    proptest::collection::vec(act, 1..40)
}

fn act(world: &mut World, act: &Act) {
    match *act {
        Act::Run(millis) => world.run(millis),
        Act::Start(who) if !world.members.contains_key(&who) => world.start(who, topics()),
        Act::Start(_) => {}
        Act::Crash(who) => world.crash(who),
        Act::Close(who) => world.close(who),
        Act::Slow(who, millis) => {
            if let Some(member) = world.members.get_mut(&who) {
                member.handling = Millis(millis);
            }
        }
        Act::Trouble(percent) => world.trouble = percent,
        Act::FailOver => world.fail_over(),
        Act::Write => world.write(10),
        Act::Grow => world.add_partition("t"),
        Act::Seek(who) => world.seek(who),
        Act::Commit(who) => world.commit(who),
        Act::Rewind(who) => world.rewind(who),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn nothing_is_skipped_shared_or_stuck(protocol in 0_usize..6, seed in any::<u64>(), acts in acts()) {
        let mut world = World::new(seed, grouped(protocols()[protocol].clone()), &[("t", 3), ("u", 2)]);
        world.start(0, topics());
        for one in &acts {
            act(&mut world, one);
        }
        // Those that were closed make room, and somebody is there in the end.
        world.trouble = 0;
        world.run(30_000);
        world.members.retain(|_, member| !member.closed);
        if world.members.is_empty() {
            world.start(9, topics());
        }
        world.check_settles();
    }
}

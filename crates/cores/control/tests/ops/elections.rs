//! Who leads, and who may when nobody in sync can.

use expect_test::expect;
use semel_control::{
    Reply, Request,
    ops::{
        alter_configs::{ConfigOperation, ResourceRef},
        elect_leaders::{BalanceLeaders, ElectLeaders},
        file_settings::RecordFile,
        give_up_replicas::GiveUpReplicas,
    },
};
use semel_metadata::{Configs, DirectoryId, config::FileOwner};
use semel_model::{BrokerEpoch, BrokerId};

use super::bench::{Bench, check};

/// How a broker's earlier life ended.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    InOrder,
    Crash,
    DiskReplaced,
}

/// Another life of a broker, which has caught up with the metadata.
fn restart(bench: &mut Bench, id: i32, end: End) {
    let known = bench.image().broker(BrokerId(id)).unwrap().clone();
    let mut next = Bench::registration(id, known.incarnation.0[0] + 10);
    next.earlier_life_is_gone = true;
    next.broker.directories = match end {
        End::DiskReplaced => [DirectoryId([known.incarnation.0[0]; 16])].into(),
        End::InOrder | End::Crash => known.directories.clone(),
    };
    next.previous_epoch = if end == End::Crash { BrokerEpoch::NONE } else { known.epoch };
    bench.ask(Request::RegisterBroker(next)).unwrap();
    bench.heartbeat(id, |_| {}).unwrap();
}

fn restart_and_report(bench: &mut Bench, id: i32, end: End, durability: &str) {
    restart(bench, id, end);
    let completeness = match (end, durability) {
        (End::InOrder, _) => semel_model::Completeness::Complete,
        (End::Crash, "fsync") => semel_model::Completeness::Unverified,
        (End::Crash | End::DiskReplaced, _) => semel_model::Completeness::Unsynced,
    };
    bench.rejoin(id, completeness);
}

fn elect(bench: &mut Bench, names: &[&str], unclean: bool) -> String {
    let partitions = names.iter().map(|name| bench.first(name)).collect();
    bench.partitions(Request::ElectLeaders(ElectLeaders { partitions, unclean }))
}

/// Brokers with a log directory each, and a topic on three of them that needs two in sync.
fn with_minimum(count: i32) -> Bench {
    let mut bench = Bench::with_brokers(0);
    for id in 1..=count {
        let mut registration = Bench::registration(id, u8::try_from(id).unwrap());
        registration.broker.directories = [DirectoryId([0xd0 + u8::try_from(id).unwrap(); 16])].into();
        bench.ask(Request::RegisterBroker(registration)).unwrap();
        bench.heartbeat(id, |_| {}).unwrap();
    }
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "2");
    bench
}

#[test]
fn the_preferred_replica_leads_when_asked_for() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("a", &[1, 2]);
    bench.topic_on("b", &[3, 2]);
    let mut told = vec![elect(&mut bench, &["a"], false)];
    bench.fence(1);
    told.push(elect(&mut bench, &["a", "b"], false));
    bench.heartbeat(1, |_| {}).unwrap();
    told.push(elect(&mut bench, &["a"], false));
    assert_eq!(bench.isr("a", &[1, 2]), "ok");
    told.push(bench.state("a"));
    // All: those that need none are not answered.
    told.push(elect(&mut bench, &[], false));
    told.push(bench.state("a"));
    told.push(format!("{:?}", elect(&mut bench, &[], false)));
    check(
        &told.join("\n"),
        &expect![[r#"
        ElectionNotNeeded: uwgCxBLTRMuT618HeeZidw-0 does not need an election
        PreferredLeaderNotAvailable: the preferred replica of uwgCxBLTRMuT618HeeZidw-0 is not in sync
        ElectionNotNeeded: NgV0E4UPSjGwz6O7WrWEFg-0 does not need an election
        PreferredLeaderNotAvailable: the preferred replica of uwgCxBLTRMuT618HeeZidw-0 is not in sync
        2 1 [1, 2]
        ok
        1 2 [1, 2]
        """#]],
    );
}

#[test]
fn an_unclean_election_is_only_for_what_nobody_leads() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2]);
    bench.fence(2);
    let mut told = vec![elect(&mut bench, &["t"], true)];
    bench.fence(1);
    told.push(elect(&mut bench, &["t"], true));
    bench.rejoin(2, semel_model::Completeness::Complete);
    told.push(bench.whole_state("t"));
    told.push(elect(&mut bench, &["t"], true));
    told.push(bench.whole_state("t"));
    check(
        &told.join("\n"),
        &expect![[r#"
        ElectionNotNeeded: uwgCxBLTRMuT618HeeZidw-0 does not need an election
        EligibleLeadersNotAvailable: no replica of uwgCxBLTRMuT618HeeZidw-0 is online
        - 1 [1] of [1, 2]
        ok
        2 2 [2] of [1, 2]"#]],
    );
}

#[test]
fn leaderships_go_back_by_themselves() {
    let mut bench = Bench::with_brokers(2);
    for name in ["a", "b", "c"] {
        bench.topic_on(name, &[1, 2]);
    }
    bench.topic_on("d", &[2, 1]);
    bench.fence(1);
    bench.heartbeat(1, |_| {}).unwrap();
    let leaders = |bench: &mut Bench| {
        bench.ask(Request::BalanceLeaders(BalanceLeaders)).unwrap();
        ["a", "b", "c", "d"].map(|name| bench.state(name).split(' ').next().unwrap().to_owned()).join(" ")
    };
    // Not before it is in sync.
    assert_eq!(leaders(&mut bench), "2 2 2 2");
    for name in ["a", "b", "d"] {
        assert_eq!(bench.isr(name, &[1, 2]), "ok");
    }
    assert_eq!(leaders(&mut bench), "1 1 2 2");
    let before = bench.index;
    assert_eq!((leaders(&mut bench).as_str(), bench.index), ("1 1 2 2", before));
}

#[test]
fn who_left_a_too_small_isr_may_lead() {
    let mut bench = with_minimum(4);
    let mut told = vec![bench.whole_state("t")];
    let mut step = |bench: &mut Bench, name: &str| told.push(format!("{name}: {}", bench.whole_state("t")));
    // Two are in sync: the high watermark moves on without 3.
    bench.fence(3);
    step(&mut bench, "-3");
    bench.fence(2);
    step(&mut bench, "-2");
    bench.fence(1);
    step(&mut bench, "-1");
    bench.rejoin(3, semel_model::Completeness::Complete);
    step(&mut bench, "+3");
    bench.rejoin(2, semel_model::Completeness::Complete);
    step(&mut bench, "+2");
    assert_eq!(bench.isr("t", &[2, 3]), "ok");
    step(&mut bench, "isr 2 3");
    bench.fence(3);
    step(&mut bench, "-3");
    bench.set("t", "min.insync.replicas", "1");
    step(&mut bench, "min 1");
    check(
        &told.join("\n"),
        &expect![[r#"
        1 0 [1, 2, 3] of [1, 2, 3]
        -3: 1 0 [1, 2] of [1, 2, 3]
        -2: 1 0 [1] elr [2] of [1, 2, 3]
        -1: - 1 [1] elr [2] of [1, 2, 3]
        +3: - 1 [1] elr [2] of [1, 2, 3]
        +2: 2 2 [2] elr [1] of [1, 2, 3]
        isr 2 3: 2 2 [2, 3] of [1, 2, 3]
        -3: 2 2 [2] elr [3] of [1, 2, 3]
        min 1: 2 2 [2] of [1, 2, 3]"#]],
    );
}

#[test]
fn a_smaller_minimum_anywhere_ends_eligibility() {
    let set = |value: &str| ConfigOperation::Set(value.to_owned());
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    let all = || ResourceRef::Broker(String::new());
    assert_eq!(bench.alter(all(), false, &[("min.insync.replicas", set("3"))]), "ok");
    bench.fence(3);
    assert_eq!(bench.whole_state("t"), "1 0 [1, 2] elr [3] of [1, 2, 3]");
    // One broker's own minimum may be the leader's.
    let one = ResourceRef::Broker("2".to_owned());
    assert_eq!(bench.alter(one, false, &[("min.insync.replicas", set("2"))]), "ok");
    assert_eq!(bench.whole_state("t"), "1 0 [1, 2] of [1, 2, 3]");
}

#[test]
fn a_minimum_in_files_counts_if_every_replica_has_it() {
    let record = |bench: &mut Bench, id: i32, minimum: &str| {
        let settings = Configs::unit("min.insync.replicas".into(), minimum.into());
        bench
            .ask(Request::RecordFile(RecordFile { owner: FileOwner::Broker(BrokerId(id)), settings }))
            .unwrap();
    };
    let with_files = |mut bench: Bench, brokers: &[i32]| {
        brokers.iter().for_each(|id| record(&mut bench, *id, "2"));
        bench.topic_on("t", &[1, 2, 3]);
        bench.fence(3);
        bench.fence(2);
        bench
    };
    const NONE_ELIGIBLE: &str = "1 0 [1] of [1, 2, 3]";
    let mut lower = Bench::with_brokers(3);
    record(&mut lower, 3, "1");
    assert_eq!(with_files(lower, &[1, 2]).whole_state("t"), NONE_ELIGIBLE);
    assert_eq!(
        with_files(Bench::with_brokers(3), &[]).whole_state("t"),
        "1 0 [1] elr [2] of [1, 2, 3]",
        "the default is 2"
    );
    // Broker 4 can never lead it.
    let mut bench = with_files(Bench::with_brokers(4), &[1, 2, 3]);
    assert_eq!(bench.whole_state("t"), "1 0 [1] elr [2] of [1, 2, 3]");
    record(&mut bench, 1, "1");
    assert_eq!(bench.whole_state("t"), NONE_ELIGIBLE);
    record(&mut bench, 1, "2");
    assert_eq!(bench.whole_state("t"), NONE_ELIGIBLE);
}

#[test]
fn what_a_crash_may_have_lost_counts_by_durability() {
    let mut told = Vec::new();
    for durability in ["fsync", "os"] {
        for end in [End::InOrder, End::Crash, End::DiskReplaced] {
            let mut bench = with_minimum(3);
            bench.set("t", "semel.durability", durability);
            bench.fence(3);
            bench.fence(2);
            bench.fence(1);
            // 1 was the last in sync, 2 is eligible.
            restart_and_report(&mut bench, 2, end, durability);
            let eligible = bench.whole_state("t");
            let mut bench = with_minimum(3);
            bench.set("t", "semel.durability", durability);
            bench.fence(3);
            bench.fence(2);
            bench.fence(1);
            restart_and_report(&mut bench, 1, end, durability);
            told.push(format!(
                "{durability} {end:?}: 2 back: {eligible}; 1 back: {}",
                bench.whole_state("t")
            ));
        }
    }
    check(
        &told.join("\n"),
        &expect![[r#"
        fsync InOrder: 2 back: 2 2 [2] elr [1] of [1, 2, 3]; 1 back: 1 2 [1] elr [2] of [1, 2, 3]
        fsync Crash: 2 back: 2 2 [2] elr [1] of [1, 2, 3]; 1 back: 1 2 [1] elr [2] of [1, 2, 3]
        fsync DiskReplaced: 2 back: - 1 [1] of [1, 2, 3]; 1 back: - 1 [2] of [1, 2, 3]
        os InOrder: 2 back: 2 2 [2] elr [1] of [1, 2, 3]; 1 back: 1 2 [1] elr [2] of [1, 2, 3]
        os Crash: 2 back: - 1 [1] of [1, 2, 3]; 1 back: - 1 [2] of [1, 2, 3]
        os DiskReplaced: 2 back: - 1 [1] of [1, 2, 3]; 1 back: - 1 [2] of [1, 2, 3]"#]],
    );
}

#[test]
fn the_last_in_sync_is_kept_whatever_it_lost() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    bench.set("t", "semel.durability", "os");
    bench.fence(2);
    restart(&mut bench, 1, End::Crash);
    assert_eq!(bench.whole_state("t"), "- 1 [1] of [1, 2]");
    bench.rejoin(1, semel_model::Completeness::Unsynced);
    assert_eq!(bench.whole_state("t"), "1 2 [1] of [1, 2]");
}

#[test]
fn an_empty_disk_leads_nothing_before_it_has_reported() {
    let mut bench = with_minimum(3);
    bench.set("t", "min.insync.replicas", "1");
    bench.topic_on("alone", &[1]);
    bench.fence(2);
    bench.fence(3);
    restart(&mut bench, 1, End::DiskReplaced);
    bench.heartbeat(2, |_| {}).unwrap();
    // 2 has all but the last records, and would cut its log to nothing.
    let states = |bench: &Bench| format!("{}; {}", bench.whole_state("t"), bench.state("alone"));
    assert_eq!(states(&bench), "- 1 [1] of [1, 2, 3]; - 1 [1]");
    // Another start finds no more.
    restart(&mut bench, 1, End::InOrder);
    assert_eq!(states(&bench), "- 1 [1] of [1, 2, 3]; - 1 [1]");
    // The broker has found the logs all the same, in another directory.
    let returned = vec![bench.first("t"), bench.first("alone")];
    let request = GiveUpReplicas {
        broker: BrokerId(1),
        epoch: bench.epoch(1),
        partitions: Vec::new(),
        returned,
        stalled: Vec::new(),
    };
    let mut found = Bench { now: bench.now, control: bench.control.clone(), index: bench.index };
    found.ask(Request::GiveUpReplicas(request)).unwrap();
    found.rejoin(1, semel_model::Completeness::Complete);
    assert_eq!(states(&found), "1 2 [1] of [1, 2, 3]; 1 2 [1]");
    // It has not, and somebody decides.
    bench.rejoin(2, semel_model::Completeness::Complete);
    assert_eq!(elect(&mut bench, &["t"], true), "ok");
    assert_eq!(states(&bench), "2 2 [2] of [1, 2, 3]; - 1 [1]");
}

#[test]
fn when_every_disk_stalls_the_last_replica_goes_on_leading() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "1");
    for broker in 1..=3 {
        let request = GiveUpReplicas {
            broker: BrokerId(broker),
            epoch: bench.epoch(broker),
            partitions: Vec::new(),
            returned: Vec::new(),
            stalled: vec![bench.first("t")],
        };
        bench.ask(Request::GiveUpReplicas(request)).unwrap();
    }
    assert_eq!(bench.whole_state("t"), "3 2 [3] of [1, 2, 3]");
}

#[test]
fn a_broker_gives_up_what_it_cannot_serve() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    bench.topic_on("alone", &[1]);
    let ids = [bench.first("t"), bench.first("alone")];
    let ask = |bench: &mut Bench, given_up: bool| {
        let (partitions, returned) =
            if given_up { (ids.to_vec(), Vec::new()) } else { (Vec::new(), ids.to_vec()) };
        let (broker, epoch) = (BrokerId(1), bench.epoch(1));
        let request = GiveUpReplicas { broker, epoch, partitions, returned, stalled: Vec::new() };
        assert!(matches!(bench.ask(Request::GiveUpReplicas(request)), Ok(Reply::GivenUpReplicas(_))));
        format!("{}; {}", bench.whole_state("t"), bench.whole_state("alone"))
    };
    let mut told = vec![ask(&mut bench, true)];
    let before = bench.index;
    ask(&mut bench, true);
    assert_eq!(bench.index, before, "said twice, done once");
    // It lives, and still can't lead or be in sync.
    told.push(elect(&mut bench, &["alone"], true));
    told.push(bench.isr("t", &[1, 2]));
    bench.heartbeat(1, |_| {}).unwrap();
    told.push(ask(&mut bench, false));
    told.push(bench.isr("t", &[1, 2]));
    check(
        &told.join("\n"),
        &expect![[r#"
        2 1 [2] of [1, 2]; - 1 [1] of [1]
        EligibleLeadersNotAvailable: no replica of umnskOtPT4ic3piFLmADSw-0 is online
        IneligibleReplica: broker 1 has an offline replica of 6bMWKQckShuWvckMRPZrCQ-0
        2 1 [2] of [1, 2]; 1 2 [1] of [1]
        ok"#]],
    );
    // Another life must have found it first.
    ask(&mut bench, true);
    restart(&mut bench, 1, End::InOrder);
    assert_eq!(bench.state("alone"), "- 3 [1]");
    ask(&mut bench, false);
    assert_eq!(bench.state("alone"), "1 4 [1]");
}

#[test]
fn one_that_stops_gets_nothing_back() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    bench.fence(2);
    let may_stop = |bench: &mut Bench| match bench.heartbeat(1, |beat| beat.want_shutdown = true) {
        Ok(Reply::Heartbeat(answer)) => answer.may_shutdown,
        other => panic!("{other:?}"),
    };
    // Nobody else has it.
    assert!(may_stop(&mut bench));
    assert_eq!(bench.whole_state("t"), "1 0 [1] of [1, 2]");
    // Now somebody has: the leadership moves with the change of the ISR.
    bench.heartbeat(2, |_| {}).unwrap();
    assert_eq!(bench.isr("t", &[1, 2]), "ok");
    assert_eq!(bench.whole_state("t"), "2 1 [2] of [1, 2]");
    assert!(bench.isr("t", &[1, 2]).starts_with("IneligibleReplica"));
    assert!(elect(&mut bench, &["t"], false).starts_with("PreferredLeaderNotAvailable"));
    bench.ask(Request::BalanceLeaders(BalanceLeaders)).unwrap();
    assert_eq!((bench.state("t").as_str(), may_stop(&mut bench)), ("2 1 [2]", true));
}

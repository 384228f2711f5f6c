use std::fmt::Write as _;

use expect_test::{Expect, expect};

use super::*;
use crate::{
    offsets::commit::Committer,
    testing::{new_offsets, offset_commit, script_of},
};

/// ```text
/// topics t=3 u=2         the cluster's topics
/// a join t u | re=t.*    … i=x: static | by=range: another assignor
/// a beat                 a heartbeat; with what it works on, if that has changed
/// a unheard              a heartbeat whose answer is lost
/// a does                 gives up and begins what it was told to
/// a leave | a away       for good | for a while
/// a commit t-0 at=3      OffsetCommit with its epoch, or another
/// wait 1000 | fail over | describe
/// ```
fn check(expect: &Expect) {
    check_with(Config::default(), expect);
}

fn check_with(config: Config, expect: &Expect) {
    let (mut shard, mut clients, mut out) =
        (Shard::new(config), BTreeMap::<String, Client>::new(), String::new());
    for line in script_of(expect).lines() {
        writeln!(out, "{line}").unwrap();
        let words: Vec<&str> = line.split_whitespace().collect();
        let said = match words.as_slice() {
            ["topics", topics @ ..] => {
                let topics = topics.iter().map(|one| one.split_once('=').unwrap());
                let topics: Vec<_> = topics.map(|(name, count)| (name, count.parse().unwrap())).collect();
                shard.topics(&topics);
                continue;
            }
            ["wait", millis] => {
                shard.wait(millis.parse().unwrap());
                continue;
            }
            ["fail", "over"] => {
                shard.fail_over();
                continue;
            }
            ["describe"] => describe(&mut shard),
            [who, what, rest @ ..] => {
                let client = clients.entry((*who).to_owned()).or_insert_with(|| Client::new(who));
                act(&mut shard, client, what, rest)
            }
            _ => panic!("no such line: {line}"),
        };
        if !said.is_empty() {
            writeln!(out, "  {said}").unwrap();
        }
        shard.check_owners();
    }
    expect.assert_eq(&out);
}

fn act(shard: &mut Shard, client: &mut Client, what: &str, rest: &[&str]) -> String {
    let named = |name: &str| rest.iter().find_map(|word| word.strip_prefix(name));
    let result = match what {
        "join" => {
            client.start_over();
            client.id = named("id=").map_or_else(|| client.id.clone(), MemberId::from);
            client.topics =
                rest.iter().filter(|word| !word.contains('=')).map(|word| Arc::from(*word)).collect();
            client.regex = named("re=").map(Arc::from);
            client.assignor = named("by=").map(Arc::from);
            client.instance_id = named("i=").map(InstanceId::from);
            client.beat(shard)
        }
        "beat" => {
            client.epoch = named("at=").map_or(client.epoch, |epoch| epoch.parse().unwrap());
            client.beat(shard)
        }
        "unheard" => {
            client.beat_unheard(shard);
            return String::new();
        }
        "does" => {
            client.reconcile();
            return format!("[{}]", shard.names(&client.works_on));
        }
        "leave" => client.leave(shard, true),
        "away" => client.leave(shard, false),
        "commit" => {
            let epoch = named("at=").map_or(client.epoch, |epoch| epoch.parse().unwrap());
            let offsets = new_offsets(&[&format!("{}=1", rest[0])]);
            let group = shard.group().unwrap();
            let result = group.check_commit(&client.id, None, epoch, &offsets);
            return result.map_or_else(|error| error.code().name().to_owned(), |()| "ok".to_owned());
        }
        _ => panic!("no client can {what}"),
    };
    match result {
        Ok(Beaten { epoch, interval, assignment, .. }) => {
            let assignment = assignment.map(|partitions| format!(" [{}]", shard.names(&partitions)));
            format!("epoch {epoch}{}, again in {interval}", assignment.unwrap_or_default())
        }
        Err(error) => error.code().name().to_owned(),
    }
}

fn describe(shard: &mut Shard) -> String {
    match shard.ask(Request::Consumer(ConsumerRequest::Describe(GROUP.into()))) {
        Ok(Reply::Consumer(ConsumerReply::Described(group))) => {
            let members = group.members.iter().map(|member| {
                let shares = |shares: &[super::super::describe::Share]| {
                    let shares = shares.iter().map(|share| format!("{}{:?}", share.name, share.partitions));
                    shares.collect::<Vec<_>>().join(" ")
                };
                let (assigned, target) = (shares(&member.assigned), shares(&member.target));
                format!("\n  {} at {}: {assigned}; to have {target}", member.id, member.epoch)
            });
            let members: String = members.collect();
            format!(
                "{} {} by {} because {}{members}",
                group.state, group.epoch, group.assignor, group.rebalance_reason
            )
        }
        Ok(other) => format!("{other:?}"),
        Err(error) => error.code().name().to_owned(),
    }
}

#[test]
fn a_newcomer_gets_its_part_when_it_is_free() {
    check(&expect![[r#"
        topics t=4
        a join t
          epoch 2 [t-0 t-1 t-2 t-3], again in 500
        a does
          [t-0 t-1 t-2 t-3]
        a beat
          epoch 2, again in 500
        b join t
          epoch 3 [], again in 100
        a beat
          epoch 2 [t-0 t-2], again in 500
        b beat
          epoch 3, again in 100
        a does
          [t-0 t-2]
        a beat
          epoch 3, again in 500
        b beat
          epoch 3 [t-1 t-3], again in 500
        b does
          [t-1 t-3]
        b beat
          epoch 3, again in 500
        describe
          Stable 3 by uniform because b joined
          a at 3: t[0, 2]; to have t[0, 2]
          b at 3: t[1, 3]; to have t[1, 3]
        b leave
          epoch -1, again in 0
        a beat
          epoch 4 [t-0 t-1 t-2 t-3], again in 500
        a does
          [t-0 t-1 t-2 t-3]
        a beat
          epoch 4, again in 500
        describe
          Stable 4 by uniform because b left
          a at 4: t[0, 1, 2, 3]; to have t[0, 1, 2, 3]
    "#]]);
}

#[test]
fn answers_are_lost_and_members_fall_silent() {
    check(&expect![[r#"
        topics t=2
        a join t
          epoch 2 [t-0 t-1], again in 500
        a does
          [t-0 t-1]
        b join t
          epoch 3 [], again in 100
        a unheard
        a beat
          epoch 2 [t-0], again in 500
        a does
          [t-0]
        a unheard
        a beat
          epoch 3 [t-0], again in 500
        b beat
          epoch 3 [t-1], again in 500
        wait 44000
        b beat
          epoch 3, again in 500
        wait 1000
        b beat
          epoch 4 [t-0 t-1], again in 500
        a beat
          UNKNOWN_MEMBER_ID
        a beat at=2
          UNKNOWN_MEMBER_ID
        c beat at=2
          UNKNOWN_MEMBER_ID
        fail over
        b beat
          epoch 4, again in 500
    "#]]);
}

#[test]
fn one_that_does_not_give_up_its_partitions_is_put_out() {
    check(&expect![[r#"
        topics t=2
        a join t
          epoch 2 [t-0 t-1], again in 500
        a does
          [t-0 t-1]
        a beat
          epoch 2, again in 500
        b join t
          epoch 3 [], again in 100
        a beat
          epoch 2 [t-0], again in 500
        wait 9999
        a beat
          epoch 2, again in 500
        b beat
          epoch 3, again in 100
        wait 1
        b beat
          epoch 4 [t-0 t-1], again in 500
        a beat
          UNKNOWN_MEMBER_ID
        a beat
          epoch 5 [], again in 100
    "#]]);
}

#[test]
fn static_members_come_back_to_what_they_had() {
    check(&expect![[r#"
        topics t=4
        a join t i=x
          epoch 2 [t-0 t-1 t-2 t-3], again in 500
        a does
          [t-0 t-1 t-2 t-3]
        a beat
          epoch 2, again in 500
        b join t i=y
          epoch 3 [], again in 100
        a beat
          epoch 2 [t-0 t-2], again in 500
        a does
          [t-0 t-2]
        a beat
          epoch 3, again in 500
        b beat
          epoch 3 [t-1 t-3], again in 500
        c join t i=x
          UNRELEASED_INSTANCE_ID
        a away
          epoch -2, again in 0
        describe
          Reconciling 3 by uniform because b joined
          a at -2: t[0, 2]; to have t[0, 2]
          b at 3: t[1, 3]; to have t[1, 3]
        c join t i=x
          epoch 3 [t-0 t-2], again in 500
        a beat
          UNRELEASED_INSTANCE_ID
        c leave
          epoch -1, again in 0
        b beat
          epoch 4 [t-0 t-1 t-2 t-3], again in 500
        b away
          epoch -2, again in 0
        wait 45000
        describe
          Empty 5 by uniform because b sent no heartbeat within its session timeout
    "#]]);
}

#[test]
fn topics_come_and_go() {
    check(&expect![[r#"
        topics t=1
        a join re=t.*
          epoch 2 [t-0], again in 500
        b join u
          epoch 3 [], again in 500
        topics t=2 tt=1 u=1 v=1
        a beat
          epoch 3, again in 500
        wait 1000
        a beat
          epoch 4 [t-0 t-1 tt-0], again in 500
        b beat
          epoch 4 [u-0], again in 500
        topics u=2
        wait 1000
        b beat
          epoch 5 [u-0 u-1], again in 500
        a beat
          epoch 4 [], again in 500
        a does
          []
        a beat
          epoch 5, again in 500
        b beat
          epoch 5, again in 500
        c join re=(
          INVALID_REGULAR_EXPRESSION
        c join re=t)|(u
          INVALID_REGULAR_EXPRESSION
        c join re=(?=t)
          INVALID_REGULAR_EXPRESSION
    "#]]);
}

#[test]
fn bad_requests_are_refused_by_name() {
    let mut consumer = super::super::Config::default();
    consumer.members.max_size = 1;
    check_with(
        Config { consumer, ..Config::default() },
        &expect![[r#"
            topics t=2
            a leave
              GROUP_ID_NOT_FOUND
            a join t by=best
              UNSUPPORTED_ASSIGNOR
            a join t by=range
              epoch 2 [t-0 t-1], again in 500
            b join t
              GROUP_MAX_SIZE_REACHED
            b away
              INVALID_REQUEST
            a commit t-0
              ok
            a commit t-0 at=1
              STALE_MEMBER_EPOCH
            a commit t-0 at=3
              STALE_MEMBER_EPOCH
            b commit t-0 at=2
              UNKNOWN_MEMBER_ID
            describe
              Stable 2 by range because a joined
              a at 2: t[0, 1]; to have t[0, 1]
        "#]],
    );
}

/// KIP-1251: the epoch rose while the commit was on its way.
#[test]
fn commits_of_an_earlier_epoch_count_for_what_the_member_kept() {
    check(&expect![[r#"
        topics t=2
        a join t
          epoch 2 [t-0 t-1], again in 500
        a does
          [t-0 t-1]
        a beat
          epoch 2, again in 500
        b join t
          epoch 3 [], again in 100
        a beat
          epoch 2 [t-0], again in 500
        a does
          [t-0]
        a beat
          epoch 3, again in 500
        a commit t-0 at=2
          ok
        a commit t-1 at=2
          STALE_MEMBER_EPOCH
        a commit t-0 at=3
          ok
    "#]]);
}

/// A thousand members who join at once must not cost a thousand assignments.
#[test]
fn large_groups_are_assigned_now_and_then() {
    let mut shard = Shard::new(Config::default());
    shard.topics(&[("t", 400)]);
    let mut clients: Vec<Client> = (0..200).map(|at| Client::new(&format!("m{at:03}"))).collect();
    for client in &mut clients {
        client.topics = vec!["t".into()];
        client.beat(&mut shard).unwrap();
        shard.wait(1);
    }
    assert_eq!(shard.group().unwrap().state().name(), "Assigning");
    shard.wait(200);
    for _ in 0..3 {
        for client in &mut clients {
            client.beat(&mut shard).unwrap();
            client.reconcile();
        }
    }
    assert_eq!(shard.group().unwrap().state().name(), "Stable");
    assert!(clients.iter().all(|client| client.works_on.len() == 2));
    // Each of the first fifty had one.
    let is_assignment =
        |entry: &&Entry| matches!(entry, Entry::Plain { key, .. } if key.starts_with(&[0, 6]));
    let assignments = shard.log.iter().filter(is_assignment).count();
    assert!(assignments < 55, "{assignments} assignments");
}

#[test]
fn offsets_outlive_the_last_member_by_the_retention_under_any_owner() {
    let (offsets_retention, offsets_retention_check_interval) = (Millis(20_000), Millis(500));
    let mut shard = Shard::new(Config {
        offsets_retention,
        offsets_retention_check_interval,
        idle_offsets_max: None,
        ..Config::default()
    });
    shard.topics(&[("t", 1)]);
    let committer = Committer { member_id: "".into(), instance_id: None, epoch: -1 };
    let commit = offset_commit(GROUP, committer, new_offsets(&["t-0=1"]));
    shard.ask(Request::Commit(commit)).unwrap();
    let mut client = Client::new("a");
    act(&mut shard, &mut client, "join", &["t"]);
    shard.wait(30_000);
    client.leave(&mut shard, true).unwrap();
    for (millis, is_kept) in [(10_000, true), (9_000, true), (3_000, false)] {
        shard.wait(millis);
        assert_eq!(shard.driver.latest_state().offsets.has_any(&GROUP.into()), is_kept);
        shard.fail_over();
    }
}

#[test]
fn the_progress_of_replays_does_not_expire() {
    let (offsets_retention, offsets_retention_check_interval) = (Millis(1000), Millis(500));
    let mut shard = Shard::new(Config {
        offsets_retention,
        offsets_retention_check_interval,
        idle_offsets_max: None,
        ..Config::default()
    });
    shard.topics(&[("t", 1)]);
    for (group, is_kept) in [("semel-dlq", true), ("t:semel-dlq", true), ("u:semel-dlq", false)] {
        let committer = Committer { member_id: "".into(), instance_id: None, epoch: -1 };
        let commit = offset_commit(group, committer, new_offsets(&["t-0=1"]));
        shard.ask(Request::Commit(commit)).unwrap();
        shard.wait(3000);
        assert_eq!(shard.driver.latest_state().offsets.has_any(&group.into()), is_kept);
    }
}

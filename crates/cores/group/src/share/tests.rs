use std::sync::Arc;

use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_partition::share::{Progress, Run};

use super::{
    Reply, Request,
    heartbeat::Heartbeat,
    progress::{self, Kept},
};
use crate::{
    Config, Error,
    groups::delete::DeleteGroup,
    testing::{GROUP, shard::Shard},
};

fn shard() -> Shard {
    let mut shard = Shard::new(Config::default());
    shard.topics(&[("t", 2)]);
    shard
}

/// The member's epoch, and how many partitions it is told of.
fn beat(shard: &mut Shard, who: &str, epoch: i32) -> Result<(i32, Option<usize>), Error> {
    let heartbeat = Heartbeat {
        group_id: GROUP.into(),
        member_id: who.into(),
        epoch,
        rack_id: None,
        topics: (epoch == 0).then(|| vec!["t".into(), "u".into()]),
        client_id: "c".into(),
        client_host: "/h".into(),
    };
    match shard.ask(crate::Request::Share(Request::Heartbeat(heartbeat)))? {
        crate::Reply::Share(Reply::Heartbeat(told)) => Ok((told.epoch, told.assignment.map(|all| all.len()))),
        other => panic!("{other:?}"),
    }
}

fn ask(shard: &mut Shard, request: progress::Request) -> Result<Vec<Kept>, Error> {
    match shard.ask(crate::Request::Share(Request::Progress(GROUP.into(), request)))? {
        crate::Reply::Share(Reply::Progress(all)) => {
            Ok(all.iter().map(|(_, kept)| (**kept).clone()).collect())
        }
        _ => Ok(Vec::new()),
    }
}

fn first(shard: &Shard) -> TopicPartition {
    TopicPartition { topic: shard.image.topic_by_name("t").unwrap().id, partition: PartitionIndex(0) }
}

/// What the holder of `kept` writes next.
fn next(kept: &Kept, start: i64) -> Kept {
    let progress =
        Progress::of(start, [Run::of(start, start + 1, 0, 2), Run::of(start + 2, start + 5, 2, 0)]);
    Kept { state_epoch: kept.state_epoch + 1, progress, ..kept.clone() }
}

#[test]
fn every_member_gets_every_partition_and_hears_of_new_ones() {
    let mut shard = shard();
    assert_eq!(beat(&mut shard, "a", 1), Err(Error::GroupIdNotFound(GROUP.into())));
    assert_eq!(beat(&mut shard, "a", 0), Ok((2, Some(2))));
    assert_eq!(beat(&mut shard, "b", 0), Ok((3, Some(2))));
    assert_eq!(beat(&mut shard, "a", 2), Ok((2, None)));
    shard.topics(&[("t", 2), ("u", 1)]);
    assert_eq!(beat(&mut shard, "a", 2), Ok((5, Some(3))));
    // That answer is lost, and the next change comes before it asks again.
    shard.topics(&[("t", 3), ("u", 1)]);
    shard.fail_over();
    assert_eq!(beat(&mut shard, "a", 2), Ok((7, Some(4))));
    assert_eq!(beat(&mut shard, "a", 2), Ok((7, Some(4))));
    assert!(matches!(beat(&mut shard, "a", 9), Err(Error::FencedMemberEpoch { .. })));
    shard.wait(44_000);
    assert_eq!(beat(&mut shard, "a", 7), Ok((7, None)));
    shard.wait(2_000);
    assert_eq!(beat(&mut shard, "b", 3), Err(Error::UnknownMemberId));
    assert_eq!(beat(&mut shard, "a", -1), Ok((-1, None)));
    assert_eq!(beat(&mut shard, "a", 7), Err(Error::UnknownMemberId));
}

#[test]
fn only_the_next_write_of_the_last_leader_counts() {
    use progress::Request::{List, Take, Write};
    let mut shard = shard();
    let of = first(&shard);
    assert_eq!(ask(&mut shard, Take(of, LeaderEpoch(3))), Err(Error::GroupIdNotFound(GROUP.into())));
    beat(&mut shard, "a", 0).unwrap();
    let taken = ask(&mut shard, Take(of, LeaderEpoch(3))).unwrap().remove(0);
    assert_eq!(taken.progress, Progress::at(None));
    let write = |shard: &mut Shard, kept: &Kept| ask(shard, Write(of, Arc::new(kept.clone()))).map(drop);
    let (one, two) = (next(&taken, 5), next(&next(&taken, 5), 9));
    for (kept, expected) in [(&two, false), (&one, true), (&one, true), (&two, true), (&one, false)] {
        assert_eq!(write(&mut shard, kept).is_ok(), expected);
    }
    shard.fail_over();
    assert_eq!(ask(&mut shard, List).unwrap(), std::slice::from_ref(&two));
    assert_eq!(ask(&mut shard, Take(of, LeaderEpoch(4))).unwrap()[0].progress, two.progress);
    assert_eq!(write(&mut shard, &next(&two, 20)), Err(Error::FencedStateEpoch));
    assert_eq!(ask(&mut shard, Take(of, LeaderEpoch(3))), Err(Error::FencedLeaderEpoch));
}

#[test]
fn operators_move_a_group_without_members_and_progress_goes_with_its_topic_or_group() {
    use progress::Request::{Forget, List, Reset, Take, Write};
    let mut shard = shard();
    let of = first(&shard);
    let reset = |shard: &mut Shard| ask(shard, Reset(vec![(first(shard), Offset(7))])).map(drop);
    assert_eq!(reset(&mut shard), Ok(()));
    beat(&mut shard, "a", 0).unwrap();
    let taken = ask(&mut shard, Take(of, LeaderEpoch(0))).unwrap().remove(0);
    assert_eq!(taken.progress, Progress::at(Some(Offset(7))));
    assert_eq!(reset(&mut shard), Err(Error::NonEmptyGroup));
    assert_eq!(ask(&mut shard, Forget(vec![of.topic])), Err(Error::NonEmptyGroup));
    beat(&mut shard, "a", -1).unwrap();
    assert_eq!(reset(&mut shard), Ok(()));
    assert_eq!(ask(&mut shard, Write(of, Arc::new(next(&taken, 9)))), Err(Error::FencedStateEpoch));

    let delete = crate::Request::Delete(DeleteGroup { group_id: GROUP.into() });
    let ends: [&dyn Fn(&mut Shard); 3] = [
        &|shard| drop(ask(shard, Forget(vec![of.topic])).unwrap()),
        &|shard| drop(shard.ask(delete.clone()).unwrap()),
        &|shard| shard.topics(&[]),
    ];
    for end in ends {
        reset(&mut shard).unwrap();
        end(&mut shard);
        shard.fail_over();
        assert_eq!(ask(&mut shard, List), Ok(Vec::new()));
    }
}

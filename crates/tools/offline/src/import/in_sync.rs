//! Which replicas of a partition have every committed record, as their logs tell it.

use crate::import::source::Replica;

/// Those that may lead: they have what any of `replicas` knew to be committed, and among those the latest end.
pub(crate) fn complete<'a>(replicas: &[&'a Replica]) -> Vec<&'a Replica> {
    let committed = |one: &Replica| one.high_watermark.min(one.tail.tip.end_offset);
    let epoch = |one: &Replica| one.tail.epoch_before(committed(one));
    // A log that an unclean election has given up may be the longest, but others have committed in later epochs.
    let last_epoch = replicas.iter().map(|one| epoch(one)).max();
    let current = replicas.iter().filter(|one| epoch(one).get() < 0 || Some(epoch(one)) == last_epoch);
    let Some(witness) = current.max_by_key(|one| committed(one)) else { return Vec::new() };
    // A later leadership's records may never have been committed, while an earlier one's were after it.
    let committed = committed(witness);
    let has_it = |one: &&&Replica| {
        let epochs = [one, witness].map(|one| one.tail.epoch_before(committed));
        one.tail.tip.end_offset >= committed
            && (epochs[0] == epochs[1] || epochs.iter().any(|epoch| epoch.get() < 0))
    };
    let end = |one: &Replica| (one.tail.tip.leader_epoch, one.tail.tip.end_offset);
    let latest = replicas.iter().filter(has_it).map(|one| end(one)).max();
    replicas.iter().filter(has_it).filter(|one| Some(end(one)) == latest).copied().collect()
}

/// Whether `one` ends with records that `leader` lacks. Only epochs and offsets speak against them, and a batch's checksum covers neither.
pub(crate) fn diverges(one: &Replica, leader: &Replica) -> bool {
    let tip = one.tail.tip;
    let theirs = leader.tail.epoch_before(tip.end_offset);
    tip.end_offset > leader.tail.tip.end_offset
        || tip.leader_epoch.min(theirs).get() >= 0 && tip.leader_epoch != theirs
}

#[cfg(test)]
mod tests {
    use std::fs;

    use semel_env::RealDisk;
    use semel_log::{PartitionDir, PartitionName, survey::Tail};
    use semel_model::{BrokerId, LeaderEpoch, Offset, Timestamp};
    use semel_record::BatchBuilder;

    use super::*;

    /// Each log as the leadership of each record, with its high watermark.
    fn replicas_of(logs: &[(&[i32], i64)]) -> Vec<Replica> {
        let replica = |((epochs, high_watermark), broker): (&(&[i32], i64), i32)| {
            let dir = tempfile::tempdir().unwrap();
            let batch = |(epoch, offset): (&i32, i64)| {
                let mut batch = BatchBuilder::new();
                batch.push(Timestamp(1), None, None, &[]);
                let batch = batch.build().unwrap();
                let head = batch.stamped_head(Offset(offset), LeaderEpoch(*epoch));
                [&head[..], &batch.bytes[head.len()..]].concat()
            };
            let bytes: Vec<u8> = epochs.iter().zip(0..).flat_map(batch).collect();
            fs::write(dir.path().join("00000000000000000000.log"), bytes).unwrap();
            Replica {
                broker: BrokerId(broker),
                at: PartitionDir {
                    name: PartitionName::parse("t-0").unwrap(),
                    path: dir.path().into(),
                    topic_id: None,
                },
                tail: Tail::of(&RealDisk, dir.path()).unwrap(),
                high_watermark: Offset(*high_watermark),
            }
        };
        logs.iter().zip(1..).map(replica).collect()
    }

    #[test]
    fn only_a_prefix_of_the_leaders_log_does_not_diverge() {
        let all = replicas_of(&[(&[0, 0, 8], 0), (&[], 0), (&[0, 0], 0), (&[0, 1], 0), (&[0, 0, 0, 0], 0)]);
        assert_eq!(
            all.iter().map(|one| diverges(one, &all[0])).collect::<Vec<_>>(),
            [false, false, false, true, true]
        );
    }

    fn complete_of(logs: &[(&[i32], i64)]) -> Vec<i32> {
        let replicas = replicas_of(logs);
        complete(&replicas.iter().collect::<Vec<_>>()).iter().map(|one| one.broker.get()).collect()
    }

    #[test]
    fn the_latest_log_leads_unless_it_lacks_what_was_committed() {
        assert_eq!(complete_of(&[(&[], 0), (&[], 0)]), [1, 2]);
        assert_eq!(complete_of(&[(&[0, 0], 1), (&[0], 1), (&[0, 0], 0)]), [1, 3]);
        assert_eq!(complete_of(&[(&[0, 0, 0], 1), (&[0, 1], 1)]), [2]);
        assert_eq!(complete_of(&[(&[0, 0, 0], 3), (&[0, 1, 1, 1], 1), (&[0, 0, 0], 2)]), [1, 3]);
        assert_eq!(complete_of(&[(&[0, 0, 0], 3), (&[0, 2], 2)]), [2]);
        assert_eq!(complete_of(&[(&[0], 9), (&[0, 0], 0)]), [2]);
    }
}

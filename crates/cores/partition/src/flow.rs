//! Where a follower's log parts from its leader's, and what has to go (KIP-101, KIP-279, KIP-595).
//!
//! Two logs are the same up to a batch of one leadership that both have: a leader appends an offset once. So the follower
//! names the leadership of its last batch and its log's end; the leader looks up where that leadership ends in its own log.
//! If the logs part, the follower cuts and asks again. Each round takes something away, so there are at most as many as
//! there were leaderships since the logs parted. The high watermark has no say: it lags behind.

use semel_model::{EpochEnd, LeaderEpoch, Offset, OffsetRange};

/// What a leader does for a follower that begins to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowStart {
    /// Up to the follower's end the logs are the same: it gets what follows.
    Agrees,
    /// The follower has what this log has not: it [`cut`]s by this and begins again.
    Diverges(EpochEnd),
    /// What follows the follower's last record was deleted here: it drops all it has and goes on at this offset.
    StartOver(Offset),
}

/// What the leader answers to a follower whose log has this `tip`.
///
/// `own` is the tip of the leader's log, which begins at `log_start_offset`; `ended` is its answer to "where does the
/// leadership of the follower's tip end" (`None`: it has nothing of that leadership nor of a later one).
#[must_use]
pub fn compare(tip: EpochEnd, log_start_offset: Offset, own: EpochEnd, ended: Option<EpochEnd>) -> FlowStart {
    if tip.end_offset < log_start_offset {
        return FlowStart::StartOver(log_start_offset);
    }
    // One of them has no record that could differ.
    let has_nothing = tip.leader_epoch == LeaderEpoch::NONE && tip.end_offset <= own.end_offset;
    if has_nothing {
        return FlowStart::Agrees;
    }
    if tip.end_offset == log_start_offset {
        // None of the follower's records is here any more. If another leadership wrote the last of them, what it knows of
        // producers and transactions is wrong all the same.
        let is_other = ended.unwrap_or(own).leader_epoch != tip.leader_epoch;
        let is_known = ended.is_some() || own.leader_epoch != LeaderEpoch::NONE;
        return if is_known && is_other { FlowStart::StartOver(log_start_offset) } else { FlowStart::Agrees };
    }
    let ended = ended.unwrap_or(own);
    if ended.leader_epoch == tip.leader_epoch && ended.end_offset >= tip.end_offset {
        FlowStart::Agrees
    } else {
        FlowStart::Diverges(ended)
    }
}

/// Where the follower's log must end now, if its leader said that they part by `leader`.
///
/// `own` is the follower's answer to "where does that leadership end" in its own log. Less than the log's end whenever
/// the leader has answered a tip of this log.
#[must_use]
pub fn cut(leader: EpochEnd, own: Option<EpochEnd>) -> Offset {
    own.map_or(leader.end_offset, |own| own.end_offset.min(leader.end_offset))
}

/// From where a replica drops a log with `damaged` offsets, to get it again from the `in_sync` others. It must not be one that may
/// lead as it is: the offsets would be given twice.
///
/// Damage at the `end` costs nothing. What is whole behind damage is given up only if two others have it: the one could be damaged
/// just there.
#[must_use]
pub fn refill_from(damaged: &[OffsetRange], end: Offset, in_sync: usize) -> Option<Offset> {
    let may_go = |range: &&OffsetRange| in_sync >= if range.end >= end { 1 } else { 2 };
    damaged.iter().filter(may_go).map(|range| range.start).min()
}

/// Whether a running replica with `damaged` offsets has itself taken out of the in-sync replicas, of which there are `others`.
///
/// A leader does as soon as another can serve its readers. A follower does only if it can be [refilled](refill_from), and writes go on
/// meanwhile.
#[must_use]
pub fn steps_out(
    damaged: &[OffsetRange],
    end: Offset,
    leads: bool,
    others: usize,
    min_insync_replicas: usize,
) -> bool {
    if leads {
        !damaged.is_empty() && others > 0
    } else {
        others >= min_insync_replicas && refill_from(damaged, end, others).is_some()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A log as the leadership that wrote each of its records, which never goes back.
    #[derive(Clone, Debug)]
    struct Log {
        start: usize,
        epochs: Vec<i32>,
    }

    impl Log {
        fn tip(&self) -> EpochEnd {
            let last = (self.epochs.len() > self.start).then(|| self.epochs.last()).flatten();
            EpochEnd {
                leader_epoch: last.map_or(LeaderEpoch::NONE, |epoch| LeaderEpoch(*epoch)),
                end_offset: offset(self.epochs.len()),
            }
        }

        /// As a log answers from its history.
        fn end_of(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
            let known = &self.epochs[self.start..];
            if epoch < LeaderEpoch::FIRST || known.last().is_none_or(|latest| epoch.0 > *latest) {
                return None;
            }
            let end = known.partition_point(|one| *one <= epoch.0);
            let leader_epoch = if end == 0 { epoch } else { LeaderEpoch(known[end - 1]) };
            Some(EpochEnd { leader_epoch, end_offset: offset(self.start + end) })
        }
    }

    fn offset(at: usize) -> Offset {
        Offset(i64::try_from(at).unwrap())
    }

    #[test]
    fn what_the_leader_has_deleted_may_have_been_replaced_before() {
        let at = |epoch, end| EpochEnd { leader_epoch: LeaderEpoch(epoch), end_offset: Offset(end) };
        let compare = |tip, own, ended| compare(tip, Offset(20), own, ended);
        assert_eq!(
            compare(at(6, 20), at(7, 30), Some(at(6, 20))),
            FlowStart::Agrees,
            "as far as can be told"
        );
        assert_eq!(compare(at(8, 20), at(7, 30), None), FlowStart::StartOver(Offset(20)));
        assert_eq!(compare(at(6, 20), at(7, 30), Some(at(5, 25))), FlowStart::StartOver(Offset(20)));
        assert_eq!(compare(at(6, 20), at(-1, 20), None), FlowStart::Agrees, "nothing is known");
        assert_eq!(compare(at(-1, 20), at(7, 30), None), FlowStart::Agrees, "it has begun anew");
    }

    #[test]
    fn what_is_whole_is_dropped_only_where_two_others_have_it() {
        let damaged =
            [(3, 4), (8, 10)].map(|(start, end)| OffsetRange { start: Offset(start), end: Offset(end) });
        for (end, in_sync, from) in [(10, 0, None), (10, 1, Some(8)), (11, 1, None), (11, 2, Some(3))] {
            assert_eq!(refill_from(&damaged, Offset(end), in_sync), from.map(Offset), "{end} {in_sync}");
        }
    }

    #[test]
    fn a_damaged_replica_steps_out_where_that_helps() {
        let damaged = [OffsetRange { start: Offset(3), end: Offset(4) }];
        let steps_out = |leads, others, minimum| steps_out(&damaged, Offset(9), leads, others, minimum);
        assert!(steps_out(true, 1, 2) && !steps_out(true, 0, 1));
        assert!(steps_out(false, 2, 2) && !steps_out(false, 1, 1) && !steps_out(false, 2, 3));
        assert!(!super::steps_out(&[], Offset(9), true, 2, 1));
    }

    /// Two logs that share a trunk and go on for themselves. Each leadership has one writer, so after the trunk no
    /// leadership is in both, but for its last one, which one of them may go on with.
    fn logs() -> impl Strategy<Value = (Log, Log, usize)> {
        fn run() -> impl Strategy<Value = Vec<i32>> {
            prop::collection::vec(0..3_i32, 0..6)
        }
        fn grow(log: &mut Vec<i32>, mut round: i32, steps: &[i32], writer: i32) {
            for step in steps {
                round += step;
                log.push(2 * round + writer);
            }
        }
        let start = any::<prop::sample::Index>;
        (run(), run(), run(), any::<bool>(), start(), start()).prop_map(
            |(trunk, leader, follower, leader_goes_on, leader_start, follower_start)| {
                let mut common = Vec::new();
                grow(&mut common, 0, &trunk, 0);
                let round = common.last().map_or(0, |last| last / 2);
                let log = |steps: &[i32], goes_on: bool, start: prop::sample::Index| {
                    let mut epochs = common.clone();
                    grow(&mut epochs, round + i32::from(!goes_on), steps, i32::from(!goes_on));
                    Log { start: start.index(epochs.len() + 1), epochs }
                };
                let logs = (
                    log(&leader, leader_goes_on, leader_start),
                    log(&follower, !leader_goes_on, follower_start),
                );
                (logs.0, logs.1, common.len())
            },
        )
    }

    proptest! {
        #[test]
        fn a_follower_comes_to_agree_and_keeps_what_both_have((leader, mut follower, common) in logs()) {
            for _ in 0..50 {
                let tip = follower.tip();
                match compare(tip, offset(leader.start), leader.tip(), leader.end_of(tip.leader_epoch)) {
                    FlowStart::Agrees => {
                        let from = leader.start.max(follower.start);
                        let end = follower.epochs.len();
                        prop_assert!(end <= leader.epochs.len());
                        if from < end {
                            prop_assert_eq!(&follower.epochs[from..], &leader.epochs[from..end]);
                        }
                        // Nothing that both have was cut, unless all of it had to go.
                        prop_assert!(end >= common.min(leader.epochs.len()) || follower.start == end);
                        return Ok(());
                    }
                    FlowStart::StartOver(at) => {
                        let at = usize::try_from(at.0).unwrap();
                        follower = Log { start: at, epochs: leader.epochs[..at].to_vec() };
                    }
                    FlowStart::Diverges(end) => {
                        let to = usize::try_from(cut(end, follower.end_of(end.leader_epoch)).0).unwrap();
                        prop_assert!(to < follower.epochs.len(), "{:?}", end);
                        follower.epochs.truncate(to);
                        follower.start = follower.start.min(to);
                    }
                }
            }
            prop_assert!(false, "they never agree");
        }
    }
}

//! Which of one group's offsets a round commits in the other cluster.

use std::collections::BTreeMap;

use super::{
    Side,
    groups::{Ends, Group, Groups},
    offsets::{Committed, Facts, Rule, Seen, Step, decide},
    owners::{Owner, sums},
};

/// A topic and partition, its offset, and whether that is marked as a copy.
pub type Commit<'a> = (&'a (String, i32), Committed, bool);

/// What a copier remembers of one group.
#[derive(Clone, Debug, Default)]
pub struct GroupMemory {
    seen: BTreeMap<(String, i32), Seen>,
}

/// What applies to all groups in one round.
#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    /// The destination.
    pub to: Side,
    /// Those of the other cluster.
    pub groups: &'a Groups,
    /// Offsets are clamped to these, and skipped for a partition without one.
    pub ends: &'a Ends,
}

/// Where a group is after its commits, the least important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// As far as it can be.
    InSync,
    /// It keeps its own offsets, because it has members at the destination.
    HasMembers,
    /// It will read some records again.
    MovedBack,
    /// The destination lacks records that it has read, and so its offset.
    Behind,
    /// Further at the destination.
    Ahead,
    /// Further here, by commits that the source's outrank.
    Returned,
    /// Behind at the destination, where it has members.
    Blocked,
}

/// The result of [`GroupMemory::plan`].
#[derive(Debug)]
pub struct Plan<'a> {
    /// Sorted.
    pub commits: Vec<Commit<'a>>,
    /// Once they are made.
    pub standing: Standing,
    /// By which they were chosen.
    pub rule: Rule,
    /// Whether it is a bystander that moves along. An earlier attempt may have made the commits.
    pub is_carried: bool,
    /// Whether they include all unchanged offsets.
    pub refreshes: bool,
}

impl GroupMemory {
    /// `current` is the group at the destination. `is_due`: idle copies are to be committed again, so that they do not expire.
    pub fn plan<'a>(
        &mut self,
        round: Round<'a>,
        id: &str,
        owner: Option<&Owner>,
        current: Group<'_>,
        is_due: bool,
    ) -> Plan<'a> {
        let (Round { to, groups, ends }, has_members) = (round, current.has_members);
        let rule = match (to, owner) {
            (Side::Here, Some(owner)) if owner.is_still_here(&groups.sums[id]) => Rule::Fill,
            (Side::Source, Some(owner)) if owner.is_still_here(&sums(current.offsets)) => Rule::Overwrite,
            (Side::Source, None) if !groups.bystanders.contains(id) => Rule::Overwrite,
            _ => Rule::Follow,
        };
        let (is_bystander, copies) = (groups.bystanders.contains(id), groups.copies.get(id));
        let marks = to == Side::Here && !current.is_share;
        let is_idle_copy = (to, rule) == (Side::Here, Rule::Follow) && !current.is_share && !has_members;
        let standing =
            if has_members && rule != Rule::Fill { Standing::HasMembers } else { Standing::InSync };
        let is_carried = is_bystander && rule == Rule::Overwrite;
        let mut plan =
            Plan { commits: Vec::new(), standing, rule, is_carried, refreshes: is_due && is_idle_copy };
        for (partition, origin) in &groups.offsets[id] {
            let is_kept = current
                .offsets
                .get(partition)
                .is_some_and(|there| rule == Rule::Fill || there.offset >= origin.offset);
            if to == Side::Here && !is_kept && ends.get(partition).is_none_or(|end| *end < origin.offset) {
                plan.standing = plan.standing.max(Standing::Behind);
            }
            let Some(&end) = ends.get(partition) else { continue };
            let seen = self.seen.entry(partition.clone()).or_default();
            let (destination, is_copy) =
                (current.offsets.get(partition), to == Side::Here && current.marked.contains(partition));
            if copies.is_some_and(|copies| copies.contains(partition)) {
                // It only replaces what has expired or was deleted at the source.
                let is_lost = rule == Rule::Overwrite && destination.is_none()
                    || current.offsets.is_empty() && !has_members;
                if !is_lost {
                    let is_further = destination.is_some_and(|theirs| theirs.offset < origin.offset);
                    if is_further && groups.returned.contains(id) {
                        plan.standing = plan.standing.max(Standing::Returned);
                    }
                    continue;
                }
            }
            match decide(rule, Facts { origin, destination, is_copy, end, has_members }, seen) {
                Step::InSync | Step::Unchanged => {}
                Step::Write(value) => {
                    if rule == Rule::Overwrite && destination.is_some_and(|old| old.offset > value.offset) {
                        plan.standing = plan.standing.max(Standing::MovedBack);
                    }
                    plan.is_carried |= is_bystander;
                    plan.commits.push((partition, value, marks));
                    continue;
                }
                Step::Ahead => plan.standing = plan.standing.max(Standing::Ahead),
                Step::Blocked => plan.standing = plan.standing.max(Standing::Blocked),
            }
            // Once the source has the same offset, it is no progress here any more.
            let mark = marks && is_idle_copy && (is_copy || destination == Some(origin));
            // Without the mark, the commit could undo the group's next one.
            let is_due = plan.refreshes && (mark || !marks) || mark && !current.marked.contains(partition);
            plan.commits.extend(destination.filter(|_| is_due).map(|same| (partition, same.clone(), mark)));
        }
        // A bystander that has moved here earlier holds nothing up.
        if rule == Rule::Fill && is_bystander && plan.standing == Standing::Blocked {
            plan.standing = Standing::HasMembers;
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use semel_model::Offset;

    use super::*;
    use crate::catalog::groups::{Offsets, Partitions, Topics};

    /// For a group that has read 5 records of another mirror's topic, and has no offset at the destination.
    fn standing(to: Side, owner: Option<&Owner>, end: i64, has_members: bool) -> Standing {
        let partition = ("a".to_owned(), 0);
        let offsets = &[(partition.clone(), Committed { offset: Offset(5), metadata: String::new() })].into();
        let origin = Group { offsets, marked: &Partitions::new(), has_members: false, is_share: false };
        let topics = Topics { own: [].into(), shared: ["a"].into(), finished: [].into() };
        let (mut groups, from) =
            (Groups::default(), if to == Side::Here { Side::Source } else { Side::Here });
        groups.add((from, &topics), "g", owner, origin, &[]);
        let round = Round { to, groups: &groups, ends: &[(partition, Offset(end))].into() };
        let current = Group { offsets: &Offsets::new(), has_members, ..origin };
        GroupMemory::default().plan(round, "g", owner, current, false).standing
    }

    #[test]
    fn a_group_is_in_sync_only_with_its_whole_offset() {
        for owner in [None, Some(&Owner::Here([("a".to_owned(), 5)].into()))] {
            assert_eq!(
                [4, 5].map(|end| standing(Side::Here, owner, end, false)),
                [Standing::Behind, Standing::InSync]
            );
        }
    }

    #[test]
    fn a_member_at_the_source_does_not_hide_progress_here() {
        assert_eq!(standing(Side::Source, None, 5, true), Standing::Blocked);
    }
}

//! Whether one committed offset is written to the other cluster.

use semel_model::Offset;

/// A group's position in a partition. It has no leader epoch, because each cluster has its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Of the next record to read.
    pub offset: Offset,
    /// The client's own text. Kafka Streams keeps its stream time there.
    pub metadata: String,
}

/// What a copier remembers of one group and partition, for copies without a mark: those of share groups, and during an upgrade.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The destination's value, while it is known to be a copy.
    copied: Option<Committed>,
    /// The last write, whose response may have been lost.
    sent: Option<Committed>,
}

/// One offset in both clusters.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// In the cluster that is copied from.
    pub origin: &'a Committed,
    /// In the cluster that is copied to.
    pub destination: Option<&'a Committed>,
    /// Whether that one is marked as a copy.
    pub is_copy: bool,
    /// The end of the partition at the destination.
    pub end: Offset,
    /// Whether the group has members at the destination.
    pub has_members: bool,
}

/// Which offsets are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Those that are behind, and untouched copies of an offset that has gone back.
    Follow,
    /// Those that the destination lacks, because the group runs there.
    Fill,
    /// All that differ.
    Overwrite,
}

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The destination is as far as it can be.
    InSync,
    /// The destination has its own offset, or cannot have the whole of this one yet.
    Unchanged,
    /// Commit this at the destination.
    Write(Committed),
    /// The destination is ahead, and stays so.
    Ahead,
    /// The destination is behind, and its members prevent a commit.
    Blocked,
}

/// Decides about one offset. A write that fails is returned again by the next call.
pub fn decide(rule: Rule, facts: Facts<'_>, seen: &mut Seen) -> Step {
    let Facts { origin, destination, is_copy, end, has_members } = facts;
    let wanted = Committed { offset: origin.offset.min(end), metadata: origin.metadata.clone() };
    let is_copy = is_copy
        || [Some(&wanted), Some(origin), seen.copied.as_ref(), seen.sent.as_ref()].contains(&destination);
    seen.copied = destination.filter(|_| is_copy).cloned();
    seen.sent.take_if(|sent| Some(&*sent) == destination);
    let at = destination.map_or(Offset::ZERO, |committed| committed.offset);
    let step = if destination == Some(&wanted) {
        Step::InSync
    } else if rule == Rule::Fill && (destination.is_some() || end < origin.offset) {
        Step::Unchanged
    } else if at > origin.offset {
        // A copy is never above the offset that it was made from, so the origin's has gone back.
        if !has_members && (is_copy || rule == Rule::Overwrite) { Step::Write(wanted) } else { Step::Ahead }
    } else if at > wanted.offset || has_members && at == wanted.offset {
        // An outdated `end` must not move an offset back.
        Step::InSync
    } else if has_members {
        Step::Blocked
    } else {
        Step::Write(wanted)
    };
    if let Step::Write(value) = &step {
        seen.sent = Some(value.clone());
    }
    step
}

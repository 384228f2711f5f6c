//! Commits: one request at a time, so that none overtakes another, each with the newest positions of all that wait.

use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

use semel_model::{Offset, Timestamp};

use super::exchange::{Partitions, Position, Reason, Refused, RequestId, TopicPartition};

/// Commits that wait for their answers.
const WAITING_MAX: usize = 10_000;

/// Names a commit; never used twice by one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitId(pub u64);

/// Why positions were not committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// The partition went to another consumer first. That one begins at the last committed position: what was done with later
    /// records is done again. Undo it if it can be, and go on with the next poll.
    #[error(
        "{partition} was reassigned before the commit, so another consumer may process its last records again; continue \
         polling, and if this happens often, process fewer records per poll or allow more time between polls"
    )]
    Lost {
        /// The first that is lost.
        partition: TopicPartition,
    },
    /// No answer came in time: the positions may be committed or not. Committing again does no harm.
    #[error("the commit timed out and may or may not have succeeded; commit again")]
    Unanswered {
        /// The last attempt's.
        #[source]
        last: Option<Refused>,
    },
    /// Trying again won't help.
    #[error("the group coordinator rejected the offset commit")]
    Refused(#[source] Refused),
    /// A partition that this consumer does not have.
    #[error("{partition} is not assigned to this consumer; commit offsets only for assigned partitions")]
    NotAssigned {
        /// Which.
        partition: TopicPartition,
    },
    /// An offset past what was handed out: who begins there would miss records.
    #[error(
        "offset {offset} of {partition} is past the next one to be read, {position}; commit the last handled offset plus one"
    )]
    NotRead {
        /// Which.
        partition: TopicPartition,
        /// As asked.
        offset: Offset,
        /// The consumer's.
        position: Offset,
    },
    /// There is no group to commit to.
    #[error("this consumer has no group, so it cannot commit offsets; set a group_id")]
    NoGroup,
    /// [`CommitId`]s without an answer are bounded.
    #[error("{WAITING_MAX} commits are already in flight; wait for some to complete before committing again")]
    TooMany,
}

/// A position that is to be in the group.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    pub(super) at: Position,
    /// How often the partition had gone on somewhere else by then. Between two jumps positions only grow.
    pub(super) jumps: u64,
}

pub(super) type Marks = BTreeMap<TopicPartition, Mark>;

impl Mark {
    /// Whether this replaces `earlier`, which was queued before it.
    fn replaces(&self, earlier: &Self) -> bool {
        let (new, old) = ((self.jumps, self.at.offset), (earlier.jumps, earlier.at.offset));
        new > old || new == old && !self.at.metadata.is_empty()
    }
}

/// Adds marks that were queued later.
fn merge(all: &mut Marks, later: Marks) {
    for (of, mark) in later {
        match all.entry(of) {
            Entry::Vacant(place) => drop(place.insert(mark)),
            Entry::Occupied(mut place) if mark.replaces(place.get()) => drop(place.insert(mark)),
            Entry::Occupied(_) => {}
        }
    }
}

#[derive(Debug)]
struct Commit {
    /// `None`: the consumer's own.
    id: Option<CommitId>,
    positions: Marks,
    deadline: Timestamp,
}

/// A request under way.
#[derive(Debug)]
struct Sent {
    id: RequestId,
    commits: Vec<Commit>,
    positions: Marks,
}

#[derive(Debug, Default)]
pub(super) struct Commits {
    last: u64,
    waiting: VecDeque<Commit>,
    sent: Option<Sent>,
    /// After a failure.
    pub(super) not_before: Option<Timestamp>,
    pub(super) failures: u32,
    last_refusal: Option<Refused>,
    finished: Vec<(CommitId, Result<(), CommitError>)>,
}

impl Commits {
    pub(super) fn begin(&mut self, positions: Marks, deadline: Timestamp) -> Result<CommitId, CommitError> {
        if self.waiting.len() >= WAITING_MAX {
            return Err(CommitError::TooMany);
        }
        self.last += 1;
        let id = CommitId(self.last);
        if positions.is_empty() {
            self.finished.push((id, Ok(())));
        } else {
            self.waiting.push_back(Commit { id: Some(id), positions, deadline });
        }
        Ok(id)
    }

    /// The consumer's own, which nobody waits for.
    pub(super) fn note(&mut self, positions: Marks, deadline: Timestamp) {
        if positions.is_empty() {
            return;
        }
        match self.waiting.back_mut().filter(|last| last.id.is_none()) {
            Some(last) => {
                merge(&mut last.positions, positions);
                last.deadline = deadline;
            }
            None => self.waiting.push_back(Commit { id: None, positions, deadline }),
        }
    }

    /// Whether something of these partitions is under way.
    pub(super) fn concern(&self, partitions: &Partitions) -> bool {
        let sent = self.sent.iter().flat_map(|sent| &sent.commits);
        self.waiting
            .iter()
            .chain(sent)
            .any(|commit| commit.positions.keys().any(|of| partitions.contains(of)))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_none()
    }

    /// When to look again.
    pub(super) fn due(&self) -> Option<Timestamp> {
        if self.sent.is_some() {
            return None;
        }
        let first = self.waiting.iter().map(|commit| commit.deadline).min()?;
        Some(self.not_before.map_or(first, |at| at.min(first)))
    }

    /// What to send now: for each partition the furthest position since its last jump. Commits that say nothing that
    /// `is_news` have ended well.
    pub(super) fn next(
        &mut self,
        id: RequestId,
        is_news: impl Fn(&TopicPartition, &Mark) -> bool,
    ) -> Option<BTreeMap<TopicPartition, Position>> {
        if self.sent.is_some() || self.waiting.is_empty() || self.not_before.is_some() {
            return None;
        }
        let commits: Vec<Commit> = self.waiting.drain(..).collect();
        let mut positions = Marks::new();
        commits.iter().for_each(|commit| merge(&mut positions, commit.positions.clone()));
        positions.retain(|of, mark| is_news(of, mark));
        if positions.is_empty() {
            commits.into_iter().for_each(|commit| self.finish(commit, Ok(())));
            return None;
        }
        let request = positions.iter().map(|(of, mark)| (of.clone(), mark.at.clone())).collect();
        self.sent = Some(Sent { id, commits, positions });
        Some(request)
    }

    /// The request has ended well, but for these partitions. Gives what the group has now.
    pub(super) fn succeeded(&mut self, id: RequestId, failed: &[(TopicPartition, Refused)]) -> Marks {
        let Some(mut sent) = self.take_sent(id) else { return Marks::new() };
        (self.failures, self.last_refusal) = (0, None);
        for commit in sent.commits {
            let refused = failed.iter().find(|(of, _)| commit.positions.contains_key(of));
            let result = refused.map_or(Ok(()), |(_, refused)| Err(CommitError::Refused(refused.clone())));
            self.finish(commit, result);
        }
        failed.iter().for_each(|(of, _)| drop(sent.positions.remove(of)));
        sent.positions
    }

    fn take_sent(&mut self, id: RequestId) -> Option<Sent> {
        self.sent.take_if(|sent| sent.id == id)
    }

    /// The request is to be made again; later commits add to it.
    pub(super) fn retry(&mut self, id: RequestId, at: Timestamp, why: Refused) {
        let Some(sent) = self.take_sent(id) else { return };
        self.failures += 1;
        self.not_before = Some(at);
        self.last_refusal = Some(why);
        sent.commits.into_iter().rev().for_each(|commit| self.waiting.push_front(commit));
    }

    /// The request can't be served. Whether it was still of interest.
    pub(super) fn refused(&mut self, id: RequestId, why: &Refused) -> bool {
        let Some(sent) = self.take_sent(id) else { return false };
        for commit in sent.commits {
            let error = match why.reason {
                Reason::NotMember | Reason::InstanceReplaced => {
                    commit.positions.keys().next().map(|of| CommitError::Lost { partition: of.clone() })
                }
                _ => None,
            };
            self.finish(commit, Err(error.unwrap_or_else(|| CommitError::Refused(why.clone()))));
        }
        true
    }

    /// Ends what has waited for too long.
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.not_before = self.not_before.filter(|at| *at > now);
        let (late, waiting) =
            std::mem::take(&mut self.waiting).into_iter().partition(|one| one.deadline <= now);
        self.waiting = waiting;
        let late: VecDeque<Commit> = late;
        for commit in late {
            let last = self.last_refusal.clone();
            self.finish(commit, Err(CommitError::Unanswered { last }));
        }
    }

    /// The partitions belong to others now.
    pub(super) fn lose(&mut self, partitions: &Partitions) {
        let sent = self.sent.take().map(|sent| sent.commits).unwrap_or_default();
        let all = sent.into_iter().chain(std::mem::take(&mut self.waiting));
        for commit in all.collect::<Vec<_>>() {
            match commit.positions.keys().find(|of| partitions.contains(of)).cloned() {
                Some(partition) => self.finish(commit, Err(CommitError::Lost { partition })),
                None => self.waiting.push_back(commit),
            }
        }
    }

    pub(super) fn finished(&mut self) -> Vec<(CommitId, Result<(), CommitError>)> {
        std::mem::take(&mut self.finished)
    }

    pub(super) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    fn finish(&mut self, commit: Commit, result: Result<(), CommitError>) {
        if let Some(id) = commit.id {
            self.finished.push((id, result));
        }
    }
}

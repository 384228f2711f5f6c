//! A controller whose log is new or has lost its end may have forgotten votes and acknowledgements, which Raft relies on.
//!
//! It cannot tell a first start from a lost disk, so it takes part in one kind of election only: the founding one, in which the
//! candidate's log is empty too. Once it knows of a log anywhere, it is admitted in two steps:
//!
//! 1. **It acknowledges** once so many other voters have told their terms that every majority has one of them. Its own term is
//!    then at least any that it had, so it helps no deposed leader to commit.
//! 2. **It votes** once it also has all that the leader has committed, and with that all that it once acknowledged.
//!
//! It asks by pre-votes for an empty log. They change nothing, and a controller of any release rejects them with its term and
//! its commit index.

use std::collections::BTreeSet;

use raft::{
    INVALID_ID, Raft,
    eraftpb::{self as pb, MessageType},
};

use crate::{log_store::LogStore, raft_log::RaftLog};

/// What a message tells a leader of whether its sender would vote. raft-rs does not look at a heartbeat response's `reject`.
pub(crate) fn tells_admission(message: &pb::Message) -> Option<bool> {
    match message.get_msg_type() {
        MessageType::MsgHeartbeatResponse => Some(!message.reject),
        MessageType::MsgRequestPreVote if message.index == 0 => Some(false),
        _ => None,
    }
}

/// The progress of a controller that is not admitted. After a restart it begins again.
#[derive(Debug, Default)]
pub(crate) struct Readmission {
    /// Whether any controller, this one included, is known to have a log.
    cluster_exists: bool,
    /// The admitted controllers that have told their terms.
    answered: BTreeSet<u64>,
    /// A term, and a commit index in it that its leader told after it had begun to refill this log.
    target: Option<(u64, u64)>,
    /// Whether a leader has shown that this log lacks what it once had.
    knows_of_loss: bool,
}

impl Readmission {
    pub(crate) fn new<S: LogStore>(raft: &Raft<RaftLog<S>>, knows_of_loss: bool) -> Self {
        Self {
            cluster_exists: knows_of_loss || raft.raft_log.last_index() > 0,
            knows_of_loss,
            ..Self::default()
        }
    }

    pub(crate) fn knows_of_loss(&self) -> bool {
        self.knows_of_loss
    }

    /// Takes note of a message, and answers whether raft-rs may have it.
    pub(crate) fn receives<S: LogStore>(&mut self, raft: &Raft<RaftLog<S>>, message: &pb::Message) -> bool {
        let shows_a_log = match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => message.index > 0,
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse => {
                message.commit > 0
            }
            _ => true,
        };
        if shows_a_log && !std::mem::replace(&mut self.cluster_exists, true) {
            tracing::info!(
                "the cluster exists and this controller has no log: it will vote once it has caught up with a majority"
            );
        }
        if !self.cluster_exists {
            return true;
        }
        match message.get_msg_type() {
            MessageType::MsgRequestPreVoteResponse if message.reject => {
                self.answered.insert(message.from);
                let is_of_leader = (message.from, message.term) == (raft.leader_id, raft.term);
                let is_new = self.target.is_none_or(|(term, _)| term < message.term);
                if is_of_leader
                    && is_new
                    && message.commit_term == message.term
                    && raft.raft_log.last_index() > 0
                {
                    self.target = Some((message.term, message.commit));
                }
                true
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => true,
            _ => false,
        }
    }

    /// Whether a message of raft-rs may leave.
    pub(crate) fn sends<S: LogStore>(&self, raft: &Raft<RaftLog<S>>, message: &mut pb::Message) -> bool {
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            message.reject = true;
        }
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => !self.cluster_exists,
            // A rejection tells a term that others would rely on.
            MessageType::MsgRequestPreVoteResponse => !message.reject,
            _ if self.knows_the_term(raft) => true,
            MessageType::MsgAppendResponse => message.reject,
            MessageType::MsgHeartbeatResponse => {
                // Without what would confirm a read. The leader sends its log only to one that answers.
                message.clear_context();
                true
            }
            _ => true,
        }
    }

    /// The questions that are still open, to be sent again at each tick.
    pub(crate) fn probes<S: LogStore>(&self, raft: &Raft<RaftLog<S>>) -> Vec<pb::Message> {
        let mut asked = BTreeSet::new();
        if self.cluster_exists && !self.knows_the_term(raft) {
            asked.extend(raft.store().members().voters.iter().filter(|id| !self.answered.contains(id)));
        }
        if raft.leader_id != INVALID_ID && self.target.is_none_or(|(term, _)| term < raft.term) {
            asked.insert(raft.leader_id);
        }
        let probe = |to| pb::Message {
            msg_type: MessageType::MsgRequestPreVote,
            from: raft.id,
            to,
            // One with a later term is ignored by whoever hears a leader.
            term: raft.term.max(1),
            ..Default::default()
        };
        asked.into_iter().filter(|id| *id != raft.id).map(probe).collect()
    }

    /// Whether it has founded the cluster with the others, or caught up with it.
    pub(crate) fn is_complete<S: LogStore>(&self, raft: &Raft<RaftLog<S>>) -> bool {
        if !self.cluster_exists {
            return raft.vote != INVALID_ID;
        }
        let stored = raft.raft_log.committed.min(raft.raft_log.persisted);
        let has_caught_up = |(term, commit): (u64, u64)| term == raft.term && stored >= commit;
        self.knows_the_term(raft) && self.target.is_some_and(has_caught_up)
    }

    fn knows_the_term<S: LogStore>(&self, raft: &Raft<RaftLog<S>>) -> bool {
        let voters = &raft.store().members().voters;
        if !voters.contains(&raft.id) {
            // Nobody counts an observer's word.
            return !voters.is_empty();
        }
        let answered = voters.iter().filter(|id| self.answered.contains(id)).count();
        answered > voters.len() - raft::majority(voters.len())
    }
}

//! A node that may not vote yet: [`Readmission`] joined to Raft and to the store.

use raft::eraftpb as pb;
use semel_model::Regression;

use super::{Codec, Node, NodeError};
use crate::{log_store::LogStore, lost_log, readmission::Readmission};

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// Whether this controller may vote: not on a new disk, before it was refilled.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.readmission.is_none()
    }

    /// This controller had another log once. While it is not admitted it founds no cluster, even with others that are as empty.
    pub fn has_lost_a_log(&mut self) {
        if self.readmission.is_some() {
            self.readmission = Some(Readmission::new(&self.raw.raft, true));
        }
    }

    /// The store, for upkeep that changes none of its values.
    pub fn store_mut(&mut self) -> &mut S {
        self.raw.mut_store().store_mut()
    }

    /// Whether raft-rs may have a message, which is first rid of a commit index that this log does not reach.
    pub(super) fn screen(&mut self, message: &mut pb::Message) -> bool {
        let claimed = lost_log::distrust_commit(&self.raw.raft, message);
        // A deposed leader's belief proves nothing.
        if let Some(claimed) = claimed.filter(|_| message.term >= self.raw.raft.term)
            && self.readmission.as_ref().is_none_or(|state| !state.knows_of_loss())
        {
            tracing::warn!(
                leader = message.from,
                commit = claimed,
                log_end = self.raw.raft.raft_log.last_index(),
                "this controller's log is missing entries that it acknowledged: its disk was lost or replaced; it will vote \
                 again once it has caught up with a majority of the other controllers"
            );
            self.readmission = Some(Readmission::new(&self.raw.raft, true));
            self.store_admission(false);
        }
        self.readmission.as_mut().is_none_or(|state| state.receives(&self.raw.raft, message))
    }

    pub(super) fn probe(&mut self) -> Result<(), NodeError> {
        let probes = self.readmission.as_ref().map(|state| state.probes(&self.raw.raft));
        probes.iter().flatten().try_for_each(|probe| self.post(probe))
    }

    pub(super) fn admit_if_due(&mut self) {
        let is_due = |state: &mut Readmission| {
            state.is_complete(&self.raw.raft) || Regression::EmptyLogVotes.is_planted()
        };
        if self.readmission.take_if(is_due).is_some() {
            tracing::info!("this controller is admitted to the quorum");
            self.store_admission(true);
        }
    }

    /// A failure stops the node at its next `advance`, before any message leaves.
    fn store_admission(&mut self, is_admitted: bool) {
        if let Err(error) = self.raw.mut_store().set_admitted(is_admitted) {
            self.raw.store().fail(error);
        }
    }
}

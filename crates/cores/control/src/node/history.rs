//! Raft's terms joined to the metadata's history.

use semel_metadata::history::Seen;
use semel_model::MetadataIndex;
use semel_rsm::Phase;

use super::{Codec, Moment, Node, NodeError, Token};
use crate::{
    log_store::LogStore,
    machine::Request,
    ops::history::{BeginLeadership, is_unrecorded, restore_to_update},
    recovery::EPOCH_LEAP,
};

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// At the start of a leadership, and once more if `metadata.version` reaches the level for it meanwhile.
    pub(super) fn record_leadership(&mut self, moment: &Moment, is_successor: bool) -> Result<(), NodeError> {
        let image = self.driver.latest_state().image();
        if !is_successor && !is_unrecorded(image) {
            return Ok(());
        }
        let log = &self.raw.raft.raft_log;
        let mut since = log.last_index() + 1;
        if let Some(last) = image.history().last_leadership() {
            let is_later =
                |index| log.term(index).is_ok_and(|term| term > u64::from(last.epoch.0.unsigned_abs()));
            while is_later(since - 1) {
                since -= 1;
            }
        }
        let request = BeginLeadership { since: MetadataIndex(since), is_successor };
        self.decide(moment, Request::BeginLeadership(request), Token::Own)
    }

    /// Stands for election in a term beyond all that a node has seen before the recovery, if this one is not. The node asks again.
    pub(super) fn leap_term(&mut self, seen: &Seen) -> Result<(), NodeError> {
        let is_leading = self.driver.phase() == Phase::Active;
        let is_short = restore_to_update(self.image(), seen).is_some_and(|restore| restore.is_short_of(seen));
        if is_leading && is_short && self.raw.raft.term <= u64::from(seen.epoch_max.unsigned_abs()) {
            let epoch = seen.epoch_max.saturating_add(EPOCH_LEAP).min(i32::MAX - EPOCH_LEAP);
            let term = u64::from(epoch.unsigned_abs());
            if term > self.raw.raft.term {
                tracing::info!(
                    epoch,
                    "a node has seen higher epochs than the recovered metadata has; raising the epochs again"
                );
                self.raw.raft.become_follower(term, raft::INVALID_ID);
                self.notice_role();
                // An only voter wins at once, and raft-rs asserts that a new leader has stored its log. Else the election timer does it.
                let log = &self.raw.raft.raft_log;
                if log.persisted == log.last_index() {
                    self.raw.campaign().map_err(NodeError::Raft)?;
                }
            }
        }
        Ok(())
    }
}

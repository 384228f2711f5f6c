//! Proofs that a node knows what the cluster has decided.
//!
//! The controllers answer a heartbeat only when a majority has confirmed that nobody else leads, with how far the metadata is
//! committed: who has read so far knows all leaders and leases of that moment. One answer serves all who wait.

use semel_metadata::ReadIndex;
use semel_model::MetadataIndex;
use tokio::sync::watch;

/// Where proofs are asked for.
#[derive(Clone, Debug, Default)]
pub struct Proofs {
    /// Changes with each request.
    wanted: watch::Sender<()>,
    read_index: watch::Sender<ReadIndex>,
}

impl Proofs {
    /// How far the metadata was committed at some moment after this call. Doesn't end as long as no controller leads.
    pub async fn committed(&self) -> MetadataIndex {
        let mut request = Default::default();
        modify_quietly(&self.read_index, |index| request = index.request());
        self.wanted.send_replace(());
        let mut read_index = self.read_index.subscribe();
        loop {
            if let Some(committed) = read_index.borrow_and_update().index_for(request) {
                return committed;
            }
            // The sender lives in self.
            let _ = read_index.changed().await;
        }
    }

    /// For whoever sends the node's heartbeats. It takes the place of an earlier one.
    #[must_use]
    pub fn prover(&self) -> Prover {
        let mut prover = Prover { wanted: self.wanted.subscribe(), read_index: self.read_index.clone() };
        prover.lost();
        prover
    }
}

/// Turns answers to heartbeats into proofs.
#[derive(Debug)]
pub struct Prover {
    wanted: watch::Receiver<()>,
    read_index: watch::Sender<ReadIndex>,
}

impl Prover {
    /// Ends when a heartbeat should leave at once.
    ///
    /// Errors: nobody is left who could ask.
    pub async fn wanted(&mut self) -> Result<(), watch::error::RecvError> {
        self.wanted.changed().await
    }

    /// A heartbeat leaves.
    pub fn sent(&mut self) {
        // In this order: a request that this heartbeat misses must call for the next one.
        self.wanted.mark_unchanged();
        modify_quietly(&self.read_index, ReadIndex::heartbeat_sent);
    }

    /// The oldest one was answered.
    pub fn answered(&mut self, committed: MetadataIndex) {
        self.read_index.send_modify(|index| index.heartbeat_answered(committed));
    }

    /// The stream has ended: its answers will not come. The next heartbeat asks for all that is wanted.
    pub fn lost(&mut self) {
        modify_quietly(&self.read_index, ReadIndex::stream_ended);
    }
}

/// For a change that serves no request, so that nobody is woken.
fn modify_quietly(read_index: &watch::Sender<ReadIndex>, change: impl FnOnce(&mut ReadIndex)) {
    read_index.send_if_modified(|index| {
        change(index);
        false
    });
}

//! All about one transactional id (DescribeTransactions).

use std::collections::BTreeSet;

use semel_model::{Millis, Timestamp};
use semel_rsm::Outcome;

use crate::{
    error::Error,
    machine::{Reply, Transactions},
    transaction::{Partition, Producer, State, TransactionalId},
};

/// Asks about one id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Describe {
    /// Which.
    pub id: TransactionalId,
}

/// One id, as an operator sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Description {
    /// Which.
    pub id: TransactionalId,
    /// Whose.
    pub producer: Producer,
    /// Where it is.
    pub state: State,
    /// How long a transaction may be open.
    pub timeout: Millis,
    /// When the last one began; [`Timestamp::NONE`] if there was none.
    pub start: Timestamp,
    /// What the open transaction touches; of a decided one, where its marker is still owed.
    pub partitions: BTreeSet<Partition>,
}

impl Transactions {
    /// Errors: [`Error::InvalidRequest`], [`Error::TransactionalIdNotFound`].
    pub(crate) fn describe(&self, request: &Describe) -> Result<Outcome<Self>, Error> {
        let id = &request.id;
        if id.as_str().is_empty() {
            return Err(Error::InvalidRequest("the transactional id is empty"));
        }
        let description = self.description(id).ok_or_else(|| Error::TransactionalIdNotFound(id.clone()))?;
        Ok(Outcome::read(Reply::Described(description)))
    }

    /// The ids whose transaction is open, or still owes markers.
    pub fn open_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.by_id.iter().filter(|(_, known)| known.state.is_open()).map(|(id, _)| id)
    }

    /// When a transaction of the id last timed out, if one has since the shard was loaded.
    #[must_use]
    pub fn last_timeout(&self, id: &TransactionalId) -> Option<Timestamp> {
        self.timed_out.get(id).copied()
    }

    /// One id; `None` if it does not exist.
    #[must_use]
    pub fn description(&self, id: &TransactionalId) -> Option<Description> {
        let known = self.by_id.get(id)?;
        let mut partitions =
            self.owed.get(id).map_or_else(|| known.partitions.clone(), |owed| (**owed).clone());
        // Whoever looks for hanging transactions in a restored topic must not abort these.
        partitions
            .extend(known.deferred_markers(id).filter(|marker| marker.commit).map(|marker| marker.partition));
        Some(Description {
            id: id.clone(),
            producer: known.producer,
            state: known.state,
            timeout: known.timeout,
            // Of the producer before.
            start: if known.state == State::Empty { Timestamp::NONE } else { known.start },
            partitions,
        })
    }
}

//! Which transactional ids there are (ListTransactions).

use std::collections::BTreeSet;

use semel_model::{Millis, ProducerId};
use semel_rsm::{Ctx, Outcome};

use crate::{
    machine::{Reply, Transactions},
    transaction::{Producer, State, TransactionalId},
};

/// Asks for those ids that pass every filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct List {
    /// In one of these states; empty: any.
    pub states: BTreeSet<State>,
    /// Of one of these producers; empty: any.
    pub producer_ids: BTreeSet<ProducerId>,
    /// With a transaction that has been open for at least so long.
    pub open_for: Option<Millis>,
}

/// One id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Listed {
    /// Which.
    pub id: TransactionalId,
    /// Whose.
    pub producer: Producer,
    /// Where it is.
    pub state: State,
}

impl Transactions {
    pub(crate) fn list(&self, ctx: &Ctx, request: &List) -> Outcome<Self> {
        let listed = self
            .by_id
            .iter()
            .filter(|(_, known)| request.states.is_empty() || request.states.contains(&known.state))
            .filter(|(_, known)| {
                request.producer_ids.is_empty() || request.producer_ids.contains(&known.producer.id)
            })
            .filter(|(_, known)| {
                request
                    .open_for
                    .is_none_or(|least| known.state.is_open() && ctx.now.since(known.start) >= least)
            })
            .map(|(id, known)| Listed { id: id.clone(), producer: known.producer, state: known.state })
            .collect();
        Outcome::read(Reply::Listed(listed))
    }
}

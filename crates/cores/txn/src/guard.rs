//! Late requests of older clients.
//!
//! In the older protocol nothing in a request says which of a producer's transactions it means. An EndTxn that was delayed
//! on its way, after its client had given up on the answer, repeated it and gone on, ends the *next* transaction: half of it
//! is committed, or it is aborted while its client still writes. A late AddPartitionsToTxn begins a transaction that nobody
//! will end.
//!
//! What does say it is the connection. A client asks in order, so whatever comes behind the last change through the same
//! connection was sent after it, and whatever comes before it is late. A request through *another* connection than the last
//! change is unproven: its client is told to repeat it, by an error that every client answers with the same request, and
//! the repetition through the same connection proves that somebody lives at its other end. What was left behind
//! is never repeated. The first transaction of an epoch needs no proof: there is none before it. A client that
//! does not begin its connections with ApiVersions is judged by their order instead ([`Sent::is_behind`]).
//!
//! **Promised.** No request that was sent before a transaction of its producer began can add to it or end it, whatever was
//! lost or delayed, and whichever coordinator holds the shard now. A client that does nothing wrong is never refused for
//! good: it repeats one request when it comes back through another connection, and now and then one more.
//!
//! **It rests on** clients that leave a connection when they give a request up, before they ask through another, as Kafka's
//! do, and on brokers that count requests ([`Sent`]) and deliver each at most once. Requests that come without a count pass.
//!
//! **Not promised.** A late InitProducerId fences whoever has the id, as in Kafka: nothing is lost, but the producer has to
//! begin anew. Late *batches* and late *markers* are the partition leader's to refuse; a marker says when its transaction
//! began. Late *offsets* are the group coordinator's, by the same rule as here.
//!
//! Clients of the newer protocol need none of this: their epoch rises with each transaction (KIP-890).
//!
//! `model.rs` runs the real coordinator and the real partition through every order of events in a small world: without the
//! guard it finds Kafka's flaw in eight steps, with it nothing.

use std::{collections::BTreeSet, sync::Arc};

use semel_rsm::Outcome;
pub use semel_rsm::shard::sent::{Connection, Sent};

use crate::{
    machine::{Reply, Transactions},
    record::Record,
    transaction::{Partition, Transaction, TransactionalId},
};

/// A request that was refused because it may be a late one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unproven {
    sent: Sent,
    wanted: Wanted,
}

/// What an older client wants to change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Wanted {
    /// These partitions in its transaction.
    Partitions(BTreeSet<Partition>),
    /// Its end: commit, or abort.
    End(bool),
}

impl Wanted {
    /// A client that adds partitions may have thought of more since.
    fn repeats(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Partitions(now), Self::Partitions(before)) => before.is_subset(now),
            (Self::End(now), Self::End(before)) => now == before,
            (Self::Partitions(_), Self::End(_)) | (Self::End(_), Self::Partitions(_)) => false,
        }
    }
}

impl Transactions {
    /// What to answer to a request that would change `transaction` and may have been sent before the last one that did;
    /// `None` if it may pass. Remembers the request, so that its repetition passes.
    pub(crate) fn out_of_order(
        &self,
        id: &TransactionalId,
        transaction: &Transaction,
        sent: Option<Sent>,
        wanted: impl FnOnce() -> Wanted,
    ) -> Option<Outcome<Self>> {
        let (true, Some(sent), Some(last)) = (self.config.guard, sent, transaction.last_request) else {
            return None;
        };
        if sent.is_behind(last) {
            return None;
        }
        let unproven = Unproven { sent, wanted: wanted() };
        let is_repeated = self.unproven.get(id).is_some_and(|refused| {
            sent.is_in_order(Some(last), Some(refused.sent)) && unproven.wanted.repeats(&refused.wanted)
        });
        (!is_repeated).then(|| {
            let unproven = Arc::new(unproven);
            Outcome::write(vec![Record::Unproven { id: id.clone(), unproven }], Reply::Unproven)
        })
    }
}

//! Late offsets of older clients.
//!
//! Where all transactions of a producer have one epoch, a TxnOffsetCommit that was held up passes verification as soon as the
//! next transaction has added the group. Its offsets then stand over that transaction's own, and records are processed twice;
//! or they were an aborted transaction's, and records are skipped. Kafka takes such a request.
//!
//! The rule is that of the transaction coordinator's guard. What comes behind the last commit through the same connection is
//! taken. Anything else is refused by an error after which clients ask again, and that repetition is taken: what was left
//! behind is never repeated. So a client repeats one request after an abort, a new connection, or a move of the shard.
//!
//! It rests on clients that leave a connection when they give a request up, as Kafka's do by default: two that were left behind in
//! one connection look like a repetition.

use semel_rsm::shard::sent::Sent;

/// What is known of the order of one producer's commits, in its newest epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// Offsets or an abort of this epoch are in the log: before that nothing can be late.
    has_past: bool,
    /// The last commit that was taken, if nothing that its client has given up can be behind it.
    taken: Option<Sent>,
    /// The last one that was refused since.
    refused: Option<Sent>,
}

impl Order {
    /// Whether this commit is taken, and what is known then.
    pub(super) fn judge(self, sent: Sent) -> (bool, Self) {
        let is_taken = !self.has_past || sent.is_in_order(self.taken, self.refused);
        let (taken, refused) = if is_taken { (Some(sent), None) } else { (self.taken, Some(sent)) };
        (is_taken, Self { taken, refused, ..self })
    }

    /// Offsets are in the log.
    pub(super) const fn written(&mut self) {
        self.has_past = true;
    }

    /// A client commits only when all its requests are answered; it may abort with one under way.
    pub(super) fn ended(&mut self, committed: bool) {
        *self = Self {
            has_past: self.has_past || !committed,
            taken: self.taken.filter(|_| committed),
            refused: None,
        };
    }
}

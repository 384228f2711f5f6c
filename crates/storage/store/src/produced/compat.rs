//! The released form of the append.

use semel_env::Disk;
use semel_partition::Verifications;

use super::{ProduceOptions, Produced, Taken, Work};
use crate::{Refusal, Store, coordinated::Put};

impl<D: Disk> Store<D> {
    /// Checks a producer's batch and appends it, or keeps it in `verifications` until its transaction's coordinator has answered.
    ///
    /// Errors: [`Refusal::Partition`], [`Refusal::Rejected`], [`Refusal::TooManyWait`].
    pub fn produce<W, E: From<Refusal>>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        produced: Produced,
        waiter: impl FnOnce() -> W,
        put: Put<'_, D, E>,
    ) -> Result<Taken, E> {
        self.produce_with(verifications, produced, ProduceOptions { kafka: None, veto: None }, waiter, put)
    }
}

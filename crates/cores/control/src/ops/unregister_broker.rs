//! A broker is gone for good (KIP-631).

use semel_metadata::{Record, marks::Mark};
use semel_model::{BrokerId, MetadataIndex};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
};

/// A broker to forget. Partitions that it holds keep it among their replicas until they are moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnregisterBroker {
    /// Which.
    pub broker: BrokerId,
}

/// It is forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnregisteredBroker {
    /// A node that has applied this no longer has the broker.
    pub index: MetadataIndex,
}

impl Control {
    /// Errors: [`Error::BrokerIdNotRegistered`]; [`Error::InvalidRequest`] if it lives. (Kafka forgets that one as well, and
    /// it comes back with its next heartbeat: its partitions would lose their leaders for nothing.)
    pub(crate) fn unregister_broker(
        &self,
        ctx: &Ctx,
        request: UnregisterBroker,
    ) -> Result<Outcome<Self>, Error> {
        let id = request.broker;
        let known = self.image.broker(id);
        // Restored metadata may know of a broker only from what other nodes have seen.
        let restore =
            self.image.history().restore().filter(|one| one.incomplete().any(|broker| broker == id));
        if known.is_none() && restore.is_none() {
            return Err(Error::BrokerIdNotRegistered(format!("there is no broker {id}")));
        }
        if self.image.is_alive(id) {
            return Err(Error::InvalidRequest(format!("broker {id} is running: stop it first")));
        }
        let mut changes = Changes::on(self, ctx);
        if let Some(known) = known {
            changes.push(Record::UnregisterBroker { broker: id, epoch: known.epoch });
        }
        if self.image.is_drained(id) {
            changes.push(Record::Mark(Mark::Drained(id, false)));
        }
        if let Some(mut restore) = restore.cloned() {
            restore.unregistered.insert(id);
            restore.absent.retain(|_, broker| *broker != id);
            changes.push(Record::Restore(restore));
        }
        if self.image.access_control().is_some() && changes.image().access_control().is_none() {
            return Err(Error::InvalidRequest(format!(
                "only the file of broker {id} has authorizer.class.name, so unregistering it would turn ACLs off: set it on the \
                 controllers first"
            )));
        }
        let index = changes.index();
        Ok(changes.finish(false, Reply::UnregisteredBroker(UnregisteredBroker { index })))
    }
}

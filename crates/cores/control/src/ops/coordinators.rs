//! A coordinator lives, moves shards, stops, or has fallen silent.

use std::sync::Arc;

use semel_metadata::{ClusterImage, CoordinatorId, CoordinatorKind, Record, Shard};
use semel_model::{CoordinatorEpoch, PartitionIndex};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    leases::settle,
    machine::{Changes, Control, Reply},
};

/// A coordinator's sign of life. The first one makes it a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorBeat {
    /// Who: drawn at the process's start, one for each kind it coordinates.
    pub id: CoordinatorId,
    /// What it coordinates.
    pub kind: CoordinatorKind,
    /// Where brokers and gRPC clients reach it, `host:port`.
    pub grpc_address: Arc<str>,
    /// It is to own these next and has read their logs to the end. Said again until the lease changes, or once.
    pub warm: Vec<LeasedShard>,
    /// It is about to stop and wants its shards moved first.
    pub want_shutdown: bool,
    /// Earlier lives at its address, which have no stream: their shards need not wait. Filled in by the node, which
    /// alone knows.
    pub replaces: Vec<CoordinatorId>,
}

/// A shard under one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeasedShard {
    /// Which shard.
    pub shard: PartitionIndex,
    /// Of the present lease, or the word comes too late and means nothing.
    pub lease_epoch: CoordinatorEpoch,
}

/// What a coordinator is told; everything else it sees in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoordinatorAnswer {
    /// Everything that can be moved has been: it may stop.
    pub may_shutdown: bool,
}

/// Asked by the node itself when coordinators' sessions have ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveCoordinators {
    /// Who.
    pub ids: Vec<CoordinatorId>,
}

/// In bytes: what a DNS name may have, and a port.
const ADDRESS_LENGTH_MAX: usize = 261;

/// The most coordinators of one kind. More than there are shards have nothing to do.
const COORDINATORS_MAX: usize = 1000;

impl Control {
    /// Errors: [`Error::InvalidRegistration`], [`Error::PolicyViolation`].
    pub(crate) fn coordinator_beat(
        &self,
        ctx: &Ctx,
        request: &CoordinatorBeat,
    ) -> Result<Outcome<Self>, Error> {
        let (id, kind) = (request.id, request.kind);
        let known = self.image.coordinator(id);
        self.check(request)?;
        let mut changes = Changes::on(self, ctx);
        for gone in &request.replaces {
            changes.push(Record::CoordinatorLeft { id: *gone });
        }
        // Once begun it ends: the coordinator says so in each message, and this one was late.
        let stopping = request.want_shutdown || known.is_some_and(|known| known.stopping);
        if known
            .is_none_or(|known| (known.stopping, &known.grpc_address) != (stopping, &request.grpc_address))
        {
            let grpc_address = Arc::clone(&request.grpc_address);
            changes.push(Record::CoordinatorJoined { id, kind, grpc_address, stopping });
        }
        let image = &self.image;
        settle(&mut changes, kind, &warm_for(image, id, kind, &request.warm));
        let may_shutdown = request.want_shutdown && has_nothing_to_move(changes.image(), kind, id);
        Ok(changes.finish(false, Reply::Coordinator(CoordinatorAnswer { may_shutdown })))
    }

    /// Every shard of theirs is leased to another at once.
    pub(crate) fn remove_coordinators(&self, ctx: &Ctx, request: &RemoveCoordinators) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        for id in request.ids.iter().filter(|id| self.image.coordinator(**id).is_some()) {
            changes.push(Record::CoordinatorLeft { id: *id });
        }
        settle_all(&mut changes);
        changes.finish(false, Reply::Done)
    }

    fn check(&self, request: &CoordinatorBeat) -> Result<(), Error> {
        let refuse =
            |what: &str| Err(Error::InvalidRegistration(format!("coordinator {}: {what}", request.id)));
        match self.image.coordinator(request.id) {
            Some(known) if known.kind != request.kind => {
                return refuse("its id belongs to a coordinator of another kind");
            }
            None if self.image.coordinators(request.kind).count() >= COORDINATORS_MAX => {
                return Err(Error::PolicyViolation(format!(
                    "there are already {COORDINATORS_MAX} coordinators of this kind"
                )));
            }
            Some(_) | None => {}
        }
        if !(1..=ADDRESS_LENGTH_MAX).contains(&request.grpc_address.len()) {
            return refuse("it has no gRPC address");
        }
        Ok(())
    }
}

/// [`settle`] for both kinds: after topics were created or coordinators removed.
pub(crate) fn settle_all(changes: &mut Changes<'_>) {
    for kind in CoordinatorKind::ALL {
        settle(changes, kind, &[]);
    }
}

/// Those of `shards` that are said of the present lease, by who is to have the next.
fn warm_for(
    image: &ClusterImage,
    successor: CoordinatorId,
    kind: CoordinatorKind,
    shards: &[LeasedShard],
) -> Vec<Shard> {
    let shard = |said: &LeasedShard| {
        let lease = image.lease(Shard { kind, index: said.shard })?;
        (lease.lease_epoch == said.lease_epoch && lease.successor == Some(successor)).then_some(lease.shard)
    };
    shards.iter().filter_map(shard).collect()
}

/// Whether a coordinator that stops owns no shard, or there is nobody to give them to.
fn has_nothing_to_move(image: &ClusterImage, kind: CoordinatorKind, id: CoordinatorId) -> bool {
    image.leases(kind).all(|lease| lease.owner != Some(id))
        || image.coordinators(kind).all(|member| member.stopping)
}

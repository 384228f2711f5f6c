//! A broker starts (KIP-631): it gets the epoch that fences its earlier life, and stays fenced until it has
//! caught up with its own registration.
//!
//! A second process with the id of a broker that lives is refused, unless the first is known to have ended: its
//! heartbeat stream broke, or the new one has locked a log directory that the first had. So a broker that was killed
//! comes back at once, also at a controller that has just taken over and knows of no stream.
//!
//! A life that did not end in order may have lost what was not on stable storage (KIP-966): then it is neither in sync nor
//! an eligible leader where that counted, until it has caught up again.

use semel_metadata::{
    self as metadata, ClusterImage, DirectoryId, Partition, Record, Topic,
    config::{FileOwner, StaticConfigs, broker, resolve::given, topic as keys},
};
use semel_model::{BrokerEpoch, BrokerId};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, reelect, reelect_replicas_of},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{inventory, repeated, trash},
};

/// A registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    /// Who, and where it can be reached.
    pub broker: metadata::RegisterBroker,
    /// The cluster the broker's directories belong to; `None` at its first start.
    pub cluster_id: Option<String>,
    /// The earlier life that ended each of the broker's directories in order; [`BrokerEpoch::NONE`] if they were not.
    pub previous_epoch: BrokerEpoch,
    /// `semel.durability` as the broker's file has it, for topics and clusters that don't say.
    pub default_durability: Option<String>,
    /// Whether the heartbeat stream of the life that is registered now has broken: a broker that was killed
    /// need not wait for its own session to end. Filled in by the node, which alone knows.
    pub earlier_life_is_gone: bool,
}

/// The registration's outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The epoch of this life.
    pub broker_epoch: BrokerEpoch,
    /// The cluster's.
    pub cluster_id: String,
}

/// In bytes: what a DNS name may have.
const NAME_LENGTH_MAX: usize = 255;

/// The most log directories a broker may have.
const DIRECTORIES_MAX: usize = 256;

impl Control {
    pub(crate) fn register_broker(&self, ctx: &Ctx, request: RegisterBroker) -> Result<Outcome<Self>, Error> {
        let id = request.broker.broker;
        let cluster_id = self
            .image
            .cluster_id()
            .ok_or_else(|| Error::NotController("the cluster is being created".to_owned()))?
            .to_owned();
        if let Some(theirs) = request.cluster_id.as_ref().filter(|theirs| **theirs != cluster_id) {
            return Err(Error::InconsistentClusterId(format!(
                "broker {id} has directories of cluster {theirs}, but this is cluster {cluster_id}; if every controller of that \
                 cluster is lost, see `semel import --help`"
            )));
        }
        check(&request.broker)?;
        let mut changes = Changes::on(self, ctx);
        if let Some(known) = self.image.broker(id) {
            if known.incarnation == request.broker.incarnation {
                // The answer was lost.
                let broker_epoch = known.epoch;
                return Ok(Outcome::read(Reply::Registered(Registered { broker_epoch, cluster_id })));
            }
            let has_ended =
                request.earlier_life_is_gone || shares_directory(&known.directories, &request.broker);
            if known.is_alive() && !has_ended {
                return Err(Error::DuplicateBrokerRegistration(format!(
                    "another broker with id {id} is alive at {}:{}",
                    known.kafka_host, known.kafka_port
                )));
            }
            if known.is_alive() {
                let (broker, epoch) = (id, known.epoch);
                changes.push(Record::BrokerFence { broker, epoch, fenced: true, shutting_down: false });
                reelect_replicas_of(&mut changes, id);
            }
        }
        inventory::note_directories(&mut changes, &request.broker, request.cluster_id.is_none());
        let kept = self.kept(&request);
        if kept != Kept::All {
            let default = default_durability(&self.image, &request);
            reelect(&mut changes, |_, topic, partition| {
                let holds = partition.isr.contains(&id) || partition.elr.contains(&id);
                let is_lost = || kept == Kept::Nothing || !is_synced(topic, &default);
                (holds && is_lost()).then(|| Draft { lost: Some(id), ..Draft::of(partition.clone()) })
            });
            let is_new = kept == Kept::Nothing;
            trash::forget_replicas(&mut changes, id, is_new, |topic| is_new || !is_synced(topic, &default));
        }
        let broker_epoch = BrokerEpoch(i64::try_from(ctx.position).unwrap_or(i64::MAX));
        changes.push(Record::RegisterBroker(request.broker));
        if kept == Kept::Nothing {
            hold_back(&mut changes, id);
        }
        Ok(changes.finish(false, Reply::Registered(Registered { broker_epoch, cluster_id })))
    }
}

/// What a broker's new life still has of what it had acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kept {
    /// Everything: the last life ended in order.
    All,
    /// What was on stable storage.
    Synced,
    /// Unknown: a log directory is missing or new, and nobody knows what lay in it.
    Nothing,
}

impl Control {
    /// Source: KIP-966, which has no durability by `fsync` and so no [`Kept::Synced`].
    fn kept(&self, request: &RegisterBroker) -> Kept {
        match self.image.broker(request.broker.broker) {
            Some(known) if known.directories.iter().any(|id| !request.broker.directories.contains(id)) => {
                Kept::Nothing
            }
            Some(known) if known.epoch == request.previous_epoch => Kept::All,
            // Its directories are new, whatever a broker of this id had before it was unregistered.
            None if request.cluster_id.is_none() => Kept::Nothing,
            Some(_) | None => Kept::Synced,
        }
    }
}

/// Keeps a broker whose disk may be empty from leading what it alone was in sync with: the others would cut their logs to
/// its own, and lose what they still have. It says itself which logs it has found
/// ([`GiveUpReplicas`](crate::ops::give_up_replicas::GiveUpReplicas)), and takes none of them for complete.
fn hold_back(changes: &mut Changes<'_>, broker: BrokerId) {
    let image = changes.image().clone();
    let is_last = |partition: &Partition| partition.isr.contains(&broker) || partition.elr.contains(&broker);
    for (id, _) in image.replicas_of(broker).filter(|(_, partition)| is_last(partition)) {
        changes.push(Record::ReplicaOffline { partition: id, broker, offline: true });
    }
}

/// The `semel.durability` of a broker's topics that have none of their own.
fn default_durability(image: &ClusterImage, request: &RegisterBroker) -> String {
    let (key, node) = (broker::SEMEL_DURABILITY, FileOwner::Broker(request.broker.broker));
    let file: StaticConfigs =
        request.default_durability.iter().map(|value| (key.name().to_owned(), value.to_string())).collect();
    // Its file may have changed with this start: what was written before counts as synced only if both say so.
    let [now, before] =
        [Some(&file), None].map(|own| given(image, node, own, key).filter(|value| value != "fsync"));
    before.or(now).unwrap_or_else(|| "fsync".to_owned())
}

/// Whether a topic's records count only once they are on stable storage.
fn is_synced(topic: &Topic, default: &str) -> bool {
    topic.configs.get(keys::SEMEL_DURABILITY.name()).map_or(default, |value| value.trim()) == "fsync"
}

/// Whether the new process has locked a directory of the one that is registered: it could not, were that one alive.
fn shares_directory(known: &[DirectoryId], new: &metadata::RegisterBroker) -> bool {
    new.directories.iter().any(|id| known.contains(id))
}

fn check(broker: &metadata::RegisterBroker) -> Result<(), Error> {
    let refuse = |what: &str| Err(Error::InvalidRegistration(format!("broker {}: {what}", broker.broker)));
    if broker.broker.0 < 0 {
        return refuse("its id is negative");
    }
    let is_name = |text: &str| (1..=NAME_LENGTH_MAX).contains(&text.len());
    if !is_name(&broker.kafka_host) || broker.kafka_port == 0 {
        return refuse("it has no address for Kafka clients");
    }
    if !is_name(&broker.grpc_address) {
        return refuse("it has no gRPC address");
    }
    if broker.rack.as_ref().is_some_and(|rack| !is_name(rack)) {
        return refuse("its rack is empty or longer than 255 bytes");
    }
    if broker.directories.len() > DIRECTORIES_MAX {
        return refuse("it has more than 256 log directories");
    }
    // One that is no directory's would be shared by whoever has none.
    if broker.directories.iter().any(|id| id.is_reserved()) {
        return refuse("it uses a reserved directory id");
    }
    if repeated(broker.directories.iter()).is_some() {
        return refuse("it lists a log directory twice");
    }
    Ok(())
}

//! Who leads a partition, and who coordinates a group: asked of any broker, and remembered (the client's shell's `cluster` and
//! `coordinator`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_client_core::producer::{Fate, Trouble};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind, Shard, Topic, shard_of};
use semel_model::PartitionIndex;
use semel_rsm::shard::route::Owner;

use super::{
    calls::Calls,
    view::{Route, View},
};
use crate::{
    Flaw,
    message::Message,
    world::{NodeId, StreamId, World},
};

/// What is looked for.
pub(super) enum Sought {
    /// By a view of the topic that is newer than this.
    Leader(Arc<str>, PartitionIndex, u64),
    /// Of a group.
    Coordinator(Arc<str>),
    /// All that clients may read.
    Topics,
}

/// What was found.
pub(super) enum Found {
    Leader(Route),
    Coordinator(NodeId),
    Topics(Vec<(Arc<str>, i32)>),
}

/// Look-ups under way. `T` says whom each is for.
pub(super) struct Finding<T> {
    view: View,
    calls: Calls<()>,
    waiting: Vec<(T, Sought)>,
}

type Results<T> = Vec<(T, Result<Found, Trouble>)>;

impl<T> Finding<T> {
    pub(super) fn new(me: NodeId, world: &mut World) -> Self {
        let at = u8::try_from(world.random.below(u64::from(world.settings.brokers))).unwrap_or(0);
        let (all, controllers) = (world.settings.brokers, world.settings.controllers);
        let count = if world.settings.bootstraps_from_all { all } else { 1 };
        let brokers = (at..at + count).map(|at| NodeId(controllers + at % all)).collect();
        Self { view: View::new(brokers), calls: Calls::new(me), waiting: Vec::new() }
    }

    /// The same if nobody need be asked.
    pub(super) fn known(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        stale: u64,
        world: &World,
    ) -> Option<Route> {
        self.view.route(topic, partition, stale, world).ok()
    }

    /// What is known of a topic may not be right any more.
    pub(super) fn doubt(&mut self, topic: &str) {
        self.view.doubt(topic);
    }

    /// Finds it at once if it is known; else some broker is asked.
    pub(super) fn find(&mut self, whom: T, sought: Sought, world: &mut World) -> Option<(T, Found)> {
        if let Sought::Leader(topic, partition, stale) = &sought
            && let Some(route) = self.known(topic, *partition, *stale, world)
        {
            return Some((whom, Found::Leader(route)));
        }
        self.waiting.push((whom, sought));
        if self.calls.due().is_none() {
            let to = self.view.any();
            self.calls.make(to, (), world.settings.request_timeout, Message::Describe, world);
        }
        None
    }

    /// Nobody wants to know any more.
    pub(super) fn cancel(&mut self, is_it: impl Fn(&T) -> bool) {
        self.waiting.retain(|(whom, _)| !is_it(whom));
    }

    /// A broker has told what it knows.
    pub(super) fn described(&mut self, call: u64, image: &ClusterImage, world: &World) -> Results<T> {
        let Some(((), from)) = self.calls.answered(call) else { return Vec::new() };
        if world.has(Flaw::OldLeadersBelieved) {
            self.view.forget();
        }
        let waiting = std::mem::take(&mut self.waiting);
        let wanted: BTreeSet<&Arc<str>> = waiting
            .iter()
            .filter_map(|(_, sought)| match sought {
                Sought::Leader(topic, ..) => Some(topic),
                Sought::Coordinator(_) | Sought::Topics => None,
            })
            .collect();
        for topic in wanted {
            self.view.learn(topic, image, world);
        }
        let found = waiting.into_iter().map(|(whom, sought)| (whom, self.look(from, sought, image, world)));
        found.collect()
    }

    fn look(
        &mut self,
        from: NodeId,
        sought: Sought,
        image: &ClusterImage,
        world: &World,
    ) -> Result<Found, Trouble> {
        match sought {
            Sought::Leader(topic, partition, stale) => {
                let route = self.view.route(&topic, partition, stale, world);
                route.map(Found::Leader).map_err(|code| answered(code, &from.address()))
            }
            Sought::Coordinator(_) if world.settings.asks_brokers => Ok(Found::Coordinator(from)),
            Sought::Coordinator(group) => {
                let kind = CoordinatorKind::Group;
                let count = image.topic_by_name(kind.topic()).map_or(0, Topic::partition_count);
                let owner = shard_of(&group, count).and_then(|index| Owner::of(image, Shard { kind, index }));
                match owner {
                    Some(owner) => Ok(Found::Coordinator(NodeId::of(&owner.address))),
                    None => Err(answered(ErrorCode::CoordinatorNotAvailable, &from.address())),
                }
            }
            Sought::Topics => {
                let readable = image.topics().filter(|topic| !topic.name.is_internal());
                let readable = readable.map(|topic| (topic.name.as_str().into(), topic.partition_count()));
                Ok(Found::Topics(readable.collect()))
            }
        }
    }

    pub(super) fn tend(&mut self, world: &mut World) -> Results<T> {
        let late = self.calls.late(world);
        self.failed(&late)
    }

    pub(super) fn broken(&mut self, stream: StreamId) -> Results<T> {
        let lost = self.calls.broken(stream);
        self.failed(&lost)
    }

    fn failed(&mut self, calls: &[((), NodeId)]) -> Results<T> {
        let Some(((), from)) = calls.first() else { return Vec::new() };
        self.view.avoid(*from);
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        waiting.map(|(whom, _)| (whom, Err(silent(*from)))).collect()
    }

    pub(super) fn hang_up(&mut self, world: &mut World) {
        self.calls.hang_up(world);
        self.waiting.clear();
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.calls.due()
    }
}

/// A node has answered with that error.
pub(super) fn answered(code: ErrorCode, address: &str) -> Trouble {
    Trouble {
        code: code.code(),
        retriable: code.retriable(),
        message: code.name().into(),
        address: address.into(),
        fate: Fate::Answered,
    }
}

/// A node did not answer, or the connection broke before it did.
pub(super) fn silent(node: NodeId) -> Trouble {
    let fate = Fate::Unknown;
    Trouble { fate, ..answered(ErrorCode::NetworkException, &node.address()) }
}

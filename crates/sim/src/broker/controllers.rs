//! The broker's side of the controllers: registration, signs of life, metadata (the shell's `lifecycle`).

use std::{sync::Arc, time::Duration};

use semel_control::{
    Error, Reply, Request,
    ops::{
        heartbeat::{Heartbeat, HeartbeatAnswer},
        inventory::ReportInventory,
        register_broker::{RegisterBroker, Registered},
    },
};
use semel_metadata::{self as metadata, Change, DirectoryId, probes::Peer};
use semel_model::{BrokerEpoch, MetadataIndex};
use semel_partition::assignment::{Step, steps};

use super::Running;
use crate::{
    following::ANSWER_WITHIN,
    message::Message,
    world::{NodeId, StreamId, World},
};

/// Where a broker stands with the controllers.
pub(super) struct Registration {
    /// The last life that the controller gave it.
    pub(super) epoch: BrokerEpoch,
    is_registered: bool,
    /// The question that is out, and since when.
    asked: Option<(u64, Duration)>,
    is_fenced: bool,
}

impl Default for Registration {
    fn default() -> Self {
        Self { epoch: BrokerEpoch::NONE, is_registered: false, asked: None, is_fenced: true }
    }
}

impl Running {
    pub(super) fn tend_controllers(&mut self, world: &mut World) {
        if !self.registration.is_registered {
            return self.register(world);
        }
        if self.controllers.tend(world) {
            self.beat(world);
        }
        self.probing.tend(
            (self.me, Peer::Broker(self.id, self.registration.epoch)),
            &self.controllers,
            world,
        );
    }

    fn register(&mut self, world: &mut World) {
        if let Some((_, since)) = self.registration.asked {
            if world.now - since < ANSWER_WITHIN {
                return;
            }
            self.controllers.forget();
        }
        let broker = metadata::RegisterBroker {
            broker: self.id,
            incarnation: self.incarnation,
            kafka_host: Arc::from("h"),
            kafka_port: 1,
            grpc_address: self.me.address(),
            rack: None,
            directories: [DirectoryId(self.dir.meta().directory_id.to_bytes())].into(),
        };
        let cluster_id = Some(self.dir.meta().cluster_id.clone()).filter(|id| !id.is_empty());
        let previous_epoch = metadata::registration::previous_epoch(self.registration.epoch, self.ended_by);
        let request = RegisterBroker {
            broker,
            cluster_id,
            previous_epoch,
            default_durability: None,
            earlier_life_is_gone: false,
        };
        let number = self.controllers.ask(Request::RegisterBroker(request), world);
        self.registration.asked = Some((number, world.now));
    }

    pub(super) fn answered(
        &mut self,
        number: u64,
        answer: Result<Reply, Error>,
        leader: Option<NodeId>,
        world: &mut World,
    ) {
        if self.registration.asked.is_some_and(|(asked, _)| asked == number) {
            match answer {
                Ok(Reply::Registered(Registered { broker_epoch, cluster_id })) => {
                    world
                        .history
                        .note(world.now, Some(self.me), None, || format!("registered {broker_epoch}"));
                    self.registration.asked = None;
                    self.registration.epoch = broker_epoch;
                    self.registration.is_registered = true;
                    self.has_ended |= self.dir.bind_cluster(&cluster_id).is_err();
                    // Who is heard of in an earlier life can't join the in-sync replicas.
                    self.follow_anew(world);
                }
                Ok(_) => {}
                Err(error) => {
                    world.history.note(world.now, Some(self.me), None, || format!("not registered: {error}"));
                    self.registration.asked = None;
                    self.controllers.learn(leader);
                }
            }
            return;
        }
        self.isr_answered(number, answer, leader, world);
    }

    pub(super) fn beat(&mut self, world: &mut World) {
        if !self.registration.is_registered {
            return;
        }
        let beat = Heartbeat {
            broker: self.id,
            epoch: self.registration.epoch,
            metadata_index: self.controllers.session.subscribe_from(),
            want_fence: false,
            want_shutdown: self.stops_at.is_some(),
        };
        let history = self.controllers.session.image().history();
        if let Some(restore) = history.restore().filter(|_| history.awaits_inventory(self.id)) {
            // A backup is restored here only while it has every partition where it is.
            let (broker, epoch) = (self.id, self.registration.epoch);
            let inventory = ReportInventory {
                earlier_reports: None,
                broker,
                epoch,
                restore: restore.index,
                logs: [].into(),
                settings: Vec::new(),
                coordinator_topics: [].into(),
                elections: Default::default(),
            };
            self.controllers.ask(Request::ReportInventory(inventory), world);
        }
        let interval = world.settings.heartbeat;
        self.controllers.beat(Message::Beat(beat), interval, world);
    }

    pub(super) fn beat_answered(
        &mut self,
        answer: HeartbeatAnswer,
        committed: MetadataIndex,
        world: &mut World,
    ) {
        self.controllers.answered(committed, world.now);
        self.registration.is_fenced = answer.fenced;
        self.tend_readers(world);
        if answer.may_shutdown && self.stops_at.is_some() {
            self.stops_at = Some(world.now);
        }
    }

    pub(super) fn beat_refused(&mut self, error: &Error, leader: Option<NodeId>, world: &mut World) {
        world.history.note(world.now, Some(self.me), None, || format!("heartbeat refused: {error}"));
        self.controllers.refused();
        if matches!(error, Error::StaleBrokerEpoch(_) | Error::BrokerIdNotRegistered(_)) {
            // The controller knows another life of this broker.
            self.registration.is_registered = false;
        } else {
            self.controllers.learn(leader);
        }
    }

    pub(super) fn metadata(&mut self, stream: StreamId, message: metadata::Message, world: &mut World) {
        let Some(changes) = self.controllers.hear(stream, message, world) else { return };
        let image = self.controllers.session.image().clone();
        self.follow_tiers(&image);
        let hosted_from = |first| self.partitions.range(first..).map(|(id, _)| *id);
        for step in steps(self.id, &changes, &image, hosted_from) {
            match step {
                Step::Drop(id) => self.drop_partition(id, world),
                Step::Host(id) => self.host(id, world),
                // No topic's settings change here.
                Step::Reconfigure(_) => {}
                Step::TakeRole(id) => self.take_role(id, &image, world),
            }
        }
        self.given_up
            .unopened
            .retain(|id| image.partition(*id).is_some_and(|state| state.replicas.contains(&self.id)));
        if !self.is_current && image.has_registration(self.id, self.registration.epoch) {
            self.is_current = true;
            let damaged = self.partitions.iter().filter(|(_, hosted)| hosted.store.was_opened_damaged());
            for id in damaged.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.take_role(id, &image, world);
            }
        }
        world.images.insert(self.me, image);
        self.isr.has_new_metadata = true;
        self.tend_readers(world);
        let moves_shards = |change: &Change| {
            matches!(change, Change::Coordinator(_) | Change::CoordinatorLeft(_) | Change::ShardLease(_))
        };
        if changes.iter().any(moves_shards) {
            self.carry_on(world);
        }
        if self.registration.is_fenced && self.controllers.is_heard() {
            self.beat(world);
        }
    }
}

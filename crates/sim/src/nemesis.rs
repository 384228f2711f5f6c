//! What goes wrong, and how it ends.

use std::time::Duration;

use semel_control::{
    Request,
    ops::alter_reassignments::{AlterPartitionReassignments, Reassignment},
    ops::{
        delete_topics::{DeleteTopics, TopicRef},
        trash::RestoreTopic,
    },
};
use semel_env::sim::SimDisk;
use semel_model::{BrokerId, Millis, TopicPartition};

use crate::{
    cluster::Cluster,
    controller::Controller,
    world::{Cut, Event, NodeId, Timer},
};

/// A kind of misfortune.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A broker's process is killed; what it wrote stays.
    KillBroker,
    /// A broker's machine loses its power, and what was not synced.
    PowerCut,
    /// All brokers at once.
    PowerCutAll,
    KillController,
    PowerCutController,
    /// One node and all others do not reach each other.
    Isolate,
    /// Two groups of nodes do not reach each other.
    Split,
    /// One node is not heard, or hears nobody.
    OneWay,
    /// A node stands still, and does not know it afterwards.
    Pause,
    /// Somebody sets a wall clock.
    SetClock,
    SlowNetwork,
    SlowDisk,
    /// A connection breaks.
    Reset,
    /// A broker is asked to stop, and started again.
    ShutDown,
    /// A broker's disk is full for a while.
    FullDisk,
    /// One call to a broker's disk fails.
    DiskError,
    /// Somebody moves a partition to other brokers.
    Reassign,
    KillCoordinator,
    /// A coordinator is taken away in order, and another one added after a while.
    ScaleCoordinators,
    /// One coordinator and all others do not reach each other.
    IsolateCoordinator,
    /// A coordinator stands still, and does not know it afterwards.
    PauseCoordinator,
    /// A client does: others take its place meanwhile.
    PauseClient,
    KillClient,
    /// Every machine loses its power at once.
    Blackout,
    /// One of three controllers gets an empty disk, while the others may vote.
    WipeController,
    /// The only controller's log is copied; or it loses its disk, and goes on from the last copy.
    RestoreBackup,
    /// Somebody deletes a topic, or restores it.
    DeleteTopic,
}

const ALL: usize = 23;

impl Fault {
    /// Those that any seed may draw; see [`Settings::widen`](crate::settings::Settings::widen) for the others.
    pub(crate) const ALL: [Self; ALL] = [
        Self::KillBroker,
        Self::PowerCut,
        Self::PowerCutAll,
        Self::KillController,
        Self::PowerCutController,
        Self::Isolate,
        Self::Split,
        Self::OneWay,
        Self::Pause,
        Self::SetClock,
        Self::SlowNetwork,
        Self::SlowDisk,
        Self::Reset,
        Self::ShutDown,
        Self::FullDisk,
        Self::DiskError,
        Self::Reassign,
        Self::KillCoordinator,
        Self::ScaleCoordinators,
        Self::IsolateCoordinator,
        Self::PauseCoordinator,
        Self::PauseClient,
        Self::KillClient,
    ];

    /// Whether a broker loses what it has written and not synced.
    pub(crate) fn loses_page_cache(self) -> bool {
        matches!(self, Self::PowerCut | Self::PowerCutAll | Self::Blackout)
    }
}

impl Cluster {
    /// Brings on the fault of that number in the settings, and plans the next one.
    pub(crate) fn strike(&mut self, number: usize) {
        let (fault, every) = self.world.settings.faults[number];
        let next = self.world.now + self.world.random.between(every / 4, every * 2);
        self.world.schedule(next, Event::Fault(number));
        let seconds = Duration::from_secs;
        let span = self.world.random.spread(Duration::from_millis(50), seconds(40));
        self.world.history.note(self.world.now, None, None, || format!("fault: {fault:?} for {span:?}"));
        let broker = NodeId(
            self.world.settings.controllers
                + u8::try_from(self.world.random.index(self.brokers.len())).unwrap_or(0),
        );
        let controller = NodeId(u8::try_from(self.world.random.index(self.controllers.len())).unwrap_or(0));
        let server = if self.world.random.chance(300) { controller } else { broker };
        let first = self.controllers.len() + self.brokers.len();
        let coordinator = match self.coordinators.len() {
            0 => None,
            count => u8::try_from(first + self.world.random.index(count)).ok().map(NodeId),
        };
        let client = self.world.random.index(self.clients.len());
        let client = self.clients[client].me;
        match fault {
            Fault::KillBroker => self.stop(broker, false, span),
            Fault::PowerCut => self.stop(broker, true, span),
            Fault::PowerCutAll => {
                for at in 0..self.brokers.len() {
                    let node = self.brokers[at].me;
                    let down = self.world.random.spread(Duration::from_millis(50), seconds(20));
                    self.stop(node, true, down);
                }
            }
            Fault::KillController => self.stop(controller, false, span),
            Fault::PowerCutController => self.stop(controller, true, span),
            Fault::Isolate => self.cut(Cut { inside: server.bit(), blocks_out: true, blocks_in: true }, span),
            Fault::Split => {
                let inside = self.world.random.next();
                self.cut(Cut { inside, blocks_out: true, blocks_in: true }, span);
            }
            Fault::OneWay => {
                let blocks_out = self.world.random.chance(500);
                self.cut(Cut { inside: server.bit(), blocks_out, blocks_in: !blocks_out }, span);
            }
            Fault::Pause => {
                let until = self.world.now + span;
                self.world.machines[server.at()].paused_until = until;
            }
            Fault::SetClock => {
                let skew = self.world.random.spread(Duration::from_millis(100), seconds(7200));
                let skew = i64::try_from(skew.as_millis()).unwrap_or(0);
                let is_late = self.world.random.chance(500);
                self.world.machines[server.at()].skew = if is_late { -skew } else { skew };
            }
            Fault::SlowNetwork => {
                let lag = self.world.random.spread(Duration::from_millis(5), seconds(5));
                self.world.machines[server.at()].lag = lag;
                self.mend_later(span);
            }
            Fault::SlowDisk => {
                let lag = self.world.random.spread(Duration::from_millis(5), seconds(20));
                self.world.machines[broker.at()].disk_lag = lag;
                self.mend_later(span);
            }
            Fault::Reset => {
                if let Some(stream) = self.world.any_stream() {
                    self.world.reset(stream);
                }
            }
            Fault::ShutDown => self.brokers[broker.at() - self.controllers.len()].shut_down(&mut self.world),
            Fault::FullDisk => {
                let disk = &self.brokers[broker.at() - self.controllers.len()].disk;
                disk.set_capacity(Some(disk.used() + self.world.random.below(10_000)));
                self.mend_later(span);
            }
            Fault::DiskError => {
                let disk = &self.brokers[broker.at() - self.controllers.len()].disk;
                disk.fail_after(self.world.random.below(20));
            }
            Fault::DeleteTopic => {
                if !self.restore_topic() {
                    let topics = vec![TopicRef::Id(self.world.truth.topics.orders)];
                    self.ask_controllers(&Request::TrashTopics(DeleteTopics { topics }, Millis(86_400_000)));
                }
            }
            Fault::Reassign => self.reassign(),
            Fault::KillCoordinator => {
                if let Some(node) = coordinator {
                    self.stop(node, false, span);
                }
            }
            Fault::ScaleCoordinators => {
                if let Some(node) = coordinator {
                    self.coordinators[node.at() - first].shut_down(&mut self.world);
                }
            }
            Fault::IsolateCoordinator => {
                if let Some(node) = coordinator {
                    self.cut(Cut { inside: node.bit(), blocks_out: true, blocks_in: true }, span);
                }
            }
            Fault::PauseCoordinator => {
                if let Some(node) = coordinator {
                    self.world.machines[node.at()].paused_until = self.world.now + span;
                }
            }
            Fault::PauseClient => self.world.machines[client.at()].paused_until = self.world.now + span,
            Fault::KillClient => self.stop(client, false, span),
            Fault::Blackout => {
                for node in (0..self.world.settings.servers()).filter_map(|at| u8::try_from(at).ok()) {
                    let down = self.world.random.spread(Duration::from_millis(50), seconds(10));
                    self.stop(NodeId(node), true, down);
                }
            }
            Fault::WipeController => {
                let mut others = self.controllers.iter().filter(|other| other.me != controller);
                if self.controllers.len() > 1 && others.all(|other| other.is_admitted) {
                    self.replace_disk(controller, span / 20);
                }
            }
            Fault::RestoreBackup => match &mut self.controllers[..] {
                [only] if only.has_usable_backup() => {
                    self.replace_disk(controller, span);
                    self.controllers[0].restore(&mut self.world);
                }
                [only] => only.back_up(),
                _ => {}
            },
        }
    }

    /// Asks for the restore of a deleted topic. Returns whether there is one.
    pub(crate) fn restore_topic(&mut self) -> bool {
        let newest = self.controllers.iter().filter_map(Controller::image).max_by_key(|image| image.index());
        let Some(id) = newest.and_then(|image| Some(image.trash().next()?.topic.id)) else { return false };
        self.ask_controllers(&Request::RestoreTopic(RestoreTopic { id, replace: None }));
        true
    }

    fn replace_disk(&mut self, controller: NodeId, down: Duration) {
        self.stop(controller, true, down);
        self.world.history.note(self.world.now, Some(controller), None, || "loses its disk".to_owned());
        self.controllers[controller.at()].replace_disk(SimDisk::new(self.world.random.next()));
    }

    fn reassign(&mut self) {
        let Some(image) = self.controllers.iter().find_map(Controller::image) else { return };
        let partitions: Vec<TopicPartition> =
            image.topics().flat_map(|topic| topic.iter().map(|(id, _)| id).collect::<Vec<_>>()).collect();
        if partitions.is_empty() {
            return;
        }
        let partition = self.world.random.pick(&partitions);
        let mut replicas: Vec<BrokerId> = self.brokers.iter().map(|broker| broker.id).collect();
        while replicas.len() > usize::try_from(self.world.settings.replication_factor).unwrap_or(1) {
            let gone = self.world.random.index(replicas.len());
            replicas.remove(gone);
        }
        let first = self.world.random.index(replicas.len());
        replicas.swap(0, first);
        let request = AlterPartitionReassignments {
            partitions: vec![Reassignment { partition, replicas }],
            allow_replication_factor_change: false,
        };
        self.ask_controllers(&Request::AlterPartitionReassignments(request));
    }

    fn cut(&mut self, cut: Cut, span: Duration) {
        let number = self.mend_later(span);
        self.world.cuts.insert(number, cut);
    }

    fn mend_later(&mut self, span: Duration) -> u64 {
        let number = self.world.number();
        self.world.schedule(self.world.now + span, Event::Mended(number));
        number
    }

    /// A cut ends by its number. Lags end with any fault that does: which is as random as anything else.
    pub(crate) fn mended(&mut self, number: u64) {
        if self.world.cuts.remove(&number).is_none() {
            for machine in &mut self.world.machines {
                (machine.lag, machine.disk_lag) = (Duration::ZERO, Duration::ZERO);
            }
            self.mend_disks();
        }
    }

    fn mend_disks(&self) {
        for broker in &self.brokers {
            broker.disk.set_capacity(None);
            broker.disk.heal();
        }
    }

    /// A process ends, with the machine's power or alone, and starts again after `down`.
    pub(crate) fn stop(&mut self, node: NodeId, power_cut: bool, down: Duration) {
        if !self.world.machines[node.at()].is_up {
            return;
        }
        self.world.history.note(self.world.now, Some(node), None, || {
            if power_cut { "loses its power".to_owned() } else { "is killed".to_owned() }
        });
        let (controllers, brokers) = (self.controllers.len(), self.brokers.len());
        let servers = self.world.settings.servers();
        if let Some(controller) = self.controllers.get_mut(node.at()) {
            controller.stop(power_cut);
        } else if node.at() >= servers {
            self.clients[node.at() - servers].stop();
        } else if node.at() >= controllers + brokers {
            let loses_disk = self.world.random.chance(300);
            self.coordinators[node.at() - controllers - brokers].stop(loses_disk);
        } else {
            let broker = &mut self.brokers[node.at() - controllers];
            broker.stop();
            match (power_cut, self.world.random.chance(500)) {
                (false, _) => broker.disk.kill(),
                (true, false) => broker.disk.crash(),
                (true, true) => broker.disk.crash_losing_all(),
            }
            if self.world.settings.faulty_disk == Some(broker.id) && self.world.random.chance(600) {
                broker.damage(&mut self.world);
            }
        }
        let silently = power_cut && self.world.random.chance(500);
        self.world.vanish(node, silently);
        self.world.timer(node, down, Timer::Start);
    }

    /// From now on nothing goes wrong.
    pub(crate) fn end_faults(&mut self) {
        self.world.history.note(self.world.now, None, None, || "all faults end".to_owned());
        self.world.settings.faults.clear();
        self.world.settings.loss = 0;
        self.world.settings.faulty_disk = None;
        // Clients that wait less than a healthy cluster takes are a fault too.
        self.world.settings.is_impatient = false;
        self.world.settings.request_timeout = self.world.settings.request_timeout.max(Duration::from_secs(2));
        self.world.cuts.clear();
        self.world.broken_links.clear();
        self.world.slow_links.clear();
        for machine in &mut self.world.machines {
            machine.stays_down = false;
            (machine.lag, machine.disk_lag) = (Duration::ZERO, Duration::ZERO);
            machine.paused_until = machine.paused_until.min(self.world.now);
        }
        self.mend_disks();
        let down: Vec<NodeId> = (0..self.world.settings.nodes())
            .filter(|at| !self.world.machines[*at].is_up)
            .map(|at| NodeId(u8::try_from(at).unwrap_or(0)))
            .collect();
        for node in down {
            self.start(node);
        }
    }
}

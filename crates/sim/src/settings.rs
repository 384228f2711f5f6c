//! What one seed makes of the cluster and of its luck. Each run has other sizes, other limits and a random few of the
//! faults, at random rates: bugs that need one fault alone are not drowned by the others.

use std::time::Duration;

use semel_client_core::{
    consumer::{GroupProtocol, Isolation, Strategy},
    producer,
};
use semel_metadata::CoordinatorKind;
use semel_model::{BrokerId, Millis, Regression};
use semel_partition::Durability;
use semel_rsm::shard::Limits;

use crate::{
    Flaw,
    client::{Delivery, Duty, Habit, RetryBy, StreamsConfig, Task},
    cluster::{SINK, SOURCE},
    nemesis::Fault,
    random::Random,
};

/// A window of idempotency keys that no run outlasts, however its clocks are set.
pub(crate) const LONG_WINDOW: Millis = Millis(24 * 3_600_000);

/// What a run is made with.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) controllers: u8,
    pub(crate) brokers: u8,
    /// Of each kind; 0: there are neither transactions nor groups.
    pub(crate) coordinators: u8,
    /// Partitions of each of their topics.
    pub(crate) shards: i32,
    /// What is held of each shard.
    limits: Limits,
    /// Of each client.
    pub(crate) tasks: Vec<Task>,
    pub(crate) producer: producer::Config,
    /// `transaction.timeout.ms`.
    pub(crate) transaction_timeout: Millis,
    /// `group.consumer.session.timeout.ms`, and `session.timeout.ms` of classic members.
    pub(crate) member_timeout: Millis,
    /// `group.streams.num.standby.replicas`.
    pub(crate) standby_replicas: usize,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i32,
    pub(crate) min_insync_replicas: usize,
    /// Whether the brokers' files give that minimum, and not the topics.
    pub(crate) has_min_isr_in_files: bool,
    pub(crate) durability: Durability,
    /// How long faults happen.
    pub(crate) duration: Duration,
    /// Of a message, from and to.
    pub(crate) latency: (Duration, Duration),
    /// How many of a thousand datagrams are lost; as many come twice.
    pub(crate) loss: u64,
    /// After how long a silent connection counts as broken.
    pub(crate) keep_alive: Duration,
    /// Of one sync.
    pub(crate) sync: Duration,
    pub(crate) segment_bytes: u32,
    /// `semel.journal.bytes`: none, one that is often full, or one that lasts.
    pub(crate) journal_bytes: u64,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Millis,
    /// `broker.session.timeout.ms`.
    pub(crate) session_timeout: Duration,
    /// `broker.heartbeat.interval.ms`.
    pub(crate) heartbeat: Duration,
    /// `request.timeout.ms` of the clients.
    pub(crate) request_timeout: Duration,
    /// Between two batches of a producer.
    pub(crate) pace: Duration,
    /// Workers sometimes abort while their batches are under way.
    pub(crate) is_impatient: bool,
    /// Consumers reach their group's coordinator through a broker, as Kafka's clients do.
    pub(crate) asks_brokers: bool,
    /// Clients know every broker from the start, and not only one.
    pub(crate) bootstraps_from_all: bool,
    /// Whether members confirm every assignment, workers read their partitions in turn, and a refused request goes to another broker.
    /// Otherwise clients can wait for long.
    pub(crate) recovers_like_kafka: bool,
    /// How many of a thousand requests reach a coordinator only after their clients have given them up.
    pub(crate) questions_late: u64,
    /// How many of a thousand answers of coordinators never reach their brokers.
    pub(crate) answers_lost: u64,
    /// How many of a thousand requests to the table are DeleteRecords.
    pub(crate) deletions: u64,
    /// The same of the services' requests.
    pub(crate) order_deletions: u64,
    /// `semel.idempotency.window.ms`.
    pub(crate) key_window: Millis,
    /// The broker whose files are often damaged when it stops.
    pub(crate) faulty_disk: Option<BrokerId>,
    /// Whether logs have a manifest and seals, as from `metadata.version` 30 on.
    pub(crate) has_manifest: bool,
    /// `semel.unclean.recovery.timeout.ms`.
    pub(crate) recovery_timeout: Duration,
    /// Each with the time from one to the next, on average.
    pub(crate) faults: Vec<(Fault, Duration)>,
}

impl Settings {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let seconds = Duration::from_secs;
        let millis = Duration::from_millis;
        let brokers = 3 + u8::try_from(random.below(3)).unwrap_or(0);
        let durability = if random.chance(800) { Durability::Fsync } else { Durability::Os };
        let faults = Fault::ALL
            .into_iter()
            // What is not synced is lost with the power, as promised.
            .filter(|fault| durability == Durability::Fsync || !fault.loses_page_cache())
            .filter(|_| random.chance(350))
            .collect::<Vec<_>>()
            .into_iter()
            .map(|fault| (fault, random.spread(seconds(3), seconds(160))))
            .collect();
        let coordinators =
            if random.chance(750) { 1 + u8::try_from(random.below(3)).unwrap_or(0) } else { 0 };
        let request_timeout = random.pick(&[seconds(2), seconds(30)]);
        let tasks = draw_tasks(coordinators > 0, random);
        let session_timeout = random.pick(&[seconds(3), seconds(9)]);
        // Busy runs are short, and find what needs much under way; quiet ones are long, and find what needs many faults in a row.
        let (pace, longest) = random.pick(&[
            (millis(40), seconds(120)),
            (millis(200), seconds(300)),
            (seconds(1), seconds(900)),
            (seconds(4), seconds(3000)),
        ]);
        Self {
            controllers: if random.chance(150) { 1 } else { 3 },
            brokers,
            coordinators,
            shards: 1 + i32::try_from(random.below(2)).unwrap_or(0),
            limits: Limits {
                in_flight: random.pick(&[1, 3, 1024]),
                parked: random.pick(&[1, 1024]),
                ..Limits::default()
            },
            tasks,
            producer: draw_producer(request_timeout, random),
            transaction_timeout: random.pick(&[Millis(3000), Millis(20_000)]),
            member_timeout: random.pick(&[Millis(3000), Millis(9000)]),
            standby_replicas: 0,
            partitions: 1 + i32::try_from(random.below(3)).unwrap_or(0),
            replication_factor: if random.chance(850) { 3 } else { 2 },
            min_insync_replicas: if random.chance(600) { 2 } else { 1 },
            has_min_isr_in_files: false,
            durability,
            duration: random.between(longest / 3, longest),
            latency: random.pick(&[(millis(0), millis(1)), (millis(1), millis(5)), (millis(0), millis(60))]),
            loss: random.pick(&[0, 0, 5, 50, 200]),
            keep_alive: random.pick(&[seconds(5), seconds(20)]),
            sync: random.pick(&[millis(1), millis(4), millis(30)]),
            segment_bytes: random.pick(&[4 << 10, 64 << 10, 1 << 20]),
            journal_bytes: 0,
            lag_max: random.pick(&[Millis(1000), Millis(4000), Millis(30_000)]),
            session_timeout,
            heartbeat: random.pick(&[millis(500), session_timeout / 4]),
            request_timeout,
            pace,
            is_impatient: false,
            asks_brokers: false,
            bootstraps_from_all: false,
            recovers_like_kafka: false,
            questions_late: 0,
            answers_lost: 0,
            deletions: 0,
            order_deletions: 0,
            key_window: LONG_WINDOW,
            faulty_disk: None,
            has_manifest: true,
            recovery_timeout: seconds(15),
            faults,
        }
    }

    /// Adds a compacted topic with DeleteRecords, a share group, and the faults that take controllers' disks or all power.
    pub(crate) fn widen(&mut self, random: &mut Random) {
        self.tasks.push(Task::Update);
        self.deletions = random.pick(&[0, 2, 30]);
        if self.coordinators > 0 {
            self.tasks.extend(vec![Task::Share; 1 + random.index(2)]);
        }
        if random.chance(300) {
            self.controllers = 1;
        }
        let of_disks = if self.controllers == 1 { Fault::RestoreBackup } else { Fault::WipeController };
        for fault in [of_disks, Fault::Blackout] {
            if random.chance(700) && (self.durability == Durability::Fsync || !fault.loses_page_cache()) {
                self.faults.push((fault, random.spread(Duration::from_secs(5), Duration::from_secs(80))));
            }
        }
    }

    /// Gives one broker a disk that damages its files. Every record is on two disks, and no replica leads before it has been compared
    /// with another: else a loss is reported, but not prevented.
    pub(crate) fn add_damage(&mut self, random: &mut Random) {
        self.set_faulty_disk();
        // Restored metadata is a second participant that is wrong.
        self.faults.retain(|(fault, _)| *fault != Fault::RestoreBackup);
        for fault in [Fault::PowerCutAll, Fault::ShutDown, Fault::KillBroker] {
            self.faults.push((fault, random.spread(Duration::from_secs(10), Duration::from_secs(80))));
        }
    }

    fn set_faulty_disk(&mut self) {
        (self.faulty_disk, self.recovery_timeout) = (Some(BrokerId(1)), Duration::MAX);
        (self.replication_factor, self.min_insync_replicas, self.durability) = (3, 2, Durability::Fsync);
    }

    /// Adds a streams application, whose instances are killed and paused while its coordinator fails.
    pub(crate) fn add_streams(&mut self, random: &mut Random) {
        self.coordinators = self.coordinators.max(2);
        self.standby_replicas = random.index(3);
        // No log takes a batch that is larger than a segment, and one has the assignment of all members.
        self.segment_bytes = self.segment_bytes.max(64 << 10);
        let (is_static, restarts) = (random.chance(400), random.pick(&[0, 1, 5]));
        for _ in 0..2 + random.index(2) {
            self.tasks.push(Task::Streams(StreamsConfig {
                threads: 1 + random.index(2),
                is_static,
                restarts,
            }));
        }
        for fault in [Fault::KillClient, Fault::PauseClient, Fault::KillCoordinator] {
            if random.chance(500) {
                self.faults.push((fault, random.spread(Duration::from_secs(3), Duration::from_secs(80))));
            }
        }
    }

    /// Adds services with idempotency keys on a topic that keeps few of their records, and writers that race conditional appends.
    pub(crate) fn add_keys(&mut self, random: &mut Random) {
        self.tasks.extend([Delivery::Plain, Delivery::Idempotent].map(Task::Order));
        if self.coordinators > 0 {
            self.tasks.extend(vec![Task::Order(Delivery::Transactional); 1 + random.index(2)]);
        }
        self.tasks.extend([RetryBy::Sequence, RetryBy::IdempotencyKeys].map(Task::Race));
        self.order_deletions = random.pick(&[0, 5, 50]);
        // A window counts by wall clocks.
        if self.faults.iter().all(|(fault, _)| *fault != Fault::SetClock) {
            self.key_window = random.pick(&[Millis(10_000), Millis(60_000), LONG_WINDOW]);
        }
        for fault in [Fault::Reassign, Fault::KillBroker] {
            if random.chance(500) {
                self.faults.push((fault, random.spread(Duration::from_secs(3), Duration::from_secs(80))));
            }
        }
    }

    /// Replaces the clients with the messaging services of two or three brokers.
    pub(crate) fn use_messaging(&mut self, random: &mut Random) {
        let seconds = Duration::from_secs;
        self.tasks = (1..=random.pick(&[2, 3])).map(|id| Task::Messaging(BrokerId(id))).collect();
        (self.coordinators, self.segment_bytes) =
            (self.coordinators.max(2), self.segment_bytes.max(64 << 10));
        (self.pace, self.duration) =
            (seconds(random.pick(&[1, 2])), random.between(seconds(20), seconds(90)));
        (self.questions_late, self.answers_lost) = (random.pick(&[0, 10, 80]), random.pick(&[0, 10, 80]));
        for fault in [Fault::KillBroker, Fault::Isolate, Fault::PauseClient] {
            self.faults.push((fault, random.spread(seconds(10), seconds(80))));
        }
        // A commit needs many nodes at once, so under constant faults none would be in flight when the next one comes.
        let calm = random.pick(&[1, 3, 9]);
        self.faults.iter_mut().for_each(|(_, every)| *every *= calm);
    }

    /// Makes it likely that this flaw shows: the faults that it takes come often, and much is under way when they do.
    pub(crate) fn provoke(&mut self, flaw: Flaw) {
        let faults: &[Fault] = match flaw {
            Flaw::SyncSkipped => &[Fault::PowerCutAll, Fault::PowerCut],
            Flaw::CutByLength => &[Fault::Isolate, Fault::KillBroker, Fault::OneWay],
            Flaw::IsrAssumed => &[Fault::Split],
            Flaw::ProducersForgotten | Flaw::AnsweredEarly => &[Fault::KillBroker, Fault::Isolate],
            Flaw::OldLeadersBelieved => &[Fault::Isolate, Fault::OneWay, Fault::Split],
            Flaw::LostTakenForUnsent => &[Fault::KillBroker, Fault::Reset, Fault::Isolate],
            Flaw::UndecidedShown
            | Flaw::AbortedShown
            | Flaw::LostResponseCalledSafe
            | Flaw::AbortSkipped
            | Flaw::FailedCommitSkipped
            | Flaw::StrayCommitIgnored
            | Flaw::ComparisonSkipped
            | Flaw::SourceUnobserved
            | Flaw::ForeignProducersKept
            | Flaw::GapsUnsearched
            | Flaw::LastObservationSkipped
            | Flaw::DeletedBeforeUpload
            | Flaw::UndecidedUploaded
            | Flaw::PendingUploadSwept
            | Flaw::UploadsOverruled
            | Flaw::HoldSkipped
            | Flaw::DrainSkipped
            | Flaw::CoordinatorLogsRestored
            | Flaw::DataBeforeGroups
            | Flaw::ReleaseUnconfirmed
            | Flaw::CleanedToHighWatermark
            | Flaw::CompactedIncrementKept
            | Flaw::StartNotedLate => &[],
            Flaw::LeaseUnchecked => &[Fault::IsolateCoordinator, Fault::PauseCoordinator],
            Flaw::MarkersForgotten => &[Fault::KillCoordinator],
            Flaw::LateRequestsTaken => &[Fault::SlowNetwork],
            Flaw::VerificationOff => &[Fault::SlowNetwork, Fault::Isolate, Fault::OneWay],
            Flaw::GenerationUnchecked => &[Fault::PauseClient],
            Flaw::UnstableOffsetsTold => &[Fault::PauseClient, Fault::KillCoordinator],
        };
        let is_rare = Flaw::RARE.contains(&flaw);
        let every = Duration::from_secs(if is_rare { 4 } else { 12 });
        self.faults = faults.iter().map(|fault| (*fault, every)).collect();
        if flaw == Flaw::IsrAssumed {
            // Leaders that are cut off and commit alone.
            (self.min_insync_replicas, self.lag_max) = (1, Millis(1000));
        }
        if flaw == Flaw::LostTakenForUnsent {
            // One that gives up, and says what became of its records.
            (self.producer.retries, self.producer.delivery_timeout) = (1, Duration::from_secs(4));
        }
        if flaw.is_of_storage() {
            self.coordinators = 0;
            self.tasks.retain(|task| match task {
                Task::Produce => true,
                Task::Consume(habit) => habit.group.is_none(),
                Task::Work(..)
                | Task::Update
                | Task::Share
                | Task::Streams(_)
                | Task::Order(_)
                | Task::Race(_)
                | Task::Resend
                | Task::Messaging(_) => false,
            });
            self.tasks.iter_mut().for_each(|task| {
                if let Task::Consume(habit) = task {
                    habit.topics = vec![SOURCE];
                }
            });
        } else {
            let duty = match flaw {
                Flaw::LateRequestsTaken | Flaw::VerificationOff => Duty::Older,
                _ => Duty::Newer,
            };
            self.coordinators = 2;
            // Those of one name fence each other, which would hide what a zombie may do.
            let alike = if flaw == Flaw::VerificationOff { 2 } else { 1 };
            let worker = |at| Task::Work(duty, format!("{duty:?}-{}", at / alike).into());
            self.tasks = (0..4).map(worker).collect();
            self.tasks
                .extend([Task::Produce, Task::Consume(Habit::new(vec![SINK], Isolation::ReadCommitted))]);
            (self.transaction_timeout, self.member_timeout) = (Millis(3000), Millis(3000));
            self.request_timeout = Duration::from_secs(2);
            match flaw {
                // Whoever has lost its partitions still has its transaction.
                Flaw::GenerationUnchecked | Flaw::UnstableOffsetsTold => {
                    self.transaction_timeout = Millis(60_000)
                }
                // A batch comes after its transaction has ended.
                Flaw::VerificationOff => self.is_impatient = true,
                Flaw::LateRequestsTaken => self.request_timeout = Duration::from_millis(300),
                // Much is owed when a coordinator ends.
                Flaw::MarkersForgotten => {
                    (self.sync, self.latency.1) = (Duration::from_millis(30), Duration::from_millis(60))
                }
                _ => {}
            }
        }
        self.durability = Durability::Fsync;
        self.pace = Duration::from_millis(40);
        self.duration = Duration::from_secs(180);
    }

    /// Makes it likely that the run reaches this fixed fault.
    pub(crate) fn aim_at(&mut self, regression: Regression) {
        let (seconds, millis) = (Duration::from_secs, Duration::from_millis);
        let readers = |protocol, is_static, commits_itself| {
            let group = Some("readers".into());
            let habit = Habit {
                group,
                protocol,
                is_static,
                commits_itself,
                ..Habit::new(vec![SOURCE], Isolation::ReadCommitted)
            };
            [vec![Task::Produce], vec![Task::Consume(habit); 3]].concat()
        };
        let (cooperative, coordinated) = (
            GroupProtocol::classic(&[Strategy::CooperativeSticky]),
            GroupProtocol::Coordinator { assignor: None },
        );
        (self.controllers, self.brokers, self.coordinators, self.shards) = (1, 3, 2, 1);
        (self.partitions, self.durability, self.loss) = (3, Durability::Fsync, 0);
        (self.latency, self.request_timeout) = ((millis(0), millis(60)), seconds(2));
        (self.pace, self.duration) = (millis(200), seconds(30));
        let faults: &[(Fault, u64)] = match regression {
            Regression::SecondRoundSkipped => {
                (self.tasks, self.member_timeout) = (readers(cooperative, true, true), Millis(3000));
                &[(Fault::KillClient, 1000)]
            }
            // The next rebalance would mend these two, so their runs are short.
            Regression::ClaimForgotten => {
                (self.tasks, self.member_timeout) = (readers(cooperative, false, true), Millis(3000));
                (self.duration, self.pace, self.partitions) = (seconds(12), millis(40), 6);
                self.request_timeout = millis(500);
                &[(Fault::PauseClient, 4000)]
            }
            Regression::HeartbeatRepeated => {
                (self.tasks, self.member_timeout) = (readers(coordinated, false, true), Millis(3000));
                (self.duration, self.pace, self.answers_lost) = (seconds(15), seconds(1), 300);
                self.asks_brokers = true;
                &[(Fault::PauseClient, 6000)]
            }
            Regression::CommitGoesBack => {
                let eager = GroupProtocol::classic(&[Strategy::RoundRobin]);
                (self.tasks, self.member_timeout) = (readers(eager, false, true), Millis(9000));
                (self.latency, self.questions_late, self.asks_brokers) = ((millis(0), millis(1)), 50, true);
                &[]
            }
            Regression::TaskAssignedBeforeRevoked | Regression::StaleTaskCommitAccepted => {
                let instance =
                    |is_static| Task::Streams(StreamsConfig { threads: 2, is_static, restarts: 5 });
                (self.tasks, self.standby_replicas) = ([false, true, true].map(instance).into(), 1);
                (self.member_timeout, self.questions_late, self.answers_lost) = (Millis(3000), 50, 20);
                &[(Fault::KillClient, 15_000), (Fault::PauseClient, 15_000), (Fault::KillCoordinator, 20_000)]
            }
            Regression::DamageBelieved => {
                (self.tasks, self.coordinators) = (vec![Task::Produce], 0);
                self.set_faulty_disk();
                &[(Fault::PowerCutAll, 8000)]
            }
            Regression::RollNotSynced => {
                // A manifest names every log before it is written to. Nor must another replica make up for the hole.
                (self.has_manifest, self.replication_factor, self.min_insync_replicas) = (false, 1, 1);
                (self.tasks, self.coordinators, self.brokers) = (vec![Task::Produce; 2], 0, 5);
                (self.segment_bytes, self.sync, self.pace) = (1500, millis(30), millis(40));
                &[(Fault::PowerCut, 700), (Fault::Reassign, 200)]
            }
            Regression::LeaderEpochKept => {
                // Few records, so that the delayed position of a replica that was removed and added again still looks caught up.
                (self.tasks, self.coordinators, self.partitions) = (vec![Task::Produce], 0, 1);
                (self.replication_factor, self.min_insync_replicas, self.pace) = (2, 1, seconds(1));
                &[(Fault::Reassign, 300), (Fault::SlowNetwork, 2000)]
            }
            Regression::LateOffsetsTaken => {
                self.provoke(Flaw::LateRequestsTaken);
                (self.transaction_timeout, self.member_timeout) = (Millis(20_000), Millis(9000));
                (self.latency, self.questions_late) = ((millis(1), millis(5)), 50);
                (self.pace, self.duration) = (millis(100), seconds(30));
                &[]
            }
            Regression::RaftLogNotSynced => {
                (self.tasks, self.coordinators, self.controllers) = (vec![Task::Produce], 0, 3);
                &[(Fault::Blackout, 10_000)]
            }
            Regression::EmptyLogVotes => {
                (self.tasks, self.coordinators, self.controllers) = (vec![Task::Produce], 0, 3);
                (self.brokers, self.duration) = (5, seconds(60));
                &[(Fault::WipeController, 2000), (Fault::KillController, 4000), (Fault::Reassign, 300)]
            }
            Regression::CopiedFromTwo | Regression::EpochStartRemoved => {
                (self.tasks, self.coordinators, self.pace) = (vec![Task::Update], 0, millis(40));
                (self.brokers, self.replication_factor, self.duration) = (5, 3, seconds(60));
                if regression == Regression::CopiedFromTwo {
                    &[(Fault::Reassign, 500), (Fault::Reset, 200), (Fault::ShutDown, 3000)]
                } else {
                    &[
                        (Fault::Reset, 200),
                        (Fault::ShutDown, 3000),
                        (Fault::KillBroker, 2000),
                        (Fault::Reassign, 300),
                    ]
                }
            }
            Regression::TombstoneMissed | Regression::StartInsideBatch => {
                (self.tasks, self.coordinators, self.pace) = (vec![Task::Update], 0, millis(40));
                (self.replication_factor, self.min_insync_replicas) = (3, 1);
                self.deletions = if regression == Regression::StartInsideBatch { 30 } else { 0 };
                &[(Fault::KillBroker, 6000)]
            }
            Regression::KeysNotCopied | Regression::InSyncWithoutKeys => {
                (self.tasks, self.coordinators) = (vec![Task::Order(Delivery::Idempotent)], 0);
                (self.brokers, self.replication_factor, self.min_insync_replicas) = (5, 2, 1);
                if regression == Regression::KeysNotCopied {
                    self.pace = millis(40);
                    &[(Fault::Reassign, 3000)]
                } else {
                    // The log is mostly empty, so that a new replica has caught up as soon as it has started over.
                    (self.order_deletions, self.pace) = (700, millis(500));
                    &[(Fault::Reassign, 500), (Fault::Reset, 200)]
                }
            }
            Regression::DuplicateAnsweredEarly => {
                (self.tasks, self.coordinators) = (vec![Task::Order(Delivery::Plain); 3], 0);
                &[(Fault::KillBroker, 6000)]
            }
            Regression::AbortedKeysKept => {
                self.tasks = [Delivery::Transactional, Delivery::Transactional, Delivery::Plain]
                    .map(Task::Order)
                    .into();
                &[(Fault::KillBroker, 6000)]
            }
            Regression::ConditionUnchecked => {
                self.tasks =
                    [RetryBy::Sequence, RetryBy::Sequence, RetryBy::IdempotencyKeys].map(Task::Race).into();
                self.coordinators = 0;
                &[(Fault::KillBroker, 6000), (Fault::Reset, 500)]
            }
        };
        self.faults = faults.iter().map(|(fault, every)| (*fault, millis(*every))).collect();
    }

    /// The `min.insync.replicas` in each broker's file.
    pub(crate) fn min_isr_of_files(&self) -> Option<usize> {
        self.has_min_isr_in_files.then_some(self.min_insync_replicas)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.servers() + self.tasks.len()
    }

    /// What is held of a shard of that kind. All members of a classic group wait for each other.
    pub(crate) fn limits(&self, kind: CoordinatorKind) -> Limits {
        let parked =
            if kind == CoordinatorKind::Group { self.limits.parked.max(64) } else { self.limits.parked };
        Limits { parked, ..self.limits }
    }

    pub(crate) fn servers(&self) -> usize {
        usize::from(self.controllers) + usize::from(self.brokers) + 2 * usize::from(self.coordinators)
    }
}

/// How producers gather, send and give up. Half of them never do.
fn draw_producer(request_timeout: Duration, random: &mut Random) -> producer::Config {
    let millis = Duration::from_millis;
    let is_patient = random.chance(500);
    let patience =
        random.pick(&[request_timeout + millis(500), request_timeout * 4, Duration::from_secs(120)]);
    producer::Config {
        batch_bytes: random.pick(&[1, 400, 6000]),
        linger: random.pick(&[millis(0), millis(5), millis(100)]),
        buffer_bytes: random.pick(&[3000, 20_000, 1 << 20]),
        in_flight_max: 1 + random.index(5),
        link_requests_max: random.pick(&[1, 5, 64]),
        request_timeout,
        delivery_timeout: if is_patient { Duration::from_secs(100 * 3600) } else { patience },
        retries: if is_patient || random.chance(700) { u32::MAX } else { 3 },
        ..producer::Config::default()
    }
}

/// Who writes and reads.
fn draw_tasks(has_coordinators: bool, random: &mut Random) -> Vec<Task> {
    let mut tasks = vec![Task::Produce; 1 + random.index(3)];
    let isolation = random.pick(&[Isolation::ReadUncommitted, Isolation::ReadCommitted]);
    let topics = if has_coordinators { vec![SOURCE, SINK] } else { vec![SOURCE] };
    tasks.push(Task::Consume(Habit::new(topics, isolation).draw(random)));
    if !has_coordinators {
        return tasks;
    }
    for group in 0..random.below(3) {
        let topics = random.pick(&[&[SOURCE][..], &[SINK], &[SOURCE, SINK]]).to_vec();
        let habit = Habit::new(topics, Isolation::ReadCommitted).draw(random);
        let protocol = match random.below(8) {
            0..3 => GroupProtocol::Coordinator { assignor: None },
            3 => GroupProtocol::classic(&[Strategy::Range]),
            4 => GroupProtocol::classic(&[Strategy::RoundRobin]),
            5 => GroupProtocol::classic(&[Strategy::Sticky]),
            6 => GroupProtocol::classic(&[Strategy::CooperativeSticky]),
            _ => GroupProtocol::classic(&[Strategy::CooperativeSticky, Strategy::Range]),
        };
        let group = Some(format!("readers-{group}").into());
        let habit = Habit { group, protocol, is_static: random.chance(250), ..habit };
        tasks.extend(vec![Task::Consume(habit); 1 + random.index(3)]);
    }
    for at in 0..random.below(4) {
        let duty = random.pick(&[Duty::Newer, Duty::Older]);
        // Two may share a name: the later one fences the earlier.
        tasks.push(Task::Work(duty, format!("{duty:?}-{}", at / 2).into()));
    }
    tasks
}

//! The controller as a state machine over the metadata log.

use std::{collections::BTreeSet, sync::Arc};

use semel_metadata::{Broker, ClusterImage, Record, history::Seen};
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, Millis};
use semel_rsm::{Ctx, Draft, Outcome, StateMachine};

use crate::{
    config::Config,
    error::Error,
    ops::{
        alter_acls::{AlterAcls, AlteredAcls},
        alter_configs::{AlterConfigs, AlteredConfigs},
        alter_partition::{AlterPartition, AlteredPartitions},
        alter_reassignments::AlterPartitionReassignments,
        controllers::{ChangeController, KnowControllers},
        coordinators::{CoordinatorAnswer, CoordinatorBeat, RemoveCoordinators},
        create_cluster::CreateCluster,
        create_partitions::{CreatePartitions, CreatedPartitions},
        create_topics::{CreateTopics, CreatedTopics},
        delete_topics::{DeleteTopics, DeletedTopics},
        elect_leaders::{BalanceLeaders, ElectLeaders},
        file_settings::RecordFile,
        give_up_replicas::{GiveUpReplicas, GivenUpReplicas},
        heartbeat::{Fence, Heartbeat, HeartbeatAnswer},
        history::BeginLeadership,
        inventory::ReportInventory,
        producer_ids::{AllocateProducerIds, ProducerIds},
        register_broker::{RegisterBroker, Registered},
        report_logs::ReportLogs,
        trash::{EmptyTrash, LeftTrash, PurgeTopic, RestoreTopic},
        unregister_broker::{UnregisterBroker, UnregisteredBroker},
        update_features::{UpdateFeatures, UpdatedFeatures},
        versions::NoteVersion,
    },
};

/// All that controllers replicate.
#[derive(Clone, Debug)]
pub struct Control {
    pub(crate) image: ClusterImage,
    pub(crate) config: Arc<Config>,
    /// Not replicated: the unfenced brokers that may be dead, as the leader knows them during one decision.
    pub(crate) unheard: Arc<BTreeSet<BrokerId>>,
}

/// A record with where it stands: a broker's epoch is the index of its registration. `None` is an entry without
/// records, which only moves the index and tells of a new controller epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The Raft index.
    pub index: MetadataIndex,
    /// The Raft term.
    pub controller_epoch: ControllerEpoch,
    /// What changes.
    pub record: Option<Record>,
}

/// What is asked of the controller. Each operation has its file under `ops`.
#[derive(Clone, Debug)]
pub enum Request {
    /// Begin the cluster.
    CreateCluster(CreateCluster),
    /// A broker starts.
    RegisterBroker(RegisterBroker),
    /// A broker lives.
    Heartbeat(Heartbeat),
    /// A broker does not.
    Fence(Fence),
    /// New topics.
    CreateTopics(CreateTopics),
    /// Topics to delete for good.
    DeleteTopics(DeleteTopics),
    /// More partitions for topics.
    CreatePartitions(CreatePartitions),
    /// Configuration changes.
    AlterConfigs(AlterConfigs),
    /// A block of producer ids.
    AllocateProducerIds(AllocateProducerIds),
    /// ISR changes.
    AlterPartition(AlterPartition),
    /// Partitions to move, or to leave where they are.
    AlterPartitionReassignments(AlterPartitionReassignments),
    /// Leaderships to move.
    ElectLeaders(ElectLeaders),
    /// Leaderships go back where they belong.
    BalanceLeaders(BalanceLeaders),
    /// Replicas that their broker can't serve.
    GiveUpReplicas(GiveUpReplicas),
    /// A broker that does not come back.
    UnregisterBroker(UnregisterBroker),
    /// Features to use in another version.
    UpdateFeatures(UpdateFeatures),
    /// A coordinator lives.
    CoordinatorBeat(CoordinatorBeat),
    /// Coordinators that do not.
    RemoveCoordinators(RemoveCoordinators),
    /// A controller joins, is given a vote, or goes.
    ChangeController(ChangeController),
    /// Where controllers are reached.
    KnowControllers(KnowControllers),
    /// Topics to delete, and for how long they can be restored.
    TrashTopics(DeleteTopics, Millis),
    /// A deleted topic to bring back.
    RestoreTopic(RestoreTopic),
    /// A deleted topic to remove now.
    PurgeTopic(PurgeTopic),
    /// Deleted topics whose time is over are removed.
    EmptyTrash(EmptyTrash),
    /// Which build a node runs.
    NoteVersion(NoteVersion),
    /// The cluster-wide settings in a node's file.
    RecordFile(RecordFile),
    /// Deletes and creates ACLs.
    AlterAcls(AlterAcls),
    /// What replicas have of partitions that need a leader.
    ReportLogs(ReportLogs),
    /// A controller has begun to lead.
    BeginLeadership(BeginLeadership),
    /// What a node has seen before the metadata was restored.
    NoteSeen(Seen),
    /// The logs that a broker holds and that restored metadata does not assign to it.
    ReportInventory(ReportInventory),
    /// The checkpoints that a broker's log directories have stored.
    ReportCheckpoints(semel_metadata::history::Checkpoints),
    /// A change of a mirror.
    ChangeMirror(Box<semel_metadata::mirror::ChangeMirror>),
    /// Changes of tiered partitions' pointers.
    ChangeTiers(semel_metadata::tier::ChangeTiers),
}

/// What the controller answers, variant for variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Nothing but that it is so.
    Done,
    /// To [`Request::RegisterBroker`].
    Registered(Registered),
    /// To [`Request::Heartbeat`].
    Heartbeat(HeartbeatAnswer),
    /// To [`Request::CreateTopics`].
    CreatedTopics(CreatedTopics),
    /// To [`Request::DeleteTopics`] and [`Request::TrashTopics`].
    DeletedTopics(DeletedTopics),
    /// To [`Request::CreatePartitions`].
    CreatedPartitions(CreatedPartitions),
    /// To [`Request::AlterConfigs`].
    AlteredConfigs(AlteredConfigs),
    /// To [`Request::AllocateProducerIds`].
    ProducerIds(ProducerIds),
    /// To [`Request::AlterPartition`], [`Request::AlterPartitionReassignments`] and [`Request::ElectLeaders`].
    AlteredPartitions(AlteredPartitions),
    /// To [`Request::GiveUpReplicas`] and [`Request::ReportLogs`].
    GivenUpReplicas(GivenUpReplicas),
    /// To [`Request::UnregisterBroker`].
    UnregisteredBroker(UnregisteredBroker),
    /// To [`Request::UpdateFeatures`].
    UpdatedFeatures(UpdatedFeatures),
    /// To [`Request::CoordinatorBeat`].
    Coordinator(CoordinatorAnswer),
    /// To [`Request::RestoreTopic`] and [`Request::PurgeTopic`].
    LeftTrash(LeftTrash),
    /// To [`Request::AlterAcls`].
    AlteredAcls(AlteredAcls),
    /// To [`Request::ChangeMirror`].
    ChangedMirror(crate::ops::mirrors::ChangedMirror),
    /// To [`Request::ChangeTiers`].
    ChangedTiers(crate::ops::tiers::ChangedTiers),
}

impl StateMachine for Control {
    type Request = Request;
    type Reply = Reply;
    type Error = Error;
    type Record = Entry;
    type Wait = u64;
    type Timer = u64;
    type Effect = u64;

    fn handle(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        match request {
            Request::CreateCluster(request) => Ok(self.create_cluster(ctx, &request)),
            Request::RegisterBroker(request) => self.register_broker(ctx, request),
            Request::Heartbeat(request) => self.heartbeat(ctx, &request),
            Request::Fence(request) => Ok(self.fence(ctx, &request)),
            Request::CreateTopics(request) => self.create_topics(ctx, &request),
            Request::DeleteTopics(request) => Ok(self.delete_topics(ctx, &request, Millis(0))),
            Request::TrashTopics(request, window) => Ok(self.delete_topics(ctx, &request, window)),
            Request::RestoreTopic(request) => self.restore_topic(ctx, request),
            Request::PurgeTopic(request) => self.purge_topic(ctx, request),
            Request::EmptyTrash(EmptyTrash) => Ok(self.empty_trash(ctx)),
            Request::NoteVersion(request) => Ok(self.note_version(ctx, request)),
            Request::RecordFile(request) => Ok(self.record_file(ctx, request)),
            Request::CreatePartitions(request) => self.create_partitions(ctx, &request),
            Request::ChangeMirror(request) => self.change_mirror(ctx, *request),
            Request::ChangeTiers(request) => Ok(self.change_tiers(ctx, request)),
            Request::AlterAcls(request) => self.alter_acls(ctx, &request),
            Request::AlterConfigs(request) => self.alter_configs(ctx, &request),
            Request::AllocateProducerIds(request) => self.allocate_producer_ids(ctx, &request),
            Request::AlterPartition(request) => self.alter_partition(ctx, &request),
            Request::AlterPartitionReassignments(request) => Ok(self.alter_reassignments(ctx, &request)),
            Request::ElectLeaders(request) => Ok(self.elect_leaders(ctx, &request)),
            Request::BalanceLeaders(BalanceLeaders) => Ok(self.balance_leaders(ctx)),
            Request::GiveUpReplicas(request) => self.give_up_replicas(ctx, &request),
            Request::BeginLeadership(request) => Ok(self.begin_leadership(ctx, request)),
            Request::NoteSeen(seen) => Ok(self.note_seen(ctx, &seen)),
            Request::ReportInventory(request) => self.report_inventory(ctx, &request),
            Request::ReportCheckpoints(stored) => self.report_checkpoints(ctx, stored),
            Request::ReportLogs(request) => self.report_logs(ctx, request),
            Request::UnregisterBroker(request) => self.unregister_broker(ctx, request),
            Request::UpdateFeatures(request) => Ok(self.update_features(ctx, &request)),
            Request::CoordinatorBeat(request) => self.coordinator_beat(ctx, &request),
            Request::RemoveCoordinators(request) => Ok(self.remove_coordinators(ctx, &request)),
            Request::ChangeController(request) => self.change_controller(ctx, &request),
            Request::KnowControllers(request) => Ok(self.know_controllers(ctx, &request)),
        }
    }

    fn apply(&mut self, entry: &Entry) {
        if let Some(record) = &entry.record {
            self.image.apply(entry.index, record);
        }
        self.image.advance(entry.index, entry.controller_epoch);
    }

    fn effects(&self) -> imbl::OrdSet<u64> {
        imbl::OrdSet::new()
    }
}

impl Control {
    /// An empty cluster.
    #[must_use]
    pub fn new(config: Arc<Config>) -> Self {
        Self::from_image(config, ClusterImage::new())
    }

    /// From a snapshot's image.
    #[must_use]
    pub fn from_image(config: Arc<Config>, image: ClusterImage) -> Self {
        Self { image, config, unheard: Arc::default() }
    }

    /// This state for a decision of a leader that has no recent heartbeat of these brokers.
    #[must_use]
    pub fn with_unheard(&self, unheard: BTreeSet<BrokerId>) -> Self {
        Self { unheard: Arc::new(unheard), ..self.clone() }
    }

    /// The cluster as this state has it.
    #[must_use]
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// A registered broker in the life it claims.
    pub(crate) fn live_broker(&self, id: BrokerId, epoch: BrokerEpoch) -> Result<&Broker, Error> {
        let broker = self
            .image
            .broker(id)
            .ok_or_else(|| Error::StaleBrokerEpoch(format!("broker {id} is not registered")))?;
        if broker.epoch != epoch {
            return Err(Error::StaleBrokerEpoch(format!(
                "broker {id} sent epoch {epoch}, but its registration has {}",
                broker.epoch
            )));
        }
        Ok(broker)
    }
}

/// A draft of the control state that takes bare records.
pub(crate) struct Changes<'a> {
    draft: Draft<Control>,
    ctx: &'a Ctx,
}

impl<'a> Changes<'a> {
    pub(crate) fn on(state: &Control, ctx: &'a Ctx) -> Self {
        Self { draft: Draft::on(state), ctx }
    }

    pub(crate) const fn now(&self) -> semel_model::Timestamp {
        self.ctx.now
    }

    pub(crate) fn push(&mut self, record: Record) {
        let entry = Entry {
            index: MetadataIndex(self.ctx.position),
            // The leader's own term: its first, empty entry was applied before it took requests.
            controller_epoch: self.draft.image.controller_epoch(),
            record: Some(self.draft.image.stored_form(record)),
        };
        self.draft.push(entry);
    }

    pub(crate) fn image(&self) -> &ClusterImage {
        &self.draft.image
    }

    pub(crate) fn unheard(&self) -> &BTreeSet<BrokerId> {
        &self.draft.unheard
    }

    /// The index at which a node has seen everything: of these changes or, without any, of the state they
    /// would have been made on.
    pub(crate) fn index(&self) -> MetadataIndex {
        self.draft.image.index()
    }

    /// The outcome of a request that was only to be checked, or really done.
    pub(crate) fn finish(self, validate_only: bool, reply: Reply) -> Outcome<Control> {
        if validate_only { Outcome::read(reply) } else { Outcome::write(self.draft.into_records(), reply) }
    }
}

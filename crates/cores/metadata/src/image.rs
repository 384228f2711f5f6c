//! The cluster at one index.

use std::sync::{Arc, LazyLock};

use imbl::{OrdMap, OrdSet, Vector};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, LeaderEpoch, MetadataIndex, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId, TopicName, TopicPartition,
};

use crate::{
    access::AccessControl,
    acl::Acls,
    config::{
        FileOwner,
        quota::{Address, Entity},
    },
    coordinator::Coordination,
    group_notes::GroupNotes,
    history::History,
    marks::Marks,
    migrations,
    mirror::Mirrors,
    record::{ConfigResource, Delta, DirectoryId, IncarnationId, PartitionState, Record, RegisterBroker},
    recovery::PartitionRecovery,
    tally::Tally,
    tier::TierPointer,
    trash::{Trash, TrashedTopic},
    version::{NodeId, NodeVersion},
};

/// Configuration entries that were set, by Kafka's name.
pub type Configs = OrdMap<Arc<str>, Arc<str>>;

/// For resources that have no entries.
static NO_CONFIGS: LazyLock<Configs> = LazyLock::new(Configs::new);

/// All metadata at one index of the log. A clone costs a few reference counts and shares everything with its
/// original, so a reader keeps one while the next is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterImage {
    pub(crate) index: MetadataIndex,
    pub(crate) controller_epoch: ControllerEpoch,
    pub(crate) cluster_id: Option<Arc<str>>,
    pub(crate) cluster_index: MetadataIndex,
    pub(crate) brokers: OrdMap<BrokerId, Arc<Broker>>,
    pub(crate) topics: OrdMap<TopicId, Arc<Topic>>,
    pub(crate) names: OrdMap<TopicName, TopicId>,
    pub(crate) tally: Tally,
    pub(crate) trash: Trash,
    pub(crate) broker_configs: OrdMap<BrokerId, Configs>,
    /// Follows from `broker_configs`.
    pub(crate) marks: Marks,
    pub(crate) cluster_configs: Configs,
    pub(crate) group_configs: OrdMap<Arc<str>, Configs>,
    pub(crate) group_notes: OrdMap<Arc<str>, Arc<GroupNotes>>,
    pub(crate) user_configs: OrdMap<Arc<str>, Configs>,
    pub(crate) quotas: OrdMap<Entity, Configs>,
    pub(crate) address_quotas: OrdMap<Address, Configs>,
    pub(crate) client_metrics: OrdMap<Arc<str>, Configs>,
    pub(crate) acls: Acls,
    /// Follows from `files` and `cluster_configs`.
    pub(crate) access: Option<Arc<AccessControl>>,
    pub(crate) next_producer_id: ProducerId,
    pub(crate) coordination: Coordination,
    pub(crate) controllers: OrdMap<ControllerId, Controller>,
    /// Levels above 0 only.
    pub(crate) features: OrdMap<Arc<str>, i16>,
    /// Replicas that their brokers can't serve.
    pub(crate) offline: OrdSet<(TopicPartition, BrokerId)>,
    /// Of the partitions that have one, in the trash too.
    pub(crate) recoveries: OrdMap<TopicPartition, PartitionRecovery>,
    /// Of members that have told theirs.
    pub(crate) versions: OrdMap<NodeId, NodeVersion>,
    pub(crate) files: OrdMap<FileOwner, Configs>,
    pub(crate) history: History,
    pub(crate) mirrors: Mirrors,
    pub(crate) tiers: OrdMap<TopicPartition, TierPointer>,
}

/// A controller that has the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Controller {
    /// Its id.
    pub id: ControllerId,
    /// Where nodes reach it, `host:port`.
    pub grpc_address: Arc<str>,
    /// Whether it has a vote; else it only gets the log.
    pub is_voter: bool,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Its id.
    pub id: BrokerId,
    /// Which of its lives: the index of its registration.
    pub epoch: BrokerEpoch,
    /// Which process it is.
    pub incarnation: IncarnationId,
    /// Where Kafka clients reach it.
    pub kafka_host: Arc<str>,
    /// Where Kafka clients reach it.
    pub kafka_port: u16,
    /// Where nodes and gRPC clients reach it, `host:port`.
    pub grpc_address: Arc<str>,
    /// Where it stands, for placement.
    pub rack: Option<Arc<str>>,
    /// The log directories it has locked; none if its registration named none.
    pub directories: Arc<[DirectoryId]>,
    /// Whether it may not lead or be in sync.
    pub fenced: bool,
    /// Whether it is handing its leaderships over before it stops.
    pub shutting_down: bool,
}

/// A topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: TopicName,
    /// Its identity.
    pub id: TopicId,
    /// By partition index, without gaps.
    pub partitions: Vector<Partition>,
    /// What was set for it.
    pub configs: Configs,
}

/// A partition's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Who holds it, the preferred leader first.
    pub replicas: Arc<[BrokerId]>,
    /// Who is in sync.
    pub isr: Arc<[BrokerId]>,
    /// Who leads, if anyone can.
    pub leader: Option<BrokerId>,
    /// Of this leadership.
    pub leader_epoch: LeaderEpoch,
    /// Of this state.
    pub partition_epoch: PartitionEpoch,
    /// Those of `replicas` that a reassignment adds and that are not in sync yet (KIP-455).
    pub adding_replicas: Arc<[BrokerId]>,
    /// Those of `replicas` that go once the ones to be added are in sync.
    pub removing_replicas: Arc<[BrokerId]>,
    /// Eligible leader replicas: not in the ISR, yet with every committed record (KIP-966).
    pub elr: Arc<[BrokerId]>,
}

impl Broker {
    /// Whether it may lead and be in sync.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.fenced
    }
}

impl Topic {
    /// How many partitions it has.
    #[must_use]
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        usize::try_from(index.0).ok().and_then(|at| self.partitions.get(at))
    }

    /// Every partition with its identity, in order.
    pub fn iter(&self) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        let topic = self.id;
        (0_i32..)
            .zip(&self.partitions)
            .map(move |(at, partition)| (TopicPartition { topic, partition: PartitionIndex(at) }, partition))
    }

    /// The records that create it as it is.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let created = Record::TopicCreated { name: self.name.clone(), id: self.id };
        let partitions = self.iter().map(|(id, state)| Record::PartitionState(state.to_state(id)));
        let configs = self.configs.iter().map(|(key, value)| Record::ConfigChange {
            resource: ConfigResource::Topic(self.name.clone()),
            key: Arc::clone(key),
            value: Some(Arc::clone(value)),
        });
        [created].into_iter().chain(partitions).chain(configs)
    }
}

impl Partition {
    /// This state as the record that sets it.
    #[must_use]
    pub fn to_state(&self, partition: TopicPartition) -> PartitionState {
        PartitionState {
            partition,
            replicas: Arc::clone(&self.replicas),
            isr: Arc::clone(&self.isr),
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            adding_replicas: Arc::clone(&self.adding_replicas),
            removing_replicas: Arc::clone(&self.removing_replicas),
            elr: Arc::clone(&self.elr),
        }
    }

    /// Whether a reassignment is under way.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Its replicas without those that a reassignment adds. No write needs more in sync, or a move would stop writes until its end.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding_replicas.len())
    }
}

impl Default for ClusterImage {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusterImage {
    /// Before every record.
    #[must_use]
    pub fn new() -> Self {
        Self {
            index: MetadataIndex::ZERO,
            controller_epoch: ControllerEpoch(0),
            cluster_id: None,
            cluster_index: MetadataIndex::ZERO,
            brokers: OrdMap::new(),
            topics: OrdMap::new(),
            names: OrdMap::new(),
            tally: Tally::default(),
            trash: Trash::default(),
            broker_configs: OrdMap::new(),
            marks: Marks::default(),
            cluster_configs: Configs::new(),
            group_configs: OrdMap::new(),
            group_notes: OrdMap::new(),
            user_configs: OrdMap::new(),
            quotas: OrdMap::new(),
            address_quotas: OrdMap::new(),
            client_metrics: OrdMap::new(),
            acls: Acls::default(),
            access: None,
            next_producer_id: ProducerId(0),
            coordination: Coordination::default(),
            controllers: OrdMap::new(),
            features: OrdMap::new(),
            offline: OrdSet::new(),
            recoveries: OrdMap::new(),
            versions: OrdMap::new(),
            files: OrdMap::new(),
            history: History::default(),
            mirrors: Mirrors::default(),
            tiers: OrdMap::new(),
        }
    }

    /// The image that [`records`](Self::records) came from.
    #[must_use]
    pub fn from_records(
        index: MetadataIndex,
        controller_epoch: ControllerEpoch,
        records: impl IntoIterator<Item = (MetadataIndex, Record)>,
    ) -> Self {
        let mut image = Self::new();
        for (at, record) in records {
            image.apply(at, &record);
        }
        image.advance(index, controller_epoch);
        image
    }

    /// The index of the last change applied.
    #[must_use]
    pub fn index(&self) -> MetadataIndex {
        self.index
    }

    /// The newest controller epoch applied.
    #[must_use]
    pub fn controller_epoch(&self) -> ControllerEpoch {
        self.controller_epoch
    }

    /// Kafka's cluster id; `None` before the cluster's first record.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Every registered broker, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().map(|broker| &**broker)
    }

    /// Every broker that is not fenced, by id.
    pub fn alive_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers().filter(|broker| broker.is_alive())
    }

    /// One broker.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id).map(|broker| &**broker)
    }

    /// Whether a broker is registered and not fenced.
    #[must_use]
    pub fn is_alive(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(Broker::is_alive)
    }

    /// Every controller, by id.
    pub fn controllers(&self) -> impl Iterator<Item = &Controller> {
        self.controllers.values()
    }

    /// One controller.
    #[must_use]
    pub fn controller(&self, id: ControllerId) -> Option<&Controller> {
        self.controllers.get(&id)
    }

    /// The features that the cluster uses, by name, with their levels, which are above 0 (KIP-584).
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (&**name, *level))
    }

    /// The level of one feature; 0: not used.
    #[must_use]
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether a broker has said that it can't serve its replica of a partition: the log directory failed.
    #[must_use]
    pub fn is_offline(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.offline.contains(&(partition, broker))
    }

    /// The replicas that a broker has said it can't serve. Visits those of all brokers, which are few.
    pub fn offline_replicas_of(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        self.offline.iter().filter(move |(_, other)| *other == broker).map(|(partition, _)| *partition)
    }

    /// Every topic, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.names.values().filter_map(|id| self.topic(*id))
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partitions there are.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.tally.partitions
    }

    /// One topic by name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.topic(*self.names.get(name)?)
    }

    /// One topic by identity.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(|topic| &**topic)
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, of: TopicPartition) -> Option<&Partition> {
        self.topic(of.topic)?.partition(of.partition)
    }

    /// The topics whose names start with or follow `from`, by name: for paging through many.
    pub fn topics_from(&self, from: &str) -> impl Iterator<Item = &Topic> {
        use std::ops::Bound;
        self.names
            .range::<_, str>((Bound::Included(from), Bound::Unbounded))
            .filter_map(|(_, id)| self.topic(*id))
    }

    /// What was set for a topic; empty if nothing was or there is no such topic.
    #[must_use]
    pub fn topic_configs(&self, name: &str) -> &Configs {
        self.topic_by_name(name).map_or(&NO_CONFIGS, |topic| &topic.configs)
    }

    /// What was set for one broker.
    #[must_use]
    pub fn broker_configs(&self, id: BrokerId) -> &Configs {
        self.broker_configs.get(&id).unwrap_or(&NO_CONFIGS)
    }

    /// What was set for every broker without a value of its own.
    #[must_use]
    pub fn cluster_configs(&self) -> &Configs {
        &self.cluster_configs
    }

    /// What was set for a group.
    #[must_use]
    pub fn group_configs(&self, id: &str) -> &Configs {
        self.group_configs.get(id).unwrap_or(&NO_CONFIGS)
    }

    /// The groups that have settings or notes, in order.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        let configured = self.group_configs.keys().map(|id| &**id);
        std::collections::BTreeSet::from_iter(configured.chain(self.noted_groups())).into_iter()
    }

    /// A user's credentials by mechanism; empty if there is no such user. Never to be shown to a client.
    #[must_use]
    pub fn user_configs(&self, name: &str) -> &Configs {
        self.user_configs.get(name).unwrap_or(&NO_CONFIGS)
    }

    /// Every user, in order.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.user_configs.keys().map(|name| &**name)
    }

    /// The rates that were set for exactly these clients.
    #[must_use]
    pub fn quota(&self, entity: &Entity) -> &Configs {
        self.quotas.get(entity).unwrap_or(&NO_CONFIGS)
    }

    /// Every quota, in order.
    pub fn quotas(&self) -> impl Iterator<Item = (&Entity, &Configs)> {
        self.quotas.iter()
    }

    /// The rates that were set for exactly this address.
    #[must_use]
    pub fn address_quota(&self, address: Address) -> &Configs {
        self.address_quotas.get(&address).unwrap_or(&NO_CONFIGS)
    }

    /// Every quota of an address, in order.
    pub fn address_quotas(&self) -> impl Iterator<Item = (&Address, &Configs)> {
        self.address_quotas.iter()
    }

    /// The entries of a subscription to clients' metrics; empty if there is none of this name.
    #[must_use]
    pub fn client_metrics(&self, name: &str) -> &Configs {
        self.client_metrics.get(name).unwrap_or(&NO_CONFIGS)
    }

    /// Every subscription to clients' metrics, by name.
    pub fn client_metrics_subscriptions(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Configs)> {
        self.client_metrics.iter()
    }

    /// The first producer id that was never handed out.
    #[must_use]
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Every partition that a broker holds, by topic id and partition. Visits every partition of the cluster:
    /// for a broker's start and for its fencing, not for each request.
    pub fn replicas_of(&self, broker: BrokerId) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        self.topics
            .values()
            .flat_map(|topic| topic.iter())
            .filter(move |(_, partition)| partition.replicas.contains(&broker))
    }

    /// Applies one atomic change.
    pub fn apply_delta(&mut self, delta: &Delta) {
        for record in &delta.records {
            self.apply(delta.index, record);
        }
        self.advance(delta.index, delta.controller_epoch);
    }

    /// Notes that everything up to `index` has been applied; never goes back.
    pub fn advance(&mut self, index: MetadataIndex, controller_epoch: ControllerEpoch) {
        self.index = self.index.max(index);
        self.controller_epoch = self.controller_epoch.max(controller_epoch);
    }

    /// Applies one record committed at `index`.
    ///
    /// Total: a record that refers to what is not there (a partition of a topic that was removed, a broker's
    /// earlier registration, a gap in the partitions) changes nothing but the index, and what [was deleted](Self::was_deleted).
    pub fn apply(&mut self, index: MetadataIndex, record: &Record) {
        self.index = self.index.max(index);
        match record {
            Record::ClusterCreated { cluster_id } => {
                if self.cluster_id.is_none() {
                    self.cluster_id = Some(Arc::clone(cluster_id));
                    self.cluster_index = index;
                }
            }
            Record::RegisterBroker(registration) => self.register(index, registration),
            Record::BrokerFence { broker, epoch, fenced, shutting_down } => {
                if let Some(known) = self.brokers.get_mut(broker)
                    && known.epoch == *epoch
                {
                    let known = Arc::make_mut(known);
                    known.fenced = *fenced;
                    known.shutting_down = *shutting_down;
                }
            }
            Record::UnregisterBroker { broker, epoch } => {
                if self.brokers.get(broker).is_some_and(|known| known.epoch == *epoch) {
                    self.brokers.remove(broker);
                    self.history.checkpoints.remove(broker);
                    self.versions.remove(&NodeId::Broker(*broker));
                    self.files.remove(&FileOwner::Broker(*broker));
                    self.resolve_access();
                }
            }
            Record::TopicCreated { name, id } => self.create_topic(name, *id),
            Record::TopicRemoved { id } => {
                self.take_topic(*id);
                self.trash.remove(*id);
                self.end_recoveries_of(*id);
                self.mirrors.topics.remove(id);
                self.marks.factors.remove(id);
                self.marks.given_keys.remove(id);
                self.marks.key_placements.remove(id);
                self.marks.first_epochs.remove(id);
                self.marks.lineages.remove(id);
            }
            Record::TopicTrashed { id, deleted_at, until } => {
                let topic = self.take_topic(*id).map(Arc::unwrap_or_clone);
                if let Some(topic) = topic.or_else(|| Some(self.trashed(*id)?.topic.clone())) {
                    let trashed = TrashedTopic { topic, deleted_at: *deleted_at, until: *until };
                    self.trash.topics.insert(*id, Arc::new(trashed));
                }
            }
            Record::NodeVersion { node, version } => {
                if self.has_node(*node) {
                    self.versions.insert(*node, version.clone());
                }
            }
            Record::FileSettings { owner, settings } => {
                if !matches!(owner, FileOwner::Broker(id) if self.broker(*id).is_none()) {
                    self.files.insert(*owner, settings.clone());
                    self.resolve_access();
                }
            }
            Record::AclChange { acl, deleted: false } => self.acls.insert(acl),
            Record::AclChange { acl, deleted: true } => self.acls.remove(acl),
            Record::Mirror(name, Some(mirror)) => {
                drop(self.mirrors.by_name.insert(name.clone(), mirror.clone()))
            }
            Record::Mirror(name, None) => drop(self.mirrors.by_name.remove(name)),
            Record::MirroredTopic(id, topic) => {
                if self.topic_or_trashed(*id).is_some() {
                    self.mirrors.topics.insert(*id, topic.clone());
                }
            }
            Record::TrashedTopicConfig(id, key, value) => {
                if let Some(trashed) = self.trash.topics.get_mut(id) {
                    set(&mut Arc::make_mut(trashed).topic.configs, key, Some(value));
                }
            }
            Record::Tier(id, Some(pointer)) => drop(self.tiers.insert(*id, pointer.clone())),
            Record::Tier(id, None) => drop(self.tiers.remove(id)),
            Record::Leadership(leadership) => self.history.begin(*leadership),
            Record::Restore(restore) => self.history.restore = Some(restore.clone()),
            Record::Checkpoints(stored) => {
                if self.has_registration(stored.broker, stored.epoch) {
                    self.history.checkpoints.insert(stored.broker, stored.clone());
                }
            }
            Record::PartitionState(state) => self.set_partition(state),
            Record::PartitionRecovery { partition, recovery } => self.set_recovery(*partition, recovery),
            Record::ConfigChange { resource, key, value } => match migrations::typed(record) {
                Some(typed) => self.apply(index, &typed),
                None => self.set_config(resource, key, value.as_ref()),
            },
            Record::Mark(mark) => self.marks.apply(mark.clone()),
            Record::GroupNote(id, note) => self.set_group_note(id, note.clone()),
            Record::ProducerIdBlock { next_producer_id, .. } => {
                self.next_producer_id = self.next_producer_id.max(*next_producer_id);
            }
            Record::CoordinatorJoined { id, kind, grpc_address, stopping } => {
                self.coordination.join(index, *id, *kind, grpc_address, *stopping);
            }
            Record::CoordinatorLeft { id } => {
                self.coordination.leave(*id);
                self.versions.remove(&NodeId::Coordinator(*id));
            }
            Record::ShardLease(lease) => {
                let topic = self.topic_by_name(lease.shard.kind.topic());
                if topic.is_some_and(|topic| topic.partition(lease.shard.index).is_some()) {
                    self.coordination.lease(lease);
                }
            }
            Record::ControllerJoined { id, grpc_address, is_voter } => {
                let controller =
                    Controller { id: *id, grpc_address: Arc::clone(grpc_address), is_voter: *is_voter };
                self.controllers.insert(*id, controller);
            }
            Record::ControllerLeft { id } => {
                self.controllers.remove(id);
                self.versions.remove(&NodeId::Controller(*id));
            }
            Record::FeatureLevel { name, level } => {
                if *level > 0 {
                    self.features.insert(Arc::clone(name), *level);
                } else {
                    self.features.remove(name);
                }
            }
            Record::ReplicaOffline { partition, broker, offline } => {
                let replica = (*partition, *broker);
                if !*offline {
                    self.offline.remove(&replica);
                } else if self.partition(*partition).is_some_and(|state| state.replicas.contains(broker)) {
                    self.offline.insert(replica);
                }
            }
        }
    }

    /// Records that rebuild this image on an empty one, each with the index it must be applied at.
    ///
    /// See [`from_records`](Self::from_records), which also needs this image's index and controller epoch.
    #[must_use]
    pub fn records(&self) -> Vec<(MetadataIndex, Record)> {
        let mut records = Vec::new();
        let at = self.index;
        if let Some(cluster_id) = &self.cluster_id {
            records.push((self.cluster_index, Record::ClusterCreated { cluster_id: Arc::clone(cluster_id) }));
        }
        for broker in self.brokers() {
            let registered = MetadataIndex(u64::try_from(broker.epoch.0).unwrap_or(0));
            records.push((registered, Record::RegisterBroker(broker.registration())));
            if !broker.fenced || broker.shutting_down {
                records.push((
                    at,
                    Record::BrokerFence {
                        broker: broker.id,
                        epoch: broker.epoch,
                        fenced: broker.fenced,
                        shutting_down: broker.shutting_down,
                    },
                ));
            }
        }
        // Of topics that are not there, so that a node which keeps no such list passes over them.
        records.extend(self.trash.removal_order.iter().map(|id| (at, Record::TopicRemoved { id: *id })));
        // Before the others, which may have their names.
        for TrashedTopic { topic, deleted_at, until } in self.trash() {
            let trashed = Record::TopicTrashed { id: topic.id, deleted_at: *deleted_at, until: *until };
            records.extend(topic.records().chain([trashed]).map(|record| (at, record)));
        }
        records.extend(self.topics().flat_map(Topic::records).map(|record| (at, record)));
        for (broker, configs) in &self.broker_configs {
            push_configs(&mut records, at, &ConfigResource::Broker(*broker), configs);
        }
        push_configs(&mut records, at, &ConfigResource::Cluster, &self.cluster_configs);
        for (id, configs) in &self.group_configs {
            push_configs(&mut records, at, &ConfigResource::Group(id.clone()), configs);
        }
        records.extend(self.marks.all().map(|mark| (at, self.stored_form(Record::Mark(mark)))));
        for (id, notes) in &self.group_notes {
            records
                .extend(notes.all().map(|note| (at, self.stored_form(Record::GroupNote(id.clone(), note)))));
        }
        for (name, configs) in &self.user_configs {
            push_configs(&mut records, at, &ConfigResource::User(name.clone()), configs);
        }
        for (entity, configs) in &self.quotas {
            push_configs(&mut records, at, &ConfigResource::Quota(entity.clone()), configs);
        }
        for (address, configs) in &self.address_quotas {
            push_configs(&mut records, at, &ConfigResource::AddressQuota(*address), configs);
        }
        for (name, configs) in &self.client_metrics {
            push_configs(&mut records, at, &ConfigResource::ClientMetrics(name.clone()), configs);
        }
        records.extend(self.acls.iter().map(|acl| (at, Record::AclChange { acl, deleted: false })));
        if self.next_producer_id > ProducerId(0) {
            records.push((
                at,
                Record::ProducerIdBlock {
                    broker: BrokerId::NONE,
                    epoch: BrokerEpoch::NONE,
                    next_producer_id: self.next_producer_id,
                },
            ));
        }
        records.extend(self.history.leaderships.iter().map(|one| (at, Record::Leadership(*one))));
        records.extend(self.history.restore.clone().map(|restore| (at, Record::Restore(restore))));
        records.extend(self.history.checkpoints.values().map(|one| (at, Record::Checkpoints(one.clone()))));
        records.extend(self.mirrors.records().map(|record| (at, record)));
        records.extend(self.tiers().map(|(id, pointer)| (at, Record::Tier(id, Some(pointer.clone())))));
        records.extend(self.coordination.records(at));
        records.extend(self.controllers().map(|controller| (at, controller.record())));
        records.extend(
            self.features
                .iter()
                .map(|(name, level)| (at, Record::FeatureLevel { name: Arc::clone(name), level: *level })),
        );
        records.extend(self.offline.iter().map(|(partition, broker)| {
            (at, Record::ReplicaOffline { partition: *partition, broker: *broker, offline: true })
        }));
        records.extend(self.recoveries.iter().map(|(partition, recovery)| {
            (at, Record::PartitionRecovery { partition: *partition, recovery: recovery.clone() })
        }));
        records.extend(
            self.versions
                .iter()
                .map(|(node, version)| (at, Record::NodeVersion { node: *node, version: version.clone() })),
        );
        records.extend(
            self.files().map(|(owner, file)| (at, Record::FileSettings { owner, settings: file.clone() })),
        );
        records
    }

    fn register(&mut self, index: MetadataIndex, registration: &RegisterBroker) {
        let broker = Broker {
            id: registration.broker,
            epoch: BrokerEpoch(i64::try_from(index.0).unwrap_or(i64::MAX)),
            incarnation: registration.incarnation,
            kafka_host: Arc::clone(&registration.kafka_host),
            kafka_port: registration.kafka_port,
            grpc_address: Arc::clone(&registration.grpc_address),
            rack: registration.rack.clone(),
            directories: Arc::clone(&registration.directories),
            fenced: true,
            shutting_down: false,
        };
        self.brokers.insert(registration.broker, Arc::new(broker));
        self.versions.remove(&NodeId::Broker(registration.broker));
        self.history.checkpoints.remove(&registration.broker);
    }

    /// Forgets that replicas are offline. There are few, as a rule none.
    fn forget_offline(&mut self, is_gone: impl Fn(TopicPartition, BrokerId) -> bool) {
        if self.offline.iter().any(|(partition, broker)| is_gone(*partition, *broker)) {
            let kept = self.offline.iter().filter(|(partition, broker)| !is_gone(*partition, *broker));
            self.offline = kept.copied().collect();
        }
    }

    fn take_topic(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.topics.remove(&id)?;
        self.names.remove(&topic.name);
        topic.partitions.iter().for_each(|partition| self.tally.remove(partition));
        self.forget_offline(|partition, _| partition.topic == id);
        self.coordination.remove_topic(topic.name.as_str());
        Some(topic)
    }

    fn create_topic(&mut self, name: &TopicName, id: TopicId) {
        // A name or an id that is taken keeps its topic: names and ids stay one to one whatever comes.
        if self.names.contains_key(name.as_str()) || self.topics.contains_key(&id) {
            return;
        }
        let topic = Topic { name: name.clone(), id, partitions: Vector::new(), configs: Configs::new() };
        self.topics.insert(id, Arc::new(topic));
        self.names.insert(name.clone(), id);
        self.trash.topics.remove(&id);
    }

    fn set_partition(&mut self, state: &PartitionState) {
        let id = state.partition.topic;
        let Some(topic) = self.topic_or_trashed(id) else { return };
        let Ok(at) = usize::try_from(state.partition.partition.0) else { return };
        if at > topic.partitions.len() {
            return;
        }
        let partition = Partition {
            replicas: Arc::clone(&state.replicas),
            isr: if state.isr == state.replicas {
                Arc::clone(&state.replicas)
            } else {
                Arc::clone(&state.isr)
            },
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            adding_replicas: Arc::clone(&state.adding_replicas),
            removing_replicas: Arc::clone(&state.removing_replicas),
            elr: Arc::clone(&state.elr),
        };
        if !self.offline.is_empty() {
            // Who is no replica any more has none that is offline.
            let is_gone =
                |of: TopicPartition, broker| of == state.partition && !state.replicas.contains(&broker);
            self.forget_offline(is_gone);
        }
        if let Some(topic) = self.topics.get(&id) {
            topic.partitions.get(at).into_iter().for_each(|before| self.tally.remove(before));
            self.tally.add(&partition);
        }
        let trashed = self.trash.topics.get_mut(&id).map(|trashed| &mut Arc::make_mut(trashed).topic);
        let Some(topic) = self.topics.get_mut(&id).map(Arc::make_mut).or(trashed) else { return };
        if at == topic.partitions.len() {
            topic.partitions.push_back(partition);
        } else {
            topic.partitions.set(at, partition);
        }
    }

    fn set_config(&mut self, resource: &ConfigResource, key: &Arc<str>, value: Option<&Arc<str>>) {
        match resource {
            ConfigResource::Topic(name) => {
                if let Some(id) = self.names.get(name.as_str())
                    && let Some(topic) = self.topics.get_mut(id)
                {
                    set(&mut Arc::make_mut(topic).configs, key, value);
                }
            }
            ConfigResource::Broker(broker) => set_of(&mut self.broker_configs, broker, key, value),
            ConfigResource::Group(id) => set_of(&mut self.group_configs, id, key, value),
            ConfigResource::User(name) => set_of(&mut self.user_configs, name, key, value),
            ConfigResource::Quota(entity) => set_of(&mut self.quotas, entity, key, value),
            ConfigResource::AddressQuota(address) => set_of(&mut self.address_quotas, address, key, value),
            ConfigResource::ClientMetrics(name) => set_of(&mut self.client_metrics, name, key, value),
            ConfigResource::Cluster => {
                set(&mut self.cluster_configs, key, value);
                self.resolve_access();
            }
        }
    }
}

impl Controller {
    /// The record that makes it what it is.
    #[must_use]
    pub fn record(&self) -> Record {
        let (id, grpc_address) = (self.id, Arc::clone(&self.grpc_address));
        Record::ControllerJoined { id, grpc_address, is_voter: self.is_voter }
    }
}

impl Broker {
    /// The record that registered it.
    #[must_use]
    pub fn registration(&self) -> RegisterBroker {
        RegisterBroker {
            broker: self.id,
            incarnation: self.incarnation,
            kafka_host: Arc::clone(&self.kafka_host),
            kafka_port: self.kafka_port,
            grpc_address: Arc::clone(&self.grpc_address),
            rack: self.rack.clone(),
            directories: Arc::clone(&self.directories),
        }
    }
}

/// Who has no entry left is forgotten.
fn set_of<K: Ord + Clone>(all: &mut OrdMap<K, Configs>, whose: &K, key: &Arc<str>, value: Option<&Arc<str>>) {
    let configs = all.entry(whose.clone()).or_default();
    set(configs, key, value);
    if configs.is_empty() {
        all.remove(whose);
    }
}

fn set(configs: &mut Configs, key: &Arc<str>, value: Option<&Arc<str>>) {
    match value {
        Some(value) => drop(configs.insert(Arc::clone(key), Arc::clone(value))),
        None => drop(configs.remove(key)),
    }
}

fn push_configs(
    records: &mut Vec<(MetadataIndex, Record)>,
    at: MetadataIndex,
    resource: &ConfigResource,
    configs: &Configs,
) {
    records.extend(configs.iter().map(|(key, value)| {
        let record = Record::ConfigChange {
            resource: resource.clone(),
            key: Arc::clone(key),
            value: Some(Arc::clone(value)),
        };
        (at, record)
    }));
}

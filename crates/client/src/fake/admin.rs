//! The fake brokers' admin and cluster services.

use semel_proto::v1::{
    self, ErrorCode, ResourceType, admin_service_server::AdminService,
    alter_configs_request::change::Operation, cluster_service_server::ClusterService,
    describe_configs_response::Source,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{FakePartition, FakeTopic, Move, Node, World};

impl World {
    /// As `by` knows them, or everybody who hears of them.
    fn describe_brokers(&self, by: Option<i32>) -> Vec<v1::describe_cluster_response::Broker> {
        let describe = |(id, broker): (usize, &super::FakeBroker)| v1::describe_cluster_response::Broker {
            id: id as i32,
            kafka_host: "127.0.0.1".to_owned(),
            kafka_port: 9092 + id as i32,
            grpc_address: broker.address.clone(),
            rack: String::new(),
            fenced: broker.down || broker.believes.is_some() && by != Some(id as i32),
            broker_epoch: 10 + id as i64,
            shutting_down: false,
        };
        self.brokers.iter().enumerate().map(describe).collect()
    }
}

fn describe(name: &str, topic: &FakeTopic) -> v1::Topic {
    let partitions = topic.partitions.iter().enumerate().map(|(at, partition)| {
        let replicas = partition.replicas();
        let to = partition.moving.as_ref().map_or(&replicas, |moving| &moving.to);
        let only = |of: &[i32], not: &[i32]| of.iter().copied().filter(|id| !not.contains(id)).collect();
        let (adding, removing): (Vec<i32>, Vec<i32>) = (only(to, &replicas), only(&replicas, to));
        v1::Partition {
            partition: at as i32,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            replicas: to.iter().chain(&removing).copied().collect(),
            isr: replicas.clone(),
            adding_replicas: adding,
            removing_replicas: removing,
            ..Default::default()
        }
    });
    v1::Topic {
        name: name.to_owned(),
        topic_id: topic.id.clone(),
        internal: false,
        partitions: partitions.collect(),
        error: None,
        restored: None,
    }
}

fn unknown(name: &str) -> v1::Error {
    v1::Error::new(ErrorCode::UnknownTopicOrPartition, format!("topic {name} does not exist"))
}

fn not_in_trash(id: &str) -> Status {
    v1::Error::new(ErrorCode::UnknownTopicId, format!("no deleted topic with id {id} can be restored"))
        .into_status()
}

#[tonic::async_trait]
impl AdminService for Node {
    async fn create_topics(
        &self,
        request: Request<v1::CreateTopicsRequest>,
    ) -> Result<Response<v1::CreateTopicsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let results = request.topics.into_iter().map(|new| {
                let mut result = v1::create_topics_response::Result {
                    name: new.name.clone(),
                    topic_id: String::new(),
                    partitions: new.partitions.max(1),
                    replication_factor: new.replication_factor.max(1),
                    error: None,
                };
                if world.topics.contains_key(&new.name) {
                    let text = format!("topic {} already exists", new.name);
                    result.error = Some(v1::Error::new(ErrorCode::TopicAlreadyExists, text));
                } else if !request.validate_only {
                    result.topic_id = world.create_topic(&new.name, new.partitions.max(1) as usize);
                    if let Some(topic) = world.topics.get_mut(&new.name) {
                        topic.configs = new.configs.into_iter().collect();
                    }
                }
                result
            });
            Ok(v1::CreateTopicsResponse { results: results.collect() })
        })
    }

    async fn delete_topics(
        &self,
        request: Request<v1::DeleteTopicsRequest>,
    ) -> Result<Response<v1::DeleteTopicsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let results = request.names.into_iter().map(|name| {
                let error = world.topics.remove(&name).is_none().then(|| unknown(&name));
                v1::delete_topics_response::Result { name, error }
            });
            Ok(v1::DeleteTopicsResponse { results: results.collect() })
        })
    }

    /// The fake deletes for good.
    async fn list_deleted_topics(
        &self,
        _: Request<v1::ListDeletedTopicsRequest>,
    ) -> Result<Response<v1::ListDeletedTopicsResponse>, Status> {
        self.up().map(|()| Response::new(v1::ListDeletedTopicsResponse::default()))
    }

    async fn restore_topic(
        &self,
        request: Request<v1::RestoreTopicRequest>,
    ) -> Result<Response<v1::RestoreTopicResponse>, Status> {
        Err(not_in_trash(&request.get_ref().topic_id))
    }

    async fn purge_topic(
        &self,
        request: Request<v1::PurgeTopicRequest>,
    ) -> Result<Response<v1::PurgeTopicResponse>, Status> {
        Err(not_in_trash(&request.get_ref().topic_id))
    }

    async fn create_partitions(
        &self,
        request: Request<v1::CreatePartitionsRequest>,
    ) -> Result<Response<v1::CreatePartitionsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let brokers = world.brokers.len();
            let topic = world.topics.get_mut(&request.topic).ok_or_else(|| unknown(&request.topic))?;
            let (have, want) = (topic.partitions.len(), request.count as usize);
            if want <= have {
                let text = format!("topic {} has {have} partitions already", request.topic);
                return Err(v1::Error::new(ErrorCode::InvalidPartitions, text));
            }
            topic.partitions.extend(
                (have..want)
                    .map(|at| FakePartition { leader: (at % brokers) as i32, ..FakePartition::default() }),
            );
            Ok(v1::CreatePartitionsResponse {})
        })
    }

    async fn describe_topics(
        &self,
        request: Request<v1::DescribeTopicsRequest>,
    ) -> Result<Response<v1::DescribeTopicsResponse>, Status> {
        let names = request.into_inner().names;
        let id = self.id as usize;
        self.call(|world| {
            world.topics.values_mut().flat_map(|topic| &mut topic.partitions).for_each(FakePartition::go_on);
            let mut topics: Vec<v1::Topic> = if names.is_empty() {
                world.topics.iter().map(|(name, topic)| describe(name, topic)).collect()
            } else {
                let one = |name: &String| match world.topics.get(name) {
                    Some(topic) => describe(name, topic),
                    None => {
                        v1::Topic { name: name.clone(), error: Some(unknown(name)), ..v1::Topic::default() }
                    }
                };
                names.iter().map(one).collect()
            };
            if let Some(believes) = &world.brokers[id].believes {
                for topic in &mut topics {
                    for one in &mut topic.partitions {
                        if let Some(known) = believes.get(&(topic.name.clone(), one.partition)) {
                            (one.leader, one.leader_epoch) = *known;
                        }
                    }
                }
            }
            Ok(v1::DescribeTopicsResponse { topics })
        })
    }

    async fn describe_configs(
        &self,
        request: Request<v1::DescribeConfigsRequest>,
    ) -> Result<Response<v1::DescribeConfigsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let (own, source) = if request.r#type == ResourceType::Topic as i32 {
                let topic = world.topics.get(&request.name).ok_or_else(|| unknown(&request.name))?;
                (topic.configs.clone(), Source::Topic)
            } else {
                (world.broker_configs.get(&request.name).cloned().unwrap_or_default(), Source::Broker)
            };
            let entry = |name: &str, value: &str, source: Source| v1::describe_configs_response::Entry {
                name: name.to_owned(),
                value: value.to_owned(),
                source: source.into(),
                read_only: false,
                documentation: format!("What {name} does."),
                file_of: String::new(),
            };
            let mut entries: Vec<_> = own.iter().map(|(name, value)| entry(name, value, source)).collect();
            if !own.contains_key("retention.ms") {
                entries.push(entry("retention.ms", "604800000", Source::Default));
            }
            Ok(v1::DescribeConfigsResponse { entries })
        })
    }

    async fn alter_configs(
        &self,
        request: Request<v1::AlterConfigsRequest>,
    ) -> Result<Response<v1::AlterConfigsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let configs = if request.r#type == ResourceType::Topic as i32 {
                &mut world.topics.get_mut(&request.name).ok_or_else(|| unknown(&request.name))?.configs
            } else {
                world.broker_configs.entry(request.name.clone()).or_default()
            };
            for change in request.changes {
                match Operation::try_from(change.operation) {
                    Ok(Operation::Set) => {
                        configs.insert(change.name, change.value);
                    }
                    Ok(Operation::Delete) => {
                        configs.remove(&change.name);
                    }
                    _ => {
                        return Err(v1::Error::new(
                            ErrorCode::InvalidConfig,
                            "the fake sets and deletes only",
                        ));
                    }
                }
            }
            Ok(v1::AlterConfigsResponse {})
        })
    }

    async fn describe_cluster(
        &self,
        _: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        // Not through `call`: clients ask this by the way, and a test's fault is for the call it makes.
        self.up()?;
        let world = self.shared.lock();
        let partitions: usize = world.topics.values().map(|topic| topic.partitions.len()).sum();
        Ok(Response::new(v1::DescribeClusterResponse {
            cluster_id: "AAAAAAAAAAAAAAAAAAAAKg".to_owned(),
            brokers: world.describe_brokers(Some(self.id)),
            controllers: vec![v1::describe_cluster_response::Controller {
                id: 1,
                grpc_address: "127.0.0.1:9191".to_owned(),
                leader: true,
                match_index: 42,
                observer: false,
                last_heard_ms: 1000,
            }],
            controller_epoch: 3,
            metadata_index: if world.brokers[self.id as usize].believes.is_some() { 41 } else { 42 },
            topics: world.topics.len() as i32,
            partitions: partitions as i32,
            versions: Vec::new(),
        }))
    }

    async fn describe_log_dirs(
        &self,
        _: Request<v1::DescribeLogDirsRequest>,
    ) -> Result<Response<v1::DescribeLogDirsResponse>, Status> {
        let id = self.id;
        self.call(|world| {
            let mut replicas = Vec::new();
            for (name, topic) in &world.topics {
                let here = |(_, one): &(usize, &FakePartition)| one.replicas().contains(&id);
                for (at, partition) in topic.partitions.iter().enumerate().filter(here) {
                    replicas.push(v1::describe_log_dirs_response::Replica {
                        topic: name.clone(),
                        partition: at as i32,
                        size_bytes: 100 * partition.records.len() as i64,
                        log_start_offset: partition.log_start,
                        log_end_offset: partition.end(),
                        ..Default::default()
                    });
                }
            }
            let directory = v1::describe_log_dirs_response::Directory {
                path: format!("/data/{id}"),
                replicas,
                total_bytes: 10 << 30,
                usable_bytes: 4 << 30,
                error: None,
            };
            Ok(v1::DescribeLogDirsResponse { directories: vec![directory] })
        })
    }

    async fn describe_producers(
        &self,
        _: Request<v1::DescribeProducersRequest>,
    ) -> Result<Response<v1::DescribeProducersResponse>, Status> {
        Err(Status::unimplemented("the fake cluster's logs know nothing of transactions"))
    }

    async fn abort_hanging(
        &self,
        _: Request<v1::AbortHangingRequest>,
    ) -> Result<Response<v1::AbortHangingResponse>, Status> {
        Err(Status::unimplemented("the fake cluster's logs know nothing of transactions"))
    }

    async fn elect_leaders(
        &self,
        request: Request<v1::ElectLeadersRequest>,
    ) -> Result<Response<v1::ElectLeadersResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let mut results = Vec::new();
            for asked in request.topics.iter().filter(|asked| !world.topics.contains_key(&asked.name)) {
                let (topic, error) = (asked.name.clone(), Some(unknown(&asked.name)));
                results.push(v1::elect_leaders_response::Result { topic, partition: 0, error });
            }
            for (name, topic) in &mut world.topics {
                let asked = request.topics.iter().find(|asked| asked.name == *name);
                if asked.is_none() && !request.topics.is_empty() {
                    continue;
                }
                for (at, partition) in topic.partitions.iter_mut().enumerate() {
                    let preferred = partition.replicas()[0];
                    let error = (partition.leader == preferred)
                        .then(|| v1::Error::new(ErrorCode::ElectionNotNeeded, "it leads already"));
                    if error.is_none() {
                        partition.lead(preferred);
                    }
                    if error.is_none() || asked.is_some() {
                        let (topic, partition) = (name.clone(), at as i32);
                        results.push(v1::elect_leaders_response::Result { topic, partition, error });
                    }
                }
            }
            Ok(v1::ElectLeadersResponse { results })
        })
    }

    async fn alter_partition_reassignments(
        &self,
        request: Request<v1::AlterPartitionReassignmentsRequest>,
    ) -> Result<Response<v1::AlterPartitionReassignmentsResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            let brokers = world.brokers.len() as i32;
            let results = request.partitions.into_iter().map(|asked| {
                let topic = world.topics.get_mut(&asked.topic);
                let found = topic.and_then(|topic| topic.partitions.get_mut(asked.partition as usize));
                let error = match found {
                    None => Some(unknown(&asked.topic)),
                    Some(found) if asked.replicas.is_empty() => {
                        found.moving.take().is_none().then(|| {
                            v1::Error::new(ErrorCode::NoReassignmentInProgress, "nothing is under way")
                        })
                    }
                    Some(_) if asked.replicas.iter().any(|id| !(0..brokers).contains(id)) => {
                        Some(v1::Error::new(ErrorCode::InvalidReplicaAssignment, "there is no such broker"))
                    }
                    Some(found) => {
                        found.moving = Some(Move { to: asked.replicas, seen: false });
                        None
                    }
                };
                let (topic, partition) = (asked.topic, asked.partition);
                v1::alter_partition_reassignments_response::Result { topic, partition, error }
            });
            Ok(v1::AlterPartitionReassignmentsResponse { results: results.collect() })
        })
    }

    async fn unregister_broker(
        &self,
        request: Request<v1::UnregisterBrokerRequest>,
    ) -> Result<Response<v1::UnregisterBrokerResponse>, Status> {
        let id = request.into_inner().broker_id;
        self.call(|world| match world.brokers.get(id as usize) {
            Some(broker) if broker.down => Ok(v1::UnregisterBrokerResponse {}),
            _ => {
                let text = format!("there is no stopped broker {id}");
                Err(v1::Error::new(ErrorCode::BrokerIdNotRegistered, text))
            }
        })
    }

    async fn describe_quotas(
        &self,
        _: Request<v1::DescribeQuotasRequest>,
    ) -> Result<Response<v1::DescribeQuotasResponse>, Status> {
        Err(Status::unimplemented("the fake has no quotas"))
    }

    async fn describe_users(
        &self,
        _: Request<v1::DescribeUsersRequest>,
    ) -> Result<Response<v1::DescribeUsersResponse>, Status> {
        Err(Status::unimplemented("the fake has no users"))
    }

    async fn describe_features(
        &self,
        _: Request<v1::DescribeFeaturesRequest>,
    ) -> Result<Response<v1::DescribeFeaturesResponse>, Status> {
        self.call(|world| {
            let feature = v1::describe_features_response::Feature {
                name: "transaction.version".to_owned(),
                level: world.transaction_version.unwrap_or(2),
                min_supported: 0,
                max_supported: 2,
            };
            let latest = crate::cluster::KEYS_METADATA_VERSION;
            let metadata = v1::describe_features_response::Feature {
                name: "metadata.version".to_owned(),
                level: world.metadata_version.unwrap_or(latest),
                min_supported: 25,
                max_supported: latest,
            };
            Ok(v1::DescribeFeaturesResponse { features: vec![metadata, feature] })
        })
    }

    async fn update_features(
        &self,
        request: Request<v1::UpdateFeaturesRequest>,
    ) -> Result<Response<v1::UpdateFeaturesResponse>, Status> {
        let request = request.into_inner();
        self.call(|world| {
            for feature in &request.features {
                let now = world.transaction_version.unwrap_or(2);
                if feature.name != "transaction.version" || (feature.level < now && !feature.allow_downgrade)
                {
                    let text = format!("{} can't go to level {}", feature.name, feature.level);
                    return Err(v1::Error::new(ErrorCode::InvalidUpdateVersion, text));
                }
                world.transaction_version = Some(feature.level);
            }
            Ok(v1::UpdateFeaturesResponse {})
        })
    }

    async fn change_voters(
        &self,
        request: Request<v1::ChangeVotersRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        use v1::change_voters_request::Change;
        let change = request.into_inner().change;
        self.call(|_| match change {
            Some(Change::Add(voter)) if voter.id == 1 => {
                Err(v1::Error::new(ErrorCode::DuplicateVoter, "controller 1 votes already"))
            }
            Some(_) => Ok(v1::ChangeVotersResponse {}),
            None => Err(v1::Error::new(ErrorCode::InvalidRequest, "name a controller")),
        })
    }
}

#[tonic::async_trait]
impl ClusterService for Node {
    type WatchClusterStream = ReceiverStream<Result<v1::WatchClusterResponse, Status>>;

    async fn find_coordinator(
        &self,
        _: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        self.up()?;
        let here = self.shared.lock().brokers[self.id as usize].address.clone();
        Ok(Response::new(v1::FindCoordinatorResponse { grpc_addresses: vec![here] }))
    }

    async fn watch_cluster(
        &self,
        _: Request<v1::WatchClusterRequest>,
    ) -> Result<Response<Self::WatchClusterStream>, Status> {
        self.up()?;
        let (to, answers) = mpsc::channel(4);
        let node = self.clone();
        let mut changed = self.shared.changed.subscribe();
        tokio::spawn(async move {
            loop {
                let index = *changed.borrow_and_update();
                if node.up().is_err() {
                    return;
                }
                let picture = {
                    let world = node.shared.lock();
                    v1::WatchClusterResponse {
                        index: index + 1,
                        controller_epoch: 3,
                        full: true,
                        brokers: world.describe_brokers(None),
                        topics: world.topics.iter().map(|(name, topic)| describe(name, topic)).collect(),
                        deleted_topic_ids: Vec::new(),
                        removed_brokers: Vec::new(),
                    }
                };
                if to.send(Ok(picture)).await.is_err() || changed.changed().await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(answers)))
    }
}

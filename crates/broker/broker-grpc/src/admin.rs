//! `AdminService`: topics, configurations, the cluster.

use std::time::Duration;

use semel_broker_ops::{Failure, Named, VoterChange, ids, offline};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::Source,
    feature::FEATURES,
};
use semel_model::{BrokerId, Offset, ProducerId};
use semel_proto::{
    internal::v1 as internal,
    v1::{self, admin_service_server::AdminService, describe_configs_response::Source as GrpcSource},
};
use tonic::{Request, Response, Status};

use crate::{
    context::{context, split},
    gate::OperationsGate,
    service::service,
};

/// How long a change may take when the caller gave no deadline.
pub(crate) const WITHIN: Duration = Duration::from_secs(30);

/// Answers for one broker.
#[derive(Clone)]
pub(crate) struct AdminApi {
    pub(crate) gate: OperationsGate,
}

/// A topic as clients see it.
pub(crate) fn describe_topic(image: &ClusterImage, topic: &Topic) -> v1::Topic {
    let lineage = image.lineage(topic.id);
    v1::Topic {
        name: topic.name.as_str().to_owned(),
        topic_id: topic.id.to_string(),
        internal: topic.name.is_internal() || semel_metadata::queue::name_of(topic).is_some(),
        partitions: topic
            .iter()
            .map(|(id, partition)| v1::Partition {
                partition: id.partition.get(),
                leader: partition.leader.unwrap_or(BrokerId::NONE).get(),
                leader_epoch: partition.leader_epoch.get(),
                replicas: ids(&partition.replicas),
                isr: ids(&partition.isr),
                offline_replicas: offline(image, id, partition),
                adding_replicas: ids(&partition.adding_replicas),
                removing_replicas: ids(&partition.removing_replicas),
                eligible_leader_replicas: ids(&partition.elr),
            })
            .collect(),
        error: None,
        restored: (!lineage.former.is_empty()).then(|| (&lineage).into()),
    }
}

fn salt_of(image: &ClusterImage, user: &str) -> Option<Vec<u8>> {
    let (mechanism, stored) = image.user_configs(user).iter().next()?;
    Some(
        semel_sasl::Credential::parse(semel_sasl::Mechanism::named(mechanism)?, stored).ok()?.salt().to_vec(),
    )
}

/// The controllers as the metadata has them, when none of them answers.
fn remembered_quorum(image: &ClusterImage) -> internal::DescribeQuorumResponse {
    let controllers = |are_voters: bool| {
        let those = image.controllers().filter(move |one| one.is_voter == are_voters);
        let describe = |one: &semel_metadata::Controller| internal::describe_quorum_response::Voter {
            id: one.id.0,
            grpc_address: one.grpc_address.to_string(),
            match_index: 0,
            last_heard_ms: -1,
            last_caught_up_ms: -1,
        };
        those.map(describe).collect()
    };
    internal::DescribeQuorumResponse {
        controller_epoch: image.controller_epoch().0,
        voters: controllers(true),
        observers: controllers(false),
        versions: semel_proto::version::describe(image),
        ..Default::default()
    }
}

/// A broker as clients see it.
pub(crate) fn describe_broker(broker: &semel_metadata::Broker) -> v1::describe_cluster_response::Broker {
    v1::describe_cluster_response::Broker {
        id: broker.id.get(),
        kafka_host: broker.kafka_host.to_string(),
        kafka_port: i32::from(broker.kafka_port),
        grpc_address: broker.grpc_address.to_string(),
        rack: broker.rack.as_deref().unwrap_or_default().to_owned(),
        fenced: broker.fenced,
        broker_epoch: broker.epoch.get(),
        shutting_down: broker.shutting_down,
    }
}

/// The partitions that a request names. A topic without any means all of its own; one that isn't there keeps its name, for
/// the answer.
fn partitions_of(
    image: &ClusterImage,
    topics: Vec<v1::elect_leaders_request::Topic>,
) -> Result<Vec<Named>, Failure> {
    let count = |name: &str| image.topic_by_name(name).map_or(1, Topic::partition_count);
    let sizes = topics.iter().map(|topic| match topic.partitions.len() {
        0 => (&*topic.name, count(&topic.name).unsigned_abs() as usize),
        named => (&*topic.name, named),
    });
    Named::check_sizes(sizes)?;
    let each = topics.into_iter().flat_map(|topic| {
        let partitions =
            if topic.partitions.is_empty() { (0..count(&topic.name)).collect() } else { topic.partitions };
        partitions.into_iter().map(move |partition| Named { topic: topic.name.clone(), partition })
    });
    Ok(each.collect())
}

const fn source(source: Source) -> GrpcSource {
    match source {
        Source::Topic => GrpcSource::Topic,
        Source::DynamicBroker => GrpcSource::Broker,
        Source::DynamicDefaultBroker => GrpcSource::ClusterDefault,
        Source::StaticBroker => GrpcSource::Static,
        Source::Default => GrpcSource::Default,
        Source::Group => GrpcSource::Group,
    }
}

/// The one result that a request of one item must have.
fn only<T>(mut results: Vec<T>) -> Result<T, Failure> {
    match results.pop() {
        Some(result) if results.is_empty() => Ok(result),
        _ => Err(Failure::new(
            ErrorCode::UnknownServerError,
            "the controller's response does not include the requested item",
        )),
    }
}

service!(
impl AdminService for AdminApi {
    async fn create_topics(
        &self,
        request: Request<v1::CreateTopicsRequest>,
    ) -> Result<Response<v1::CreateTopicsResponse>, Status> {
        let (context, v1::CreateTopicsRequest { topics, validate_only }) = split(request);
        let forwarded = internal::CreateTopicsRequest { topics, validate_only };
        let response = self.gate.get()?.admin.create_topics(&context, forwarded, WITHIN).await?;
        Ok(Response::new(v1::CreateTopicsResponse { results: response.results }))
    }

    async fn delete_topics(
        &self,
        request: Request<v1::DeleteTopicsRequest>,
    ) -> Result<Response<v1::DeleteTopicsResponse>, Status> {
        let context = context(&request);
        use internal::delete_topics_request::{Topic, topic::By};

        let topics =
            request.into_inner().names.into_iter().map(|name| Topic { by: Some(By::Name(name)) }).collect();
        let response = self.gate.get()?.admin.delete_topics(&context, topics, WITHIN).await?;
        let results = response
            .results
            .into_iter()
            .map(|result| v1::delete_topics_response::Result { name: result.name, error: result.error })
            .collect();
        Ok(Response::new(v1::DeleteTopicsResponse { results }))
    }

    async fn list_deleted_topics(
        &self,
        request: Request<v1::ListDeletedTopicsRequest>,
    ) -> Result<Response<v1::ListDeletedTopicsResponse>, Status> {
        let context = context(&request);
        Ok(Response::new(v1::ListDeletedTopicsResponse {
            topics: self.gate.get()?.admin.deleted_topics(&context),
        }))
    }

    async fn restore_topic(
        &self,
        request: Request<v1::RestoreTopicRequest>,
    ) -> Result<Response<v1::RestoreTopicResponse>, Status> {
        let context = context(&request);
        self.gate.get()?.admin.restore_topic(&context, request.get_ref(), WITHIN).await?;
        Ok(Response::new(v1::RestoreTopicResponse {}))
    }

    async fn purge_topic(
        &self,
        request: Request<v1::PurgeTopicRequest>,
    ) -> Result<Response<v1::PurgeTopicResponse>, Status> {
        let context = context(&request);
        self.gate.get()?.admin.purge_topic(&context, &request.get_ref().topic_id, WITHIN).await?;
        Ok(Response::new(v1::PurgeTopicResponse {}))
    }

    async fn create_partitions(
        &self,
        request: Request<v1::CreatePartitionsRequest>,
    ) -> Result<Response<v1::CreatePartitionsResponse>, Status> {
        let context = context(&request);
        let v1::CreatePartitionsRequest { topic, count, assignments, validate_only } = request.into_inner();
        let topic = internal::create_partitions_request::Topic { name: topic, count, assignments };
        let forwarded = internal::CreatePartitionsRequest { topics: vec![topic], validate_only };
        let result =
            only(self.gate.get()?.admin.create_partitions(&context, forwarded, WITHIN).await?.results)?;
        match result.error {
            Some(error) => Err(error.into_status()),
            None => Ok(Response::new(v1::CreatePartitionsResponse {})),
        }
    }

    async fn describe_topics(
        &self,
        request: Request<v1::DescribeTopicsRequest>,
    ) -> Result<Response<v1::DescribeTopicsResponse>, Status> {
        let context = context(&request);
        let (mut names, mut seen) = (request.into_inner().names, std::collections::BTreeSet::new());
        names.retain(|name| seen.insert(name.clone()));
        let ops = self.gate.get()?;
        let (image, rights) = (ops.cluster.image(&context), ops.access.of(&context));
        let topics = if names.is_empty() {
            image
                .topics()
                .filter(|topic| rights.sees(topic.name.as_str()))
                .map(|topic| describe_topic(&image, topic))
                .collect()
        } else {
            let find = |name: &str| {
                rights.require(Operation::Describe, Resource::topic(name))?;
                image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))
            };
            let describe = |name: String| match find(&name) {
                Ok(topic) => describe_topic(&image, topic),
                Err(failure) => v1::Topic { name, error: Some(failure.to_grpc()), ..Default::default() },
            };
            names.into_iter().map(describe).collect()
        };
        Ok(Response::new(v1::DescribeTopicsResponse { topics }))
    }

    async fn describe_configs(
        &self,
        request: Request<v1::DescribeConfigsRequest>,
    ) -> Result<Response<v1::DescribeConfigsResponse>, Status> {
        let (context, request) = split(request);
        let entries = self.gate.get()?.admin.config_entries(&context, request.r#type(), &request.name)?;
        let entries = entries
            .into_iter()
            .map(|entry| v1::describe_configs_response::Entry {
                name: entry.resolved.def.name.to_owned(),
                source: source(entry.resolved.source).into(),
                read_only: entry.read_only,
                file_of: entry.file.map(|owner| owner.to_string()).unwrap_or_default(),
                documentation: entry.resolved.def.doc.to_owned(),
                value: entry.resolved.value,
            })
            .collect();
        Ok(Response::new(v1::DescribeConfigsResponse { entries }))
    }

    async fn alter_configs(
        &self,
        request: Request<v1::AlterConfigsRequest>,
    ) -> Result<Response<v1::AlterConfigsResponse>, Status> {
        let context = context(&request);
        let v1::AlterConfigsRequest { r#type, name, changes, validate_only } = request.into_inner();
        let resource =
            internal::alter_configs_request::Resource { r#type, name, changes, ..Default::default() };
        only(self.gate.get()?.admin.alter_configs(&context, vec![resource], validate_only, WITHIN).await)??;
        Ok(Response::new(v1::AlterConfigsResponse {}))
    }

    async fn describe_cluster(
        &self,
        request: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let context = context(&request);
        let ops = self.gate.get()?;
        // Without a leader, whoever answers says what it knows.
        let asked = match ops.admin.describe_quorum_by_leader(&context).await {
            Err(failure) if failure.code == ErrorCode::NotController => {
                ops.admin.describe_quorum(&context).await
            }
            asked => asked,
        };
        let image = ops.cluster.image(&context);
        let quorum = match asked {
            // The more is it needed to see who there should be.
            Err(failure) if failure.code == ErrorCode::RequestTimedOut => remembered_quorum(&image),
            asked => asked?,
        };
        let controller = |one: internal::describe_quorum_response::Voter, observer| {
            v1::describe_cluster_response::Controller {
                leader: one.id == quorum.leader_id,
                id: one.id,
                grpc_address: one.grpc_address,
                match_index: one.match_index,
                observer,
                last_heard_ms: one.last_heard_ms,
            }
        };
        let voters = quorum.voters.into_iter().map(|one| controller(one, false));
        let observers = quorum.observers.into_iter().map(|one| controller(one, true));
        Ok(Response::new(v1::DescribeClusterResponse {
            cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
            brokers: image.brokers().map(describe_broker).collect(),
            controllers: voters.chain(observers).collect(),
            controller_epoch: quorum.controller_epoch,
            metadata_index: image.index().get(),
            topics: i32::try_from(image.topic_count()).unwrap_or(i32::MAX),
            partitions: i32::try_from(image.partition_count()).unwrap_or(i32::MAX),
            versions: quorum.versions,
        }))
    }

    async fn describe_log_dirs(
        &self,
        request: Request<v1::DescribeLogDirsRequest>,
    ) -> Result<Response<v1::DescribeLogDirsResponse>, Status> {
        let context = context(&request);
        let directories = self
            .gate
            .get()?
            .log_dirs
            .describe(&context)?
            .into_iter()
            .map(|directory| v1::describe_log_dirs_response::Directory {
                path: directory.path.display().to_string(),
                total_bytes: i64::try_from(directory.total_bytes).unwrap_or(i64::MAX),
                usable_bytes: i64::try_from(directory.usable_bytes).unwrap_or(i64::MAX),
                error: directory.failure.map(|failure| failure.to_grpc()),
                replicas: directory
                    .replicas
                    .into_iter()
                    .map(|replica| v1::describe_log_dirs_response::Replica {
                        topic: replica.topic.as_str().to_owned(),
                        partition: replica.partition.get(),
                        size_bytes: i64::try_from(replica.size_bytes).unwrap_or(i64::MAX),
                        log_start_offset: replica.watermarks.log_start_offset.get(),
                        log_end_offset: replica.watermarks.log_end_offset.get(),
                        duplicates_dropped: i64::try_from(replica.duplicates_dropped).unwrap_or(i64::MAX),
                        idempotency_keys: i64::try_from(replica.idempotency_keys).unwrap_or(i64::MAX),
                    })
                    .collect(),
            })
            .collect();
        Ok(Response::new(v1::DescribeLogDirsResponse { directories }))
    }

    async fn describe_producers(
        &self,
        request: Request<v1::DescribeProducersRequest>,
    ) -> Result<Response<v1::DescribeProducersResponse>, Status> {
        let (context, request) = split(request);
        let (producers, watermarks) =
            self.gate.get()?.records.describe_producers(&context, &request.topic, request.partition)?;
        let producers = producers.into_iter().map(|row| v1::describe_producers_response::Producer {
            producer_id: row.producer_id.get(),
            producer_epoch: i32::from(row.producer_epoch.get()),
            last_sequence: row.last_sequence.get(),
            last_timestamp_ms: row.timestamp.get(),
            coordinator_epoch: row.coordinator_epoch.get(),
            open_from_offset: row.current_txn_first_offset.map(Offset::get),
        });
        let producers = producers.collect();

        Ok(Response::new(v1::DescribeProducersResponse {
            producers,
            last_stable_offset: watermarks.last_stable_offset.get(),
            high_watermark: watermarks.high_watermark.get(),
        }))
    }

    async fn abort_hanging(
        &self,
        request: Request<v1::AbortHangingRequest>,
    ) -> Result<Response<v1::AbortHangingResponse>, Status> {
        let (context, request) = split(request);
        let partition = (&*request.topic, request.partition);
        let (producer_id, open_from) = (ProducerId(request.producer_id), Offset(request.open_from_offset));
        if request.topic == semel_metadata::CoordinatorKind::Group.topic() {
            self.gate
                .get()?
                .records
                .abort_hanging_offsets(&context, request.partition, producer_id, open_from)
                .await?;
            return Ok(Response::new(v1::AbortHangingResponse {}));
        }
        let (written, _in_flight) =
            self.gate.write(|ops| ops.records.abort_hanging(&context, partition, producer_id, open_from))?;
        written.replicated().await?;
        Ok(Response::new(v1::AbortHangingResponse {}))
    }

    async fn elect_leaders(
        &self,
        request: Request<v1::ElectLeadersRequest>,
    ) -> Result<Response<v1::ElectLeadersResponse>, Status> {
        let (context, v1::ElectLeadersRequest { topics, unclean }) = split(request);
        let ops = self.gate.get()?;
        let partitions =
            (!topics.is_empty()).then(|| partitions_of(&ops.cluster.image(&context), topics)).transpose()?;
        let outcomes = ops.admin.elect_leaders(&context, partitions, unclean, WITHIN).await?;
        let results = outcomes.into_iter().map(|(named, result)| v1::elect_leaders_response::Result {
            topic: named.topic,
            partition: named.partition,
            error: result.err().map(|failure| failure.to_grpc()),
        });
        Ok(Response::new(v1::ElectLeadersResponse { results: results.collect() }))
    }

    async fn alter_partition_reassignments(
        &self,
        request: Request<v1::AlterPartitionReassignmentsRequest>,
    ) -> Result<Response<v1::AlterPartitionReassignmentsResponse>, Status> {
        let context = context(&request);
        let v1::AlterPartitionReassignmentsRequest { partitions, keep_replication_factor } =
            request.into_inner();
        let targets = partitions.into_iter().map(|one| {
            let target = (!one.replicas.is_empty()).then_some(one.replicas);
            (Named { topic: one.topic, partition: one.partition }, target)
        });
        let outcomes = self
            .gate
            .get()?
            .admin
            .reassign(&context, targets.collect(), !keep_replication_factor, WITHIN)
            .await?;
        let results =
            outcomes.into_iter().map(|(named, result)| v1::alter_partition_reassignments_response::Result {
                topic: named.topic,
                partition: named.partition,
                error: result.err().map(|failure| failure.to_grpc()),
            });
        Ok(Response::new(v1::AlterPartitionReassignmentsResponse { results: results.collect() }))
    }

    async fn unregister_broker(
        &self,
        request: Request<v1::UnregisterBrokerRequest>,
    ) -> Result<Response<v1::UnregisterBrokerResponse>, Status> {
        let context = context(&request);
        let broker = BrokerId(request.into_inner().broker_id);
        self.gate.get()?.admin.unregister_broker(&context, broker, WITHIN).await?;
        Ok(Response::new(v1::UnregisterBrokerResponse {}))
    }

    async fn describe_quotas(
        &self,
        request: Request<v1::DescribeQuotasRequest>,
    ) -> Result<Response<v1::DescribeQuotasResponse>, Status> {
        let context = context(&request);
        let ops = self.gate.get()?;
        ops.access.require_on_cluster(&context, Operation::DescribeConfigs)?;
        let image = ops.cluster.image(&context);
        let addresses = image.address_quotas().map(|(address, rates)| (address.to_string(), rates));
        let all = image.quotas().map(|(entity, rates)| (entity.to_string(), rates)).chain(addresses);
        let quotas = all.map(|(entity, rates)| v1::describe_quotas_response::Quota {
            entity,
            rates: rates
                .iter()
                .filter_map(|(name, rate)| Some((name.to_string(), rate.parse().ok()?)))
                .collect(),
            exact_rates: rates
                .iter()
                .filter_map(|(name, rate)| Some((name.to_string(), rate.parse().ok()?)))
                .collect(),
        });
        Ok(Response::new(v1::DescribeQuotasResponse { quotas: quotas.collect() }))
    }

    async fn describe_users(
        &self,
        request: Request<v1::DescribeUsersRequest>,
    ) -> Result<Response<v1::DescribeUsersResponse>, Status> {
        let context = context(&request);
        let ops = self.gate.get()?;
        ops.access.require_on_cluster(&context, Operation::Describe)?;
        let image = ops.cluster.image(&context);
        let users = image.users().map(|name| v1::describe_users_response::User {
            name: name.to_owned(),
            mechanisms: image.user_configs(name).keys().map(ToString::to_string).collect(),
            salt: salt_of(&image, name).unwrap_or_default().into(),
        });
        Ok(Response::new(v1::DescribeUsersResponse { users: users.collect() }))
    }

    async fn describe_features(
        &self,
        request: Request<v1::DescribeFeaturesRequest>,
    ) -> Result<Response<v1::DescribeFeaturesResponse>, Status> {
        let context = context(&request);
        let cluster = &self.gate.get()?.cluster;
        let image = cluster.image(&context);
        let level =
            |name| cluster.finalized_features(&image).find(|one| one.0 == name).map_or(0, |(_, level)| level);
        let features = FEATURES.iter().map(|feature| v1::describe_features_response::Feature {
            name: feature.name.to_owned(),
            level: i32::from(level(feature.name)),
            min_supported: i32::from(*feature.levels.start()),
            max_supported: i32::from(*feature.levels.end()),
        });
        Ok(Response::new(v1::DescribeFeaturesResponse { features: features.collect() }))
    }

    async fn update_features(
        &self,
        request: Request<v1::UpdateFeaturesRequest>,
    ) -> Result<Response<v1::UpdateFeaturesResponse>, Status> {
        let (context, v1::UpdateFeaturesRequest { features, validate_only }) = split(request);
        let features = features.into_iter().map(|one| internal::update_features_request::Feature {
            name: one.name,
            level: one.level,
            allow_downgrade: one.allow_downgrade,
        });
        let forwarded = internal::UpdateFeaturesRequest { features: features.collect(), validate_only };
        self.gate.get()?.admin.update_features(&context, forwarded, WITHIN).await?;
        Ok(Response::new(v1::UpdateFeaturesResponse {}))
    }

    async fn change_voters(
        &self,
        request: Request<v1::ChangeVotersRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        let context = context(&request);
        use v1::change_voters_request::Change;
        let change = match request.into_inner().change {
            Some(Change::Add(voter)) => VoterChange::Add(internal::change_voters_request::Voter {
                id: voter.id,
                grpc_address: voter.grpc_address,
            }),
            Some(Change::Remove(id)) => VoterChange::Remove(id),
            None => {
                let failure = Failure::new(ErrorCode::InvalidRequest, "specify a controller to add or remove");
                return Err(failure.into());
            }
        };
        self.gate.get()?.admin.change_voters(&context, change, WITHIN).await?;
        Ok(Response::new(v1::ChangeVotersResponse {}))
    }
}
);

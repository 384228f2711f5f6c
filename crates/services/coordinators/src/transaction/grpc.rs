//! `semel.v1.TransactionService`: transactions for gRPC clients, by the newer protocol alone.

use std::{collections::BTreeSet, sync::Arc};

use semel_metadata::{
    ClusterImage, CoordinatorKind,
    acl::{Operation, Resource},
    shard_of,
};
use semel_model::{Millis, PartitionIndex, ProducerEpoch, ProducerId, TopicName};
use semel_node::{
    access::{Authorizer, Rights},
    identity::caller::Caller,
};
use semel_proto::v1::{self, ErrorCode, transaction_service_server::TransactionService};
use semel_runtime::audit;
use semel_txn::{
    AbortTransaction, AddOffsets, AddPartitions, Describe, Description, EndTransaction, InitProducer, List,
    Partition, Producer, Reply, Request as Ask, State, TransactionVersion, TransactionalId,
};
use tonic::{Request, Response, Status};

use crate::{
    runtime::{CallError, Unavailable, error::grpc_error, status_of},
    transaction::front::{Failure, Front, Shards, partitions_of},
};

/// The timeout of a producer that names none.
const DEFAULT_TIMEOUT: Millis = Millis::from_secs(60);

/// The service.
pub(crate) struct Transactions<S> {
    front: Arc<Front<S>>,
    authorizer: Authorizer,
}

impl<S: Shards> Transactions<S> {
    pub(crate) fn new(front: Arc<Front<S>>, authorizer: Authorizer) -> Self {
        Self { front, authorizer }
    }

    fn rights<T>(&self, request: &Request<T>) -> Result<Rights, Status> {
        Ok(self.authorizer.rights_of(&self.front.shards().caught_up_image().map_err(status_of)?, request))
    }

    /// The message of a call whose sender may do `operation` to its transactional id, and the sender's rights.
    fn admit<T>(
        &self,
        request: Request<T>,
        operation: Operation,
        id: fn(&T) -> &str,
    ) -> Result<(T, Rights), Status> {
        let rights = self.rights(&request)?;
        rights.require(operation, Resource::transactional_id(id(request.get_ref())))?;
        Ok((request.into_inner(), rights))
    }

    /// Asks the shard of `id`; another coordinator's is refused by the runtime.
    async fn ask(&self, id: &str, request: Ask) -> Result<Reply, Status> {
        let shard = shard_of_id(&self.front.shards().image(), id)?;
        self.front.ask(shard, request).await.map_err(Status::from)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(why) => status_of(why),
            Failure::Refused(error) => grpc_error(error.code(), &error).into_status(),
        }
    }
}

pub(crate) fn shard_of_id(image: &ClusterImage, id: &str) -> Result<PartitionIndex, Status> {
    let partitions = partitions_of(image, CoordinatorKind::Transaction).map_err(status_of)?;
    shard_of(id, partitions).ok_or_else(|| status_of(Unavailable::NotCoordinator))
}

fn invalid(why: impl Into<String>) -> Status {
    v1::Error::new(ErrorCode::InvalidRequest, why).into_status()
}

fn unexpected(reply: &Reply) -> Status {
    tracing::error!(?reply, "internal error: the response does not match the request");
    v1::Error::new(ErrorCode::UnknownServerError, "the coordinator's response does not match the request")
        .into_status()
}

fn producer_of(producer: Option<v1::Producer>) -> Result<Producer, Status> {
    let producer = producer.ok_or_else(|| invalid("producer is missing"))?;
    let epoch = i16::try_from(producer.producer_epoch)
        .map_err(|_| invalid(format!("producer_epoch {} is not an int16", producer.producer_epoch)))?;
    Ok(Producer { id: ProducerId(producer.producer_id), epoch: ProducerEpoch(epoch) })
}

fn to_wire(producer: Producer) -> v1::Producer {
    v1::Producer { producer_id: producer.id.0, producer_epoch: producer.epoch.0.into() }
}

fn state_to_wire(state: State) -> v1::TransactionState {
    match state {
        State::Empty => v1::TransactionState::Empty,
        State::Ongoing => v1::TransactionState::Ongoing,
        State::PrepareCommit => v1::TransactionState::PrepareCommit,
        State::PrepareAbort => v1::TransactionState::PrepareAbort,
        State::CompleteCommit => v1::TransactionState::CompleteCommit,
        State::CompleteAbort => v1::TransactionState::CompleteAbort,
        State::Dead => v1::TransactionState::Unspecified,
    }
}

/// Without the topics that the caller may not describe.
pub(crate) fn description_to_wire(known: &Description, rights: &Rights) -> v1::DescribeTransactionResponse {
    v1::DescribeTransactionResponse {
        transactional_id: known.id.as_str().to_owned(),
        producer: Some(to_wire(known.producer)),
        state: state_to_wire(known.state).into(),
        timeout_ms: i32::try_from(known.timeout.0).unwrap_or(i32::MAX),
        started_ms: if known.state.is_open() { known.start.0 } else { -1 },
        partitions: known
            .partitions
            .iter()
            .filter(|partition| rights.sees(partition.topic.as_str()))
            .map(|partition| v1::describe_transaction_response::Partition {
                topic: partition.topic.to_string(),
                partition: partition.index.0,
            })
            .collect(),
    }
}

fn state_of(state: i32) -> Result<State, Status> {
    State::ALL
        .into_iter()
        .find(|known| *known != State::Dead && state_to_wire(*known) as i32 == state)
        .ok_or_else(|| invalid(format!("there is no transaction state {state}")))
}

#[tonic::async_trait]
impl<S: Shards> TransactionService for Transactions<S> {
    async fn init(&self, request: Request<v1::InitRequest>) -> Result<Response<v1::InitResponse>, Status> {
        let client = Caller::identity_of(&request);
        let (request, _) = self.admit(request, Operation::Write, |asked| &asked.transactional_id)?;

        let id = TransactionalId::from(&*request.transactional_id);
        let timeout = match request.timeout_ms {
            0 => DEFAULT_TIMEOUT,
            given => Millis(given.into()),
        };
        let init = InitProducer {
            id: id.clone(),
            timeout,
            current: request.producer.map(|producer| producer_of(Some(producer))).transpose()?,
            two_phase_commit: false,
            keep_prepared: false,
            new_producer_id: None,
        };
        let shard = shard_of_id(&self.front.shards().image(), id.as_str())?;
        match self.front.init(shard, init, client).await? {
            Reply::Producer(producer) => {
                Ok(Response::new(v1::InitResponse { producer: Some(to_wire(producer)) }))
            }
            reply => Err(unexpected(&reply)),
        }
    }

    async fn add_partitions(
        &self,
        request: Request<v1::AddPartitionsRequest>,
    ) -> Result<Response<v1::AddPartitionsResponse>, Status> {
        let (request, rights) = self.admit(request, Operation::Write, |asked| &asked.transactional_id)?;
        for topic in &request.topics {
            rights.require(Operation::Write, Resource::topic(&topic.name))?;
            if rights.is_limited() && CoordinatorKind::of_topic(&topic.name).is_some() {
                return Err(v1::Error::new(
                    ErrorCode::TopicAuthorizationFailed,
                    "clients cannot write to an internal topic",
                )
                .into_status());
            }
        }
        let image = self.front.shards().image();
        let mut partitions = BTreeSet::new();
        for topic in &request.topics {
            for index in &topic.partitions {
                let index = PartitionIndex(*index);
                let known = image.topic_by_name(&topic.name).filter(|known| known.partition(index).is_some());
                let Some(known) = known else {
                    let why = format!("there is no partition {index} of a topic '{}'", topic.name);
                    return Err(v1::Error::new(ErrorCode::UnknownTopicOrPartition, why).into_status());
                };
                partitions.insert(Partition { topic: TopicName::clone(&known.name), index });
            }
        }
        let id = TransactionalId::from(&*request.transactional_id);
        let add = AddPartitions {
            id: id.clone(),
            producer: producer_of(request.producer)?,
            partitions,
            version: TransactionVersion::V2,
            sent: None,
        };
        match self.ask(id.as_str(), Ask::AddPartitions(add)).await? {
            Reply::Done => Ok(Response::new(v1::AddPartitionsResponse {})),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn add_group(
        &self,
        request: Request<v1::AddGroupRequest>,
    ) -> Result<Response<v1::AddGroupResponse>, Status> {
        let (request, rights) = self.admit(request, Operation::Write, |asked| &asked.transactional_id)?;
        rights.require_group_in_transaction(&request.group_id, &request.transactional_id, [])?;
        let id = TransactionalId::from(&*request.transactional_id);
        let add = AddOffsets {
            id: id.clone(),
            producer: producer_of(request.producer)?,
            group_id: request.group_id,
            offsets_partitions: partitions_of(&self.front.shards().image(), CoordinatorKind::Group)
                .map_err(status_of)?,
            version: TransactionVersion::V2,
            sent: None,
        };
        match self.ask(id.as_str(), Ask::AddOffsets(add)).await? {
            Reply::Done => Ok(Response::new(v1::AddGroupResponse {})),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn end(&self, request: Request<v1::EndRequest>) -> Result<Response<v1::EndResponse>, Status> {
        let (request, _) = self.admit(request, Operation::Write, |asked| &asked.transactional_id)?;

        let id = TransactionalId::from(&*request.transactional_id);
        let end = EndTransaction {
            id: id.clone(),
            producer: producer_of(request.producer)?,
            commit: request.commit,
            version: TransactionVersion::V2,
            new_producer_id: None,
            sent: None,
        };
        match self.ask(id.as_str(), Ask::End(end)).await? {
            Reply::Producer(producer) => {
                Ok(Response::new(v1::EndResponse { producer: Some(to_wire(producer)) }))
            }
            reply => Err(unexpected(&reply)),
        }
    }

    async fn list_transactions(
        &self,
        request: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        let (rights, request) = (self.rights(&request)?, request.into_inner());
        let list = List {
            states: request.states.into_iter().map(state_of).collect::<Result<_, _>>()?,
            producer_ids: BTreeSet::new(),
            open_for: (request.open_for_ms > 0).then_some(Millis(request.open_for_ms)),
        };
        let mut transactions = Vec::new();
        for answer in self.front.shards().call_each(Ask::List(list)).await {
            match answer {
                Ok(Reply::Listed(listed)) => transactions.extend(listed.into_iter().map(|one| {
                    v1::list_transactions_response::Transaction {
                        transactional_id: one.id.as_str().to_owned(),
                        producer: Some(to_wire(one.producer)),
                        state: state_to_wire(one.state).into(),
                    }
                })),
                Ok(reply) => return Err(unexpected(&reply)),
                // It has just gone to somebody else, who lists it.
                Err(CallError::Unavailable(Unavailable::NotCoordinator)) => {}
                Err(CallError::Unavailable(why)) => return Err(status_of(why)),
                Err(CallError::Refused(error)) => return Err(grpc_error(error.code(), &error).into_status()),
            }
        }
        transactions.retain(|one| {
            rights.permits(Operation::Describe, Resource::transactional_id(&one.transactional_id))
        });
        Ok(Response::new(v1::ListTransactionsResponse { transactions }))
    }

    async fn describe_transaction(
        &self,
        request: Request<v1::DescribeTransactionRequest>,
    ) -> Result<Response<v1::DescribeTransactionResponse>, Status> {
        let (request, rights) = self.admit(request, Operation::Describe, |asked| &asked.transactional_id)?;
        let id = TransactionalId::from(&*request.transactional_id);
        match self.ask(id.as_str(), Ask::Describe(Describe { id: id.clone() })).await? {
            Reply::Described(known) => Ok(Response::new(description_to_wire(&known, &rights))),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn abort(&self, request: Request<v1::AbortRequest>) -> Result<Response<v1::AbortResponse>, Status> {
        let (by, client) = (Caller::name_of(&request), Caller::identity_of(&request));
        let (request, _) = self.admit(request, Operation::Write, |asked| &asked.transactional_id)?;

        let id = TransactionalId::from(&*request.transactional_id);
        match self.ask(id.as_str(), Ask::Abort(AbortTransaction { id: id.clone() })).await? {
            Reply::Aborted(aborted) => {
                if aborted {
                    self.front.fencings.aborted(&id, client);
                }
                audit::change(&by, "abort_transaction", format_args!("{:?}", id.as_str()));
                Ok(Response::new(v1::AbortResponse { aborted, error: None }))
            }
            reply => Err(unexpected(&reply)),
        }
    }
}

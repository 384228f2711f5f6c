//! How a shard is asked, whichever door the question came through.

use std::future::Future;

use semel_group::{
    Error, Group, GroupRole, Reply, Request, consumer,
    offsets::{
        PartitionKey,
        joining::{Joining, Next},
        transaction::TxnOffsetCommit,
    },
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind, Topic};
use semel_model::{Offset, PartitionIndex, TopicPartition};

use crate::{
    group::{
        members::{MEMBER_BYTES_MAX, MemberBudget},
        metrics::Metrics,
        transactions::{Agreed, Membership, ProducerOwners},
    },
    runtime::{CallError, Unavailable, stored::StoredRows},
};

/// The shards: the runtime's host, or a test's.
pub(crate) trait Shards: Send + Sync + 'static {
    /// Asks one.
    fn call(
        &self,
        shard: PartitionIndex,
        request: Request,
    ) -> impl Future<Output = Result<Reply, CallError<Error>>> + Send;

    /// Asks all that are held here.
    fn call_each(
        &self,
        request: Request,
    ) -> impl Future<Output = Vec<Result<Reply, CallError<Error>>>> + Send;

    /// Asks a transaction's coordinator whether a shard is, or may become, part of it.
    fn agree(&self, membership: Membership) -> impl Future<Output = Agreed> + Send;

    /// Asks a partition's leader for its high watermark; `None` if it can't say soon.
    fn end_of(&self, of: TopicPartition) -> impl Future<Output = Option<Offset>> + Send;

    /// The cluster as known here.
    fn image(&self) -> ClusterImage;

    /// The same, once it is recent enough to decide rights by.
    fn caught_up_image(&self) -> Result<ClusterImage, Unavailable> {
        Ok(self.image())
    }
}

/// Why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// By the rules of groups.
    #[error(transparent)]
    Refused(#[from] Error),
    /// By the transaction's coordinator.
    #[error("the transaction coordinator rejected the request: {0}")]
    Transaction(ErrorCode),
    /// The shard is not here, or not now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl Failure {
    /// A second JoinGroup or SyncGroup of a member ends the first: its client has moved on, or is to begin again.
    pub(crate) fn superseded(self) -> Self {
        match self {
            Self::Unavailable(Unavailable::Superseded) => Self::Refused(Error::RebalanceInProgress),
            failure => failure,
        }
    }
}

/// Asks shards, and sees to what a request may need before it can be answered.
pub(crate) struct Front<S> {
    shards: S,
    metrics: Metrics,
    owners: ProducerOwners,
    pub(crate) members: MemberBudget,
    pub(crate) stored: StoredRows<PartitionKey, Group>,
}

impl<S: Shards> Front<S> {
    pub(crate) fn new(shards: S, metrics: Metrics) -> Self {
        Self {
            shards,
            metrics,
            owners: ProducerOwners::new(),
            members: MemberBudget::new(MEMBER_BYTES_MAX),
            stored: StoredRows::new("group_stored_bytes", Group::stored_size),
        }
    }

    pub(crate) fn shards(&self) -> &S {
        &self.shards
    }

    /// Asks a shard, as long as it takes.
    pub(crate) async fn ask(&self, shard: PartitionIndex, request: Request) -> Result<Reply, Failure> {
        let member = request.member_footprint();
        if !self.stored.admit(
            shard,
            request.stored_offsets().chain(member.as_ref().map(|member| member.stored_group())),
        )? {
            let why = "the user has too many groups and offsets at this coordinator: delete some";
            return Err(Error::InvalidRequest(why.to_owned()).into());
        }
        let charge = member.as_ref().map(|member| self.members.admit(shard, member)).transpose()?;
        let answer = GroupRole::outcome(self.shards.call(shard, request).await);
        if let Some((member, charge)) = member.filter(|member| member.name.is_none()).zip(charge) {
            let given = match &answer {
                Err(CallError::Refused(Error::MemberIdRequired(id))) => Some(id),
                Ok(Reply::Joined(joined)) => Some(&joined.member_id),
                Ok(Reply::Consumer(consumer::Reply::Heartbeat(result))) => Some(&result.member_id),
                Ok(_) | Err(_) => None,
            };
            if let Some(id) = given {
                self.members.keep(shard, member.group_id, id.0.clone(), charge);
            }
        }
        match answer {
            Err(CallError::Refused(error)) => Err(error.into()),
            Ok(reply) => Ok(reply),
            Err(CallError::Unavailable(why)) => Err(why.into()),
        }
    }

    /// Asks every shard that is held here. One that has just gone to somebody else is passed over: it is asked there.
    pub(crate) async fn ask_each(&self, request: Request) -> Result<Vec<Reply>, Failure> {
        let mut replies = Vec::new();
        for answer in self.shards.call_each(request).await {
            match answer {
                Ok(reply) => replies.push(reply),
                Err(CallError::Unavailable(Unavailable::NotCoordinator)) => {}
                Err(CallError::Unavailable(why)) => return Err(why.into()),
                Err(CallError::Refused(error)) => return Err(error.into()),
            }
        }
        Ok(replies)
    }

    /// Commits offsets in a transaction, which must be open: its coordinator is asked before the first of them.
    ///
    /// `may_join`: the transaction may take the group in now (`transaction.version` 2); else it must have already.
    pub(crate) async fn commit_in_transaction(
        &self,
        shard: PartitionIndex,
        transactional_id: &str,
        may_join: bool,
        commit: TxnOffsetCommit,
    ) -> Result<Reply, Failure> {
        let membership = Membership {
            transactional_id: transactional_id.to_owned(),
            producer_id: commit.producer_id,
            producer_epoch: commit.producer_epoch,
            shard,
            may_join,
        };
        // The ACLs were checked for the transactional id, but the shard goes by the producer id. This does not replace the verification
        // below, which must begin at the shard to notice a marker that comes in between.
        if !self.owners.knows(&membership) {
            self.shards.agree(membership.clone()).await.map_err(Failure::Transaction)?;
            self.owners.remember(&membership);
        }
        let mut joining = Joining::new(commit, may_join);
        let mut next = joining.begin();
        loop {
            next = match next {
                Next::Ask(request) => match self.ask(shard, request).await {
                    Ok(reply) => joining.answered(Ok(reply)),
                    Err(Failure::Refused(error)) => joining.answered(Err(error)),
                    Err(failure) => return Err(failure),
                },
                Next::Agree => {
                    self.shards.agree(membership.clone()).await.map_err(Failure::Transaction)?;
                    joining.agreed()
                }
                Next::Done(answer) => return answer.map_err(Failure::Refused),
            };
        }
    }

    /// Takes note of what became of a commit.
    pub(crate) fn committed(&self, results: &[Result<(), Error>]) {
        self.metrics.committed(results.iter().filter(|result| result.is_ok()).count());
    }
}

/// How many partitions an internal topic has; 0 as long as there is none.
pub(crate) fn partitions_of(image: &ClusterImage, kind: CoordinatorKind) -> i32 {
    image.topic_by_name(kind.topic()).map_or(0, Topic::partition_count)
}

/// A reply that its request never has: a defect here, told as one.
pub(crate) fn unexpected(reply: &Reply) -> Error {
    tracing::error!(?reply, "internal error: the response does not match the request");
    Error::InvalidRequest("the coordinator's response does not match the request".to_owned())
}

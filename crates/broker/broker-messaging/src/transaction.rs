//! Records and the progress of their reader in one transaction, under one of the broker's transactional ids.

use std::{sync::atomic::Ordering, time::Duration};

use semel_messaging::{
    producer::ProducerIdAndEpoch,
    publish::Batching,
    transaction::{TRANSACTION_TIMEOUT, TransactionStep, TransactionalProducer, runs_again},
};
use semel_metadata::CoordinatorKind;
use semel_model::{ProducerEpoch, ProducerId, Sequence};
use semel_proto::v1::{
    self, Error, ErrorCode, group_service_client::GroupServiceClient,
    transaction_service_client::TransactionServiceClient,
};
use semel_runtime::budget::Permit;
use tokio::time::Instant;

use crate::{
    append::{Appender, Effects},
    call::{Call, retry, retry_if},
    error::{classify, counted, of_member},
    placement::PartitionRecords,
    queue_state::FreedRows,
};

/// Sees the results before the commit. An error aborts the transaction.
pub(crate) type ResultCheck = fn(&[v1::PublishResult]) -> Result<(), Error>;

/// What says that the inputs of a transaction's records are processed.
#[derive(Clone, Copy)]
pub(crate) enum Progress<'a> {
    Group(&'a v1::CommitOffsetsRequest),
    Queue(&'a FreedRows<'a>),
}

/// Commits the records and the progress together, if `check` accepts the results. A transaction that is certainly aborted is run again.
///
/// `effects` tells after an error whether it may be committed all the same.
pub(crate) async fn transact(
    call: &Call,
    partitions: &[PartitionRecords],
    progress: Option<Progress<'_>>,
    check: ResultCheck,
    deadline: Instant,
    effects: &Effects,
) -> Result<Vec<v1::PublishResult>, Error> {
    let is_repeated = |error: &Error, _| runs_again(classify(error), effects);
    let attempt = || async {
        Transaction::begin(call, deadline).await?.run(partitions, progress, check, effects).await
    };
    // The requests end at the deadline by themselves, with errors that say more than a timeout here would.
    let grace = Duration::from_millis(10);
    retry_if(deadline + grace, is_repeated, attempt).await
}

/// One attempt to commit a member's offsets. Errors: also that of the first partition which was refused.
pub(crate) async fn commit_offsets(call: &Call, request: &v1::CommitOffsetsRequest) -> Result<(), Error> {
    let commit = |channel| async {
        GroupServiceClient::new(channel).commit_offsets(call.request(request.clone())).await
    };
    let response = call.at_coordinator(CoordinatorKind::Group, &request.group_id, commit).await;
    let refused = response.map_err(of_member)?.failed.into_iter().find_map(|offset| offset.error);
    refused.map(of_member).map_or(Ok(()), Err)
}

/// An open transaction. Dropping it aborts it, and puts its id back.
struct Transaction {
    call: Call,
    core: TransactionalProducer,
    deadline: Instant,
    permit: Option<Permit>,
}

impl Transaction {
    async fn begin(call: &Call, deadline: Instant) -> Result<Self, Error> {
        let (node, incarnation) = (&call.node, call.node.incarnation()?);
        let (idle, permit) = node.transactionals.take(&call.context).await;
        let new_number = || node.transactional_ids_made.fetch_add(1, Ordering::Relaxed);
        let core = TransactionalProducer::begin(idle, incarnation, new_number);
        Ok(Self { call: call.with_transactional_id(core.id().clone()), core, deadline, permit: Some(permit) })
    }

    async fn run(
        &mut self,
        partitions: &[PartitionRecords],
        progress: Option<Progress<'_>>,
        check: ResultCheck,
        effects: &Effects,
    ) -> Result<Vec<v1::PublishResult>, Error> {
        let mut results = Vec::new();
        loop {
            match self.core.step() {
                TransactionStep::Init => init(&self.call, &mut self.core, self.deadline).await?,
                TransactionStep::Write(producer, sequence) => {
                    let deadline = match progress {
                        Some(Progress::Queue(rows)) => {
                            self.deadline.min(Instant::now() + rows.append_timeout)
                        }
                        _ => self.deadline,
                    };
                    (results, ()) = tokio::try_join!(
                        self.append(producer, sequence, partitions, deadline),
                        self.add_progress(producer, sequence, progress, deadline)
                    )?;
                    check(&results)?;
                    self.core.written();
                }
                TransactionStep::Commit(producer) => {
                    let next = self.commit(producer, effects).await?;
                    self.core.committed(next);
                }
                TransactionStep::Done => return Ok(results),
            }
        }
    }

    async fn append(
        &self,
        producer: ProducerIdAndEpoch,
        sequence: Sequence,
        partitions: &[PartitionRecords],
        deadline: Instant,
    ) -> Result<Vec<v1::PublishResult>, Error> {
        let appender = Appender {
            call: &self.call,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            batching: Batching::Split,
            deadline,
            // An append counts only by the commit.
            effects: &Effects::default(),
        };
        appender.append(partitions, vec![sequence; partitions.len()]).await
    }

    async fn add_progress(
        &self,
        producer: ProducerIdAndEpoch,
        sequence: Sequence,
        progress: Option<Progress<'_>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let offsets = match progress {
            None => return Ok(()),
            Some(Progress::Queue(rows)) => {
                return rows.append(self.core.id(), producer, sequence, deadline).await;
            }
            Some(Progress::Group(offsets)) => offsets,
        };
        // The group's coordinator joins the transaction by itself, and refuses a member that was replaced.
        let transaction = v1::TransactionalProducer {
            transactional_id: self.core.id().to_string(),
            producer: Some(to_proto(producer)),
        };
        let request = v1::CommitOffsetsRequest { transaction: Some(transaction), ..offsets.clone() };
        retry(deadline, || commit_offsets(&self.call, &request)).await
    }

    async fn commit(
        &self,
        producer: ProducerIdAndEpoch,
        effects: &Effects,
    ) -> Result<Option<ProducerIdAndEpoch>, Error> {
        let (call, id) = (&self.call, &**self.core.id());
        let request = &v1::EndRequest {
            transactional_id: id.to_owned(),
            producer: Some(to_proto(producer)),
            commit: true,
        };
        let end = |channel| async {
            TransactionServiceClient::new(channel).end(call.request(request.clone())).await
        };
        let attempt = || counted(effects, call.at_coordinator(CoordinatorKind::Transaction, id, end));
        Ok(retry(self.deadline, attempt).await?.producer.and_then(from_proto))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let (mut core, permit) = (self.core.clone(), self.permit.take());
        if !core.release() {
            return self.call.node.transactionals.put(&self.call.context, core);
        }
        // Without a runtime the process is ending, and the other brokers abort it.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let call = self.call.clone();
        runtime.spawn(async move {
            // After an error the id's next transaction initialises it.
            let _ = init(&call, &mut core, Instant::now() + TRANSACTION_TIMEOUT).await;
            call.node.transactionals.put(&call.context, core);
            drop(permit);
        });
    }
}

async fn init(call: &Call, core: &mut TransactionalProducer, deadline: Instant) -> Result<(), Error> {
    let response = loop {
        let request = &v1::InitRequest {
            transactional_id: core.id().to_string(),
            timeout_ms: core.timeout_ms(),
            producer: None,
        };
        let init = |channel| async {
            TransactionServiceClient::new(channel).init(call.request(request.clone())).await
        };
        let attempt = || call.at_coordinator(CoordinatorKind::Transaction, &request.transactional_id, init);
        match retry(deadline, attempt).await {
            Err(error) if core.init_failed(classify(&error)) => {}
            result => break result?,
        }
    };
    let invalid =
        || Error::new(ErrorCode::UnknownServerError, "the coordinator did not return a valid producer");
    core.initialized(response.producer.and_then(from_proto).ok_or_else(invalid)?);
    Ok(())
}

fn to_proto(producer: ProducerIdAndEpoch) -> v1::Producer {
    v1::Producer { producer_id: producer.id.get(), producer_epoch: producer.epoch.get().into() }
}

fn from_proto(producer: v1::Producer) -> Option<ProducerIdAndEpoch> {
    let epoch = ProducerEpoch(producer.producer_epoch.try_into().ok()?);
    Some(ProducerIdAndEpoch { id: ProducerId(producer.producer_id), epoch })
}

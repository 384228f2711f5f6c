//! Asks a transaction's coordinator about partitions whose first batch waits for it (KIP-890): whether the producer has
//! added them, or, for newer producers, to add them.

use std::sync::Arc;

use semel_broker_replicas::{Asked, Claim, DeferredWakeups, Failure, Protocol};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
    },
};
use semel_model::{ProducerEpoch, ProducerId};
use semel_runtime::budget::Principal;

use super::Records;
use crate::{context::RequestContext, coordinators::Coordinators};

/// The first version that knows TRANSACTION_ABORTABLE.
const VERSION: i16 = 5;

/// One transaction, and how its producer speaks.
type Transaction = (Arc<Claim>, ProducerId, ProducerEpoch);

fn transaction(asked: &Asked) -> Transaction {
    let semel_store::produced::Asked { claim, question } = &asked.asked;
    (claim.clone(), question.producer_id, question.producer_epoch)
}

/// Brings the coordinator's answers to partitions, in the background: what waits there belongs to more than the request
/// that asks. Questions of one request go in one call.
pub(crate) fn confirm(records: &Records, principal: &Principal, mut asked: Vec<Asked>) {
    if asked.is_empty() {
        return;
    }
    let (coordinators, calls) = (records.coordinators.clone(), records.verifications.of(principal.clone()));
    // The request counts against the producer's share of the stream and of the shard's queue, not against the nodes'.
    let mut context = RequestContext::broker().clone();
    if let Principal::User(user) = principal {
        context.principal = user.clone();
    }
    tokio::spawn(crate::CLIENT_THREADS.run(principal.clone(), async move {
        while let Some(one) = asked.first() {
            let transaction = transaction(one);
            let (together, rest) = asked.into_iter().partition(|one| self::transaction(one) == transaction);
            asked = rest;
            let _call = calls.acquire(1).await;
            let answers = ask(&coordinators, &context, &transaction, &together).await;
            let _wakeups = DeferredWakeups::begin();
            // An answer may lead to the next question.
            asked.extend(
                together.into_iter().zip(answers).filter_map(|(one, answer): (Asked, _)| one.answer(answer)),
            );
        }
    }));
}

/// The answers, in the order of `asked`.
async fn ask(
    coordinators: &Coordinators,
    context: &RequestContext,
    transaction: &Transaction,
    asked: &[Asked],
) -> Vec<Result<(), Failure>> {
    let (claim, producer_id, producer_epoch) = transaction;
    let mut topics: Vec<AddPartitionsToTxnTopic> = Vec::new();
    for one in asked {
        let (name, index) = (one.partition.topic.as_str(), one.partition.id.partition.get());
        match topics.iter_mut().find(|topic| &*topic.name == name) {
            Some(topic) => topic.partitions.push(index),
            None => {
                topics.push(AddPartitionsToTxnTopic { name: KString::from(name), partitions: vec![index] })
            }
        }
    }
    let request = AddPartitionsToTxnRequest {
        transactions: vec![AddPartitionsToTxnTransaction {
            transactional_id: KString::from(&*claim.transactional_id),
            producer_id: producer_id.get(),
            producer_epoch: producer_epoch.get(),
            verify_only: claim.protocol != Protocol::Add,
            topics,
        }],
        ..Default::default()
    };
    let led: Vec<_> = asked.iter().map(|one| one.partition.id).collect();
    let response =
        coordinators.call_as_leader(&led, &claim.transactional_id, VERSION, &request, context).await;
    let response = match response {
        Ok(response) if response.error_code == ErrorCode::None => response,
        Ok(response) => return vec![Err(refusal(response.error_code, claim.protocol)); asked.len()],
        Err(failure) => return vec![Err(refusal(failure.code, claim.protocol)); asked.len()],
    };
    let code = |one: &Asked| {
        response
            .results_by_transaction
            .iter()
            .flat_map(|transaction| &transaction.topic_results)
            .filter(|topic| &*topic.name == one.partition.topic.as_str())
            .flat_map(|topic| &topic.results_by_partition)
            .find(|result| result.partition_index == one.partition.id.partition.get())
            .map_or(ErrorCode::UnknownServerError, |result| result.partition_error_code)
    };
    asked
        .iter()
        .map(|one| match code(one) {
            ErrorCode::None => Ok(()),
            code => Err(refusal(code, claim.protocol)),
        })
        .collect()
}

/// What the producer is told when its coordinator says `code`.
fn refusal(code: ErrorCode, protocol: Protocol) -> Failure {
    let why = format!("the transaction's coordinator did not confirm the partition: {}", code.name());
    Failure::new(protocol.verification_error(code), why)
}

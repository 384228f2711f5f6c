//! ListTransactions: of all shards that are held here.

use std::collections::BTreeSet;

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::list_transactions::{ListTransactionsRequest, ListTransactionsResponse, TransactionState},
};
use semel_model::{Millis, ProducerId};
use semel_txn::{List, Reply, Request, State};

use super::{Asked, unexpected};
use crate::{
    runtime::{CallError, Unavailable, principal},
    transaction::front::{Front, Shards},
};

/// What the compiled pattern of ids may take, in bytes.
const COMPILED_MAX: usize = 10 << 20;
/// The longest pattern, in bytes.
const LENGTH_MAX: usize = 16 << 10;

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    _asked: Asked,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Unavailable> {
    let refused = |error_code| ListTransactionsResponse { error_code, ..Default::default() };
    let mut states = BTreeSet::new();
    let mut unknown_state_filters = Vec::new();
    for name in request.state_filters {
        match State::parse(&name) {
            Some(state) => {
                states.insert(state);
            }
            None => unknown_state_filters.push(name),
        }
    }
    // An unknown state matches nothing, but the pattern is still validated.
    let matches_nothing = states.is_empty() && !unknown_state_filters.is_empty();
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    if pattern.as_ref().is_some_and(|pattern| pattern.len() > LENGTH_MAX) {
        return Ok(refused(ErrorCode::InvalidRegularExpression));
    }
    // Taken first, so that requests do not wait with a list of all ids each.
    let pattern = match pattern {
        Some(pattern) => Some((pattern, front.patterns.of(principal::current()).acquire(1).await)),
        None => None,
    };
    let list = List {
        states,
        producer_ids: request.producer_id_filters.into_iter().map(ProducerId).collect(),
        open_for: (request.duration_filter >= 0).then_some(Millis(request.duration_filter)),
    };
    let mut transaction_states = Vec::new();
    let answers =
        if matches_nothing { Vec::new() } else { front.shards().call_each(Request::List(list)).await };
    for answer in answers {
        match answer {
            Ok(Reply::Listed(listed)) => {
                transaction_states.extend(listed.into_iter().map(|one| TransactionState {
                    transactional_id: KString::from(one.id.as_str()),
                    producer_id: one.producer.id.0,
                    transaction_state: KString::from(one.state.name()),
                }))
            }
            Ok(reply) => return Ok(refused(unexpected(&reply))),
            Err(CallError::Refused(error)) => return Ok(refused(error.code())),
            // It has just gone to somebody else, who lists it.
            Err(CallError::Unavailable(Unavailable::NotCoordinator)) => {}
            Err(CallError::Unavailable(why)) => return Err(why),
        }
    }
    if let Some((pattern, permit)) = pattern {
        let matching = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let pattern = semel_model::input::whole_re2(&pattern, COMPILED_MAX).ok()?;
            transaction_states.retain(|one| pattern.is_match(&one.transactional_id));
            Some(transaction_states)
        });
        transaction_states = match matching.await {
            Ok(Some(matching)) => matching,
            Ok(None) => return Ok(refused(ErrorCode::InvalidRegularExpression)),
            Err(_) => return Ok(refused(ErrorCode::UnknownServerError)),
        };
    }
    Ok(ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() })
}

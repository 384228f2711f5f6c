//! Outages that can keep a transaction open. Its producer may be healthy and waiting, so they come first and rule out an abort.

use semel_client::v1::{self, HealthSeverity};

use super::{Case, Draft, clients, health, partitions};
use crate::explain::{
    evidence::Evidence,
    finding::{Cause, Kind, Severity},
    words::list,
};

/// Critical causes in the health check that do not make any client wait.
const NOT_OUTAGES: [&str; 4] =
    ["logs_set_aside", "mirror_source_written", "object_store_conflict", "truncation_refused"];
/// How long a producer may need to resume after a retriable error.
const RETRY_MS: i64 = 60_000;

/// Adds the failures of a transaction's partitions that the subject does not use itself. `blocked` is the finding about the transaction.
pub(super) fn add_other_partitions(
    case: &Case<'_>,
    transaction: &v1::TransactionInspection,
    blocked: &Draft,
    drafts: &mut Vec<Draft>,
) {
    let Some(described) = &transaction.transaction else { return };
    if blocked.finding.severity == Severity::Note {
        return;
    }
    let evidence = Evidence {
        partitions: case
            .evidence
            .other_partitions
            .iter()
            .filter(|one| one.is_in(transaction))
            .cloned()
            .collect(),
        health: case.evidence.health.clone(),
        brokers_in_service: case.evidence.brokers_in_service.clone(),
        ..Evidence::default()
    };
    let inner = Case::new(Kind::Txn, &described.transactional_id, &evidence, case.options);
    let reported = health::reports(&inner).filter_map(|report| health::of_partitions(&inner, report));
    for failure in partitions::unavailable(&inner).into_iter().chain(reported).filter(Draft::blocks) {
        if let Some(same) = drafts.iter_mut().find(|one| one.finding.message == failure.finding.message) {
            same.is_secondary &= blocked.is_secondary;
            continue;
        }
        let mut failure = failure.evidence([format!(
            "transaction {} also writes there, and cannot complete until this is fixed",
            inner.name
        )]);
        failure.precede_transaction(blocked.is_secondary);
        drafts.push(failure);
    }
}

/// Puts outages of coordinators and controllers before the transactions that the subject waits for.
pub(super) fn promote(case: &Case<'_>, drafts: &mut Vec<Draft>) {
    let transactions = drafts.iter().filter(|one| {
        matches!(one.finding.cause, Cause::OpenTransaction | Cause::MarkersPending)
            && one.finding.severity != Severity::Note
    });
    let Some(is_secondary) = transactions.map(|one| one.is_secondary).min() else { return };
    // This does not depend on the health check, which the caller may not be allowed to run.
    if let Some(why) = &case.evidence.transactions_unavailable {
        let message = "A transaction coordinator does not respond, so its transactions cannot commit, abort or time out.";
        let draft = Draft::new(Cause::NoCoordinator, Severity::Critical, message.to_owned());
        drafts.insert(0, draft.evidence([why.clone()]).secondary_if(true));
    }
    for draft in drafts.iter_mut().filter(|one| !one.blocks()) {
        if matches!(draft.finding.cause, Cause::NoCoordinator | Cause::NoQuorum | Cause::QuorumStalled) {
            draft.precede_transaction(is_secondary);
            let finding = &mut draft.finding;
            finding.severity = finding.severity.min(Severity::Warning);
            "Fix this first, because the unfinished transaction may be waiting for it. The health check shows the remedy.".clone_into(&mut finding.remedy);
            finding.commands = vec![case.command("cluster health").finish()];
        }
    }
}

/// Puts the throttling of a transaction's producer before `blocked`, the finding about the transaction.
pub(super) fn throttled_producer(case: &Case<'_>, id: &str, blocked: &Draft) -> Vec<Draft> {
    let is_reported =
        blocked.finding.cause == Cause::OpenTransaction && blocked.finding.severity != Severity::Note;
    let mut drafts = clients::throttled(case, |throttle, _| is_reported && delays(case, throttle, id));
    drafts.iter_mut().for_each(|draft| draft.precede_transaction(blocked.is_secondary));
    drafts
}

fn delays(case: &Case<'_>, throttle: &v1::Throttle, id: &str) -> bool {
    throttle.transactional_id == id && !case.is_long(throttle.age_ms.saturating_sub(throttle.delay_ms))
}

/// The advice that replaces an abort. Any outage counts, because the producer may need partitions that are not in its transaction.
pub(super) fn instead_of_abort(case: &Case<'_>, id: &str) -> Option<String> {
    let evidence = case.evidence;
    let reported = evidence
        .health
        .iter()
        .filter(|one| one.severity() == HealthSeverity::Critical && !NOT_OUTAGES.contains(&&*one.kind));
    let silent = evidence.silent_brokers.iter().map(|id| format!("no response from broker {id}"));
    let outages: Vec<_> =
        reported.map(|one| format!("{} ({})", one.kind, one.subject)).chain(silent).collect();
    if !outages.is_empty() {
        return Some(format!(
            "Its producer may be waiting because of an outage: {}. Fix that first.",
            list(outages)
        ));
    }
    if evidence.throttles.iter().any(|(_, throttle)| delays(case, throttle, id)) {
        return Some("Its producer is throttled. Wait for it, or raise its quota.".to_owned());
    }
    let recent =
        evidence.refusals.iter().filter(|(_, one)| one.transactional_id == id && one.age_ms < RETRY_MS);
    let mut errors = recent.filter_map(|(_, one)| one.error.as_ref());
    // The first write of any transaction may meet the markers of the previous one.
    if let Some(error) =
        errors.find(|error| error.retriable && error.error_code() != v1::ErrorCode::ConcurrentTransactions)
    {
        return Some(format!(
            "Its producer received {} in the last minute, and may still be retrying. Wait for it.",
            error.name
        ));
    }
    evidence.is_health_unknown.then(|| {
        "Wait for its producer to end the transaction. The producer may be waiting because of an outage; the cluster's health could not be checked.".to_owned()
    })
}

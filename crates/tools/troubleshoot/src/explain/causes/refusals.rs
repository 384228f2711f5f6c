//! Reads and writes that brokers have recently refused.

use semel_client::{
    diagnosis_v1::RefusedRequests,
    v1::{self, ErrorCode},
};

use super::{Case, Draft, grouped, isolation::is_client_of};
use crate::explain::{
    evidence::Group,
    finding::{Cause, Kind, Severity},
    mirror,
    words::{client, many, span},
};

/// A refusal ranks below current problems after this time,
const CURRENT_MS: i64 = 10_000;
/// and is only a note after this time.
const RECENT_MS: i64 = 60_000;
/// An error that clients normally recover from is a problem once it has been returned this often, for `--stuck-after`.
const REPEATS_MIN: u64 = 5;

pub(super) fn all(case: &Case<'_>, group: Option<&Group>) -> Vec<Draft> {
    let related = case.evidence.refusals.iter().filter_map(|(broker, refusal)| {
        let error = refusal.error.as_ref()?;
        let is_own = match case.kind {
            Kind::Topic | Kind::Queue => refusal.topic == case.name,
            Kind::Txn => refusal.transactional_id == case.name,
            Kind::Group => {
                !refusal.write
                    && group?.members().iter().any(|member| is_client_of(member, refusal.client.as_ref()))
            }
        };
        // Refused writes do not block a group, but they can be the reason why it receives nothing.
        let is_related = is_own || case.kind == Kind::Group && refusal.write;
        (is_related && (!is_routine(error) || persists(case, refusal))).then_some((
            (&refusal.topic, refusal.write, error.code, &error.reason, is_own),
            (*broker, refusal, error),
        ))
    });
    let mut by_error: Vec<_> = grouped(related).into_iter().collect();
    by_error.iter_mut().for_each(|(_, refusals)| refusals.sort_by_key(|(_, one, _)| one.age_ms));
    by_error.sort_by_key(|(_, refusals)| refusals[0].1.age_ms);
    by_error.iter().map(|((.., is_own), refusals)| finding(case, *is_own, refusals)).collect()
}

/// Errors that are part of every leader change, or of a transaction that closely follows another.
fn is_routine(error: &v1::Error) -> bool {
    use ErrorCode as E;
    matches!(
        error.error_code(),
        E::NotLeaderOrFollower
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::OffsetNotAvailable
            | E::ConcurrentTransactions
    )
}

fn persists(case: &Case<'_>, refusal: &RefusedRequests) -> bool {
    refusal.count >= REPEATS_MIN && case.is_long(refusal.duration_ms) && refusal.age_ms < CURRENT_MS
}

/// `refusals` have the same topic and error, and the newest is first.
fn finding(case: &Case<'_>, is_own: bool, refusals: &[(i32, &RefusedRequests, &v1::Error)]) -> Draft {
    let (_, last, error) = refusals[0];
    let (cause, noun, preposition) = if last.write {
        (Cause::WritesRefused, "write", "to")
    } else {
        (Cause::ReadsRefused, "read", "from")
    };
    let is_writable =
        mirror::of_topic(&case.evidence.mirrors, &last.topic).map(|one| mirror::is_writable(one.phase()));
    // The text of another user's error may be hidden.
    let is_mirrored = semel_client::is_mirror_refusal(error)
        || is_writable == Some(false)
            && matches!(error.error_code(), ErrorCode::NotEnoughReplicas | ErrorCode::PolicyViolation);
    let reason = if is_mirrored {
        format!("the topic was a read-only mirror, which clients see as {}", error.name)
    } else {
        error.to_string()
    };
    let message = format!(
        "Brokers refused {} {preposition} topic {}, most recently {} ago: {}.",
        many(refusals.iter().map(|(_, one, _)| one.count).sum::<u64>(), noun),
        last.topic,
        span(last.age_ms),
        reason.trim_end_matches('.'),
    );
    let lines = refusals.iter().map(|(broker, one, _)| {
        let partition =
            if one.partition < 0 { String::new() } else { format!(" in {}-{}", one.topic, one.partition) };
        format!(
            "broker {broker} refused {} by {}, most recently {} ago{partition}",
            many(one.count, noun),
            client(one.client.as_ref()),
            span(one.age_ms)
        )
    });
    let is_recoverable = error.retriable
        || error.error_code() == ErrorCode::OffsetOutOfRange
        || error.reason == "UNEXPECTED_OFFSET";
    let is_lasting = !is_recoverable || refusals.iter().any(|(_, one, _)| persists(case, one));
    let is_recent = last.age_ms < if is_lasting { RECENT_MS } else { CURRENT_MS };
    if is_mirrored {
        let remedy = "A mirrored topic accepts writes only after its cutover, and until a rollback. At other times, write to the source cluster.";
        return Draft::new(
            cause,
            Severity::warning_if(is_own && is_recent && is_writable != Some(true)),
            message,
        )
        .evidence(lines)
        .remedy(remedy, [case.command("mirror list").finish()]);
    }
    let command = if error.retriable {
        case.command("cluster health")
    } else {
        case.command("topic describe").argument(&last.topic)
    };
    Draft::new(cause, Severity::warning_if(is_own && is_recent), message)
        .secondary_if(!is_lasting || last.age_ms >= CURRENT_MS)
        .evidence(lines)
        .remedy(remedy(error), [command.finish()])
}

fn remedy(error: &v1::Error) -> &'static str {
    use ErrorCode as E;
    match error.error_code() {
        _ if error.reason == "UNEXPECTED_OFFSET" => {
            "The log does not end at the expected offset. The producer must read the new records before it retries."
        }
        _ if error.reason == "SCHEMA_VALIDATION_FAILED" => {
            "Register the schema under the subject in the error, or correct the producer's serializer or subject name strategy."
        }
        _ if error.reason == "SCHEMA_REGISTRY_UNAVAILABLE" => {
            "Check that the schema registry is running, and check the brokers' semel.schema.registry settings."
        }
        _ if !error.reason.is_empty() => {
            "Check the producer's idempotency keys, and the semel.idempotency settings of the topic and the brokers."
        }
        E::MessageTooLarge => "Send smaller records or batches, or raise the topic's max.message.bytes.",
        E::RecordListTooLarge => "Send smaller batches, or raise the topic's segment.bytes.",
        E::InvalidRecord | E::CorruptMessage => {
            "The error describes what is wrong with the records. For example, every record in a compacted topic needs a key."
        }
        E::InvalidTimestamp => {
            "Correct the producer's clock or timestamps, or raise the topic's message.timestamp.before.max.ms or message.timestamp.after.max.ms."
        }
        E::InvalidProducerEpoch | E::ProducerFenced => {
            "The producer was fenced. Check whether its transaction timed out, or another producer uses its transactional id."
        }
        E::OffsetOutOfRange => {
            "The consumer requests an offset that is not in the log. Check its auto.offset.reset and the topic's retention."
        }
        E::UnknownTopicOrPartition => {
            "The client uses a partition that the topic does not have. Correct its partitioner or assignment."
        }
        E::NotLeaderOrFollower => {
            "The client keeps contacting a broker that is not the leader. Check that each advertised address leads to the right broker."
        }
        _ if error.retriable => {
            "Clients can retry after this error. If it continues, check the cluster's health and the broker's log."
        }
        _ => "Check the client's log and configuration. Sending the same request again will not help.",
    }
}

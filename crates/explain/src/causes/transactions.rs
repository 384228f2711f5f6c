//! Transactions that hold readers back: open, decided and not yet marked, or hanging.

use std::collections::{BTreeMap, BTreeSet};

use semel_client::v1::{self, TransactionState, group_inspection::PendingOffset};

use super::Case;
use crate::{
    evidence::{Group, Partition, position, producer_id},
    finding::{Cause, Finding, Kind, Severity},
    words::{capitalized, client, list, many, span},
};

/// The timeout of a transaction that has none (KIP-939).
const NO_TIMEOUT_MS: i32 = i32::MAX;

/// Everything that waits for one transaction.
#[derive(Default)]
struct Hold<'a> {
    partitions: Vec<&'a Partition>,
    /// Each with its group.
    offsets: Vec<(&'a str, &'a PendingOffset)>,
}

/// The transactions that hold a topic's partitions, or the partitions and offsets of a group.
pub(super) fn in_the_way(case: &Case<'_>, group: Option<&Group>) -> Vec<Finding> {
    let (evidence, mut findings) = (case.evidence, Vec::new());
    // By producer id, and by whether a coordinator lists the transaction.
    let mut holds = BTreeMap::<(Option<i64>, bool), Hold<'_>>::new();
    for partition in evidence.partitions.iter().filter(|partition| partition.is_held()) {
        // A group that has read beyond the last stable offset does not wait for transactions.
        if group
            .and_then(|group| group.position(&partition.topic, partition.index()))
            .is_some_and(|at| at.offset > partition.log.last_stable_offset)
        {
            continue;
        }
        let key = match (evidence.transaction_of(partition), partition.holder()) {
            (Some(listed), _) => (producer_id(listed), true),
            (None, Some(id))
                if evidence.hanging.contains(&(partition.topic.clone(), partition.index(), id)) =>
            {
                findings.push(hanging(case, partition, id));
                continue;
            }
            (None, id) => (id, false),
        };
        holds.entry(key).or_default().partitions.push(partition);
    }
    for offset in group.iter().flat_map(|group| &group.inspection.pending_offsets) {
        let is_listed = evidence.open_transactions.contains_key(&offset.producer_id);
        holds.entry((Some(offset.producer_id), is_listed)).or_default().offsets.push((case.name, offset));
    }
    findings.extend(holds.iter().map(|((id, is_listed), hold)| {
        match id.filter(|_| *is_listed).and_then(|id| evidence.open_transactions.get(&id)) {
            Some(transaction) => open(case, transaction, hold),
            None => unlisted(case, *id, hold),
        }
    }));
    findings
}

/// The transaction that the id itself has open.
pub(super) fn own(case: &Case<'_>, transaction: &v1::TransactionInspection) -> Option<Finding> {
    transaction.open_for_ms?;
    let id = producer_id(transaction)?;
    let has_records = |partition: &&Partition| {
        let mut open = partition.log.open_transactions.iter().filter_map(|open| open.producer);
        partition.is_held()
            && (partition.holder().is_none() || open.any(|producer| producer.producer_id == id))
    };
    let pending = case
        .evidence
        .groups
        .iter()
        .flat_map(|group| group.pending_offsets.iter().map(|offset| (&*group.group_id, offset)));
    let mut offsets: Vec<_> = pending.filter(|(_, offset)| offset.producer_id == id).collect();
    // A group is listed once for its offsets, and again for each topic that it reads.
    offsets.sort_by_key(|(group, offset)| (*group, &offset.topic, offset.partition));
    offsets.dedup();
    let partitions = case
        .evidence
        .partitions
        .iter()
        .filter(|partition| !partition.topic.starts_with("__"))
        .filter(has_records);
    Some(open(case, transaction, &Hold { partitions: partitions.collect(), offsets }))
}

fn open(case: &Case<'_>, inspection: &v1::TransactionInspection, hold: &Hold<'_>) -> Finding {
    let transaction = inspection.transaction.clone().unwrap_or_default();
    let (id, open_for_ms) = (&transaction.transactional_id, inspection.open_for_ms.unwrap_or(0));
    let (severity, age) = (Severity::warning_if(case.is_long(open_for_ms)), span(open_for_ms));
    let producer = transaction.producer.unwrap_or_default();
    let owner = format!(
        "its producer is {}, with producer id {} and epoch {}",
        client(inspection.client.as_ref()),
        producer.producer_id,
        producer.producer_epoch
    );
    if transaction.state() != TransactionState::Ongoing {
        let outcome =
            if transaction.state() == TransactionState::PrepareCommit { "committed" } else { "aborted" };
        let owed = list(transaction.partitions.iter().map(|one| format!("{}-{}", one.topic, one.partition)));
        let message = format!(
            "Transaction {id} began {age} ago and is {outcome}, but readers wait until its markers are written."
        );
        let remedy = "Its coordinator writes the markers as soon as those partitions can be written; the health check says why they cannot.";
        return Finding::new(Cause::MarkersPending, severity, message)
            .evidence([format!("markers are still owed to {owed}"), owner])
            .evidence(hold.lines(case))
            .remedy(remedy, [case.command("cluster health").finish()]);
    }
    let message = match case.kind {
        Kind::Txn if hold.partitions.is_empty() => format!("Transaction {id} has been open for {age}."),
        Kind::Txn => format!(
            "Transaction {id} has been open for {age}, and holds back read_committed consumers of {}.",
            hold.names()
        ),
        Kind::Group | Kind::Topic => {
            format!("{} behind transaction {id}, which has been open for {age}.", hold.who_waits(case))
        }
    };
    let timeout = match transaction.timeout_ms {
        NO_TIMEOUT_MS => "it is part of a two-phase commit, and never times out".to_owned(),
        timeout => format!(
            "its coordinator aborts it in {}, at its timeout of {}",
            span(i64::from(timeout) - open_for_ms),
            span(timeout.into())
        ),
    };
    let remedy = "Let its producer commit or abort. If that is gone or hangs, abort the transaction: its records are dropped, and the producer is fenced.";
    Finding::new(Cause::OpenTransaction, severity, message)
        .evidence(hold.lines(case))
        .evidence(waiting_groups(case, &hold.partitions))
        .evidence([owner, timeout])
        .remedy(remedy, [case.command("txn abort").argument(id).finish()])
}

/// One that may be alive: the caller cannot see its id, or the coordinators did not all respond.
fn unlisted(case: &Case<'_>, producer_id: Option<i64>, hold: &Hold<'_>) -> Finding {
    let idle = hold.partitions.iter().filter_map(|partition| idle_ms(case, partition)).min();
    let whose = producer_id.map(|id| format!(" of producer {id}")).unwrap_or_default();
    let message = format!("{} behind an open transaction{whose}.", hold.who_waits(case));
    let remedy = "Its transactional id could not be established. Ask again, with READ on the topic and DESCRIBE on the cluster and on every transactional id.";
    // Without READ the leader names no producer, and which of these wrote there first is not known.
    let is_candidate = |open: &&v1::TransactionInspection| {
        producer_id.is_none() && hold.partitions.iter().any(|partition| partition.is_in(open))
    };
    let candidates: Vec<_> = case.evidence.open_transactions.values().filter(is_candidate).collect();
    let age = idle.or(candidates.iter().filter_map(|open| open.open_for_ms).max());
    let is_long = age.map_or(!hold.partitions.is_empty() || case.is_long(0), |age| case.is_long(age));
    let candidates = candidates.iter().filter_map(|open| {
        Some(format!(
            "it may be {}, which has been open for {}",
            open.transaction.as_ref()?.transactional_id,
            span(open.open_for_ms?)
        ))
    });
    Finding::new(Cause::OpenTransaction, Severity::warning_if(is_long), message)
        .evidence(candidates)
        .evidence(hold.lines(case))
        .evidence(idle.map(|idle| format!("its last record has a timestamp of {} ago", span(idle))))
        .evidence(waiting_groups(case, &hold.partitions))
        .remedy(remedy, [case.command("txn list").finish()])
}

fn hanging(case: &Case<'_>, partition: &Partition, producer_id: i64) -> Finding {
    let hold = Hold { partitions: vec![partition], offsets: Vec::new() };
    let message = format!(
        "{} behind a transaction of producer {producer_id} that no coordinator knows, and that will never end by itself.",
        hold.who_waits(case)
    );
    let first_offset = partition
        .log
        .open_transactions
        .first()
        .map_or(partition.log.last_stable_offset, |open| open.first_offset);
    let abort =
        case.command("txn abort").flag("topic", &partition.topic).flag("partition", partition.index());
    Finding::new(Cause::HangingTransaction, Severity::Critical, message)
        .evidence(hold.lines(case))
        .evidence(
            idle_ms(case, partition)
                .map(|idle| format!("its last record has a timestamp of {} ago", span(idle))),
        )
        .evidence(waiting_groups(case, &hold.partitions))
        .remedy(
            "Abort it in this partition. Its records there are dropped, also if it was committed in others.",
            [abort.flag("producer", producer_id).flag("offset", first_offset).finish()],
        )
}

impl Hold<'_> {
    fn names(&self) -> String {
        list(self.partitions.iter().map(|partition| partition.name()))
    }

    /// The beginning of a sentence that goes on with "behind".
    fn who_waits(&self, case: &Case<'_>) -> String {
        match case.kind {
            Kind::Group if self.partitions.is_empty() => {
                format!("The offsets of {} are held", case.subject())
            }
            Kind::Group => capitalized(format!("{} is held in {}", case.subject(), self.names())),
            Kind::Topic | Kind::Txn => format!("Consumers with read_committed are held in {}", self.names()),
        }
    }

    fn lines(&self, case: &Case<'_>) -> impl Iterator<Item = String> {
        let says_isolation = case.kind == Kind::Group;
        let partitions = self.partitions.iter().map(move |partition| {
            let log = &partition.log;
            let mut line = format!(
                "{}: the last stable offset is {}, {} below the high watermark",
                partition.name(),
                log.last_stable_offset,
                many(log.high_watermark - log.last_stable_offset, "offset"),
            );
            if says_isolation {
                line += "; read_committed members stop there";
            }
            if log.open_transactions.len() > 1 {
                line += "; other transactions are open there too";
            }
            line
        });
        let offsets = self.offsets.iter().map(|(group, at)| {
            format!("{}-{}: it has offset {} of group {group}; a member that takes the partition over waits for its end", at.topic, at.partition, at.offset)
        });
        partitions.chain(offsets)
    }
}

fn idle_ms(case: &Case<'_>, partition: &Partition) -> Option<i64> {
    let written = partition.log.open_transactions.first()?.last_timestamp_ms;
    (0..=case.evidence.now_ms).contains(&written).then(|| case.evidence.now_ms - written)
}

/// The groups that have not read beyond a held partition's last stable offset.
fn waiting_groups(case: &Case<'_>, partitions: &[&Partition]) -> Option<String> {
    let waits = |group: &&v1::GroupInspection| {
        partitions.iter().any(|one| {
            position(group, &one.topic, one.index()).is_some_and(|at| at.offset <= one.log.last_stable_offset)
        })
    };
    let waiting: BTreeSet<&str> =
        case.evidence.groups.iter().filter(waits).map(|group| &*group.group_id).collect();
    (!waiting.is_empty()).then(|| format!("groups that cannot get past it: {}", list(waiting)))
}

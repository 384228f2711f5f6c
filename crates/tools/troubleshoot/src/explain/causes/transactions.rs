//! Transactions that hold readers back: open, decided and not yet marked, or hanging.

use std::collections::{BTreeMap, BTreeSet};

use semel_client::v1::{self, TransactionState, group_inspection::PendingOffset};

use super::{Case, Draft, Isolation, outages};
use crate::explain::{
    evidence::{Group, Partition, position, producer_id},
    finding::{Cause, Kind, Severity},
    mirror,
    words::{capitalized, client, list, many, span},
};

/// The timeout of a transaction that has none (KIP-939).
const NO_TIMEOUT_MS: i32 = i32::MAX;

/// Whether the subject's consumers wait for a transaction.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Waiting {
    #[default]
    Proven,
    /// They wait if they use read_committed, which is not known.
    Possible,
    /// They have earlier records to read, or none of them is known to use read_committed.
    NotYet,
}

/// Everything that waits for one transaction.
#[derive(Default)]
struct Hold<'a> {
    waiting: Waiting,
    partitions: Vec<&'a Partition>,
    /// Each with its group.
    offsets: Vec<(&'a str, &'a PendingOffset)>,
}

/// The transactions that hold a topic's partitions, or the partitions and offsets of a group.
pub(super) fn in_the_way(case: &Case<'_>, group: Option<&Group>) -> Vec<Draft> {
    let (evidence, mut findings) = (case.evidence, Vec::new());
    // By producer id, by whether a coordinator lists the transaction, and by its effect.
    let mut holds = BTreeMap::<(Option<i64>, bool, Waiting), Hold<'_>>::new();
    let mut mirrored = BTreeMap::<(&str, Waiting), Vec<&Partition>>::new();
    for partition in evidence.partitions.iter().filter(|partition| partition.is_held()) {
        let Some(waiting) = waiting(case, group, partition) else { continue };
        if let Some(mirror) = mirror::of_topic(&evidence.mirrors, &partition.topic)
            && mirror::precedes_cutover(mirror.phase())
        {
            mirrored.entry((&mirror.name, waiting)).or_default().push(partition);
            continue;
        }
        let key = match (evidence.transaction_of(partition), partition.holder()) {
            (Some(listed), _) => (producer_id(listed), true, waiting),
            (None, Some(id))
                if evidence.hanging.contains(&(partition.topic.clone(), partition.index(), id)) =>
            {
                findings.push(hanging(case, partition, id, waiting));
                continue;
            }
            (None, id) => (id, false, waiting),
        };
        holds.entry(key).or_insert_with(|| Hold { waiting, ..Hold::default() }).partitions.push(partition);
    }
    for ((mirror, waiting), partitions) in mirrored {
        findings.push(of_source(case, mirror, &Hold { waiting, partitions, offsets: Vec::new() }));
    }
    for offset in group.iter().flat_map(|group| &group.inspection.pending_offsets) {
        let is_listed = evidence.open_transactions.contains_key(&offset.producer_id);
        holds
            .entry((Some(offset.producer_id), is_listed, Waiting::Proven))
            .or_default()
            .offsets
            .push((case.name, offset));
    }
    for ((id, is_listed, _), hold) in &holds {
        match id.filter(|_| *is_listed).and_then(|id| evidence.open_transactions.get(&id)) {
            Some(transaction) => {
                let drafts = with_throttling(case, transaction, hold);
                outages::add_other_partitions(case, transaction, &drafts[0], &mut findings);
                findings.extend(drafts);
            }
            None => findings.push(unlisted(case, *id, hold)),
        }
    }
    findings
}

/// `None` if the group reads the partition with read_uncommitted.
fn waiting(case: &Case<'_>, group: Option<&Group>, partition: &Partition) -> Option<Waiting> {
    let Some(group) = group else {
        let is_seen = case
            .evidence
            .readers
            .iter()
            .any(|reader| reader.topic == partition.topic && reader.read_committed);
        let are_all_uncommitted = !case.evidence.readers.is_empty() && case.evidence.gaps.is_empty();
        return Some(if is_seen || case.kind == Kind::Queue {
            Waiting::Proven
        } else if are_all_uncommitted {
            Waiting::NotYet
        } else {
            Waiting::Possible
        });
    };
    let is_beyond = group
        .position(&partition.topic, partition.index())
        .is_some_and(|at| at.offset > partition.log.last_stable_offset);
    match case.isolation(partition) {
        Isolation::Uncommitted => None,
        Isolation::Unknown if is_beyond => None,
        _ if case.has_records_to_read(&[partition]) => Some(Waiting::NotYet),
        Isolation::Unknown => Some(Waiting::Possible),
        Isolation::Committed => Some(Waiting::Proven),
    }
}

/// The transaction that the id itself has open.
pub(super) fn own(case: &Case<'_>, transaction: &v1::TransactionInspection) -> Option<Vec<Draft>> {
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
    let partitions: Vec<_> = partitions.collect();
    // Behind an older transaction, aborting this one would release no consumer.
    let is_first = !offsets.is_empty() || partitions.iter().any(|one| one.holder() == Some(id));
    let waiting = if is_first { Waiting::Proven } else { Waiting::Possible };
    Some(with_throttling(case, transaction, &Hold { waiting, partitions, offsets }))
}

/// The finding about a transaction, and then those about its producer's quotas.
fn with_throttling(case: &Case<'_>, inspection: &v1::TransactionInspection, hold: &Hold<'_>) -> Vec<Draft> {
    let mut drafts = vec![open(case, inspection, hold)];
    if let Some(transaction) = &inspection.transaction {
        drafts.extend(outages::throttled_producer(case, &transaction.transactional_id, &drafts[0]));
    }
    drafts
}

fn open(case: &Case<'_>, inspection: &v1::TransactionInspection, hold: &Hold<'_>) -> Draft {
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
            "Transaction {id} began {age} ago and is {outcome}, but read_committed consumers wait until its markers are written."
        );
        let remedy = "Its coordinator writes the markers as soon as those partitions accept writes. The health check reports why they do not.";
        return hold
            .draft(case, Cause::MarkersPending, severity, message)
            .evidence([format!("markers have not yet been written to {owed}"), owner])
            .evidence(hold.lines(case))
            .remedy(remedy, [case.command("cluster health").finish()]);
    }
    let message = match case.kind {
        Kind::Txn if hold.partitions.is_empty() => format!("Transaction {id} has been open for {age}."),
        Kind::Txn => format!(
            "Transaction {id} has been open for {age}, and blocks read_committed consumers of {}.",
            hold.names()
        ),
        Kind::Group | Kind::Topic | Kind::Queue => {
            format!("{} transaction {id}, which has been open for {age}.", hold.who_waits(case))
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
    let draft = hold
        .draft(case, Cause::OpenTransaction, severity, message)
        .evidence(hold.lines(case))
        .evidence(waiting_groups(case, &hold.partitions))
        .evidence([owner, timeout]);
    if let Some(advice) = outages::instead_of_abort(case, id) {
        return draft.remedy(advice, [case.command("cluster health").finish()]);
    }
    // Only the external transaction manager knows the outcome of a two-phase commit.
    if hold.waiting != Waiting::Proven || transaction.timeout_ms == NO_TIMEOUT_MS {
        let command = case.command(if case.kind == Kind::Txn { "txn describe" } else { "explain txn" });
        return draft.remedy(
            "Wait for its producer to end the transaction. The command shows more about it.",
            [command.argument(id).finish()],
        );
    }
    draft.remedy("Wait for its producer to end the transaction.", []).destructive("If the producer has stopped or hangs, abort the transaction. This discards its records and fences the producer.", case.command("txn abort").argument(id).finish())
}

/// One that may be alive: the caller cannot see its id, or the coordinators did not all respond.
fn unlisted(case: &Case<'_>, producer_id: Option<i64>, hold: &Hold<'_>) -> Draft {
    let idle = hold.partitions.iter().filter_map(|partition| idle_ms(case, partition)).min();
    let whose = producer_id.map(|id| format!(" of producer {id}")).unwrap_or_default();
    let message = format!("{} an open transaction{whose}.", hold.who_waits(case));
    let remedy = if case.evidence.transactions_unavailable.is_some() {
        "Its transactional id could not be determined. Run the command again when every transaction coordinator responds."
    } else {
        "Its transactional id could not be determined. Run the command again. With ACLs, you need READ on the topic and DESCRIBE on the cluster and on every transactional id."
    };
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
    hold.draft(case, Cause::OpenTransaction, Severity::warning_if(is_long), message)
        .evidence(candidates)
        .evidence(hold.lines(case))
        .evidence(idle.map(|idle| format!("its last record has a timestamp of {} ago", span(idle))))
        .evidence(waiting_groups(case, &hold.partitions))
        .remedy(remedy, [case.command("txn list").finish()])
}

/// No coordinator of this cluster knows a copied transaction, and only its copied marker may end it.
fn of_source(case: &Case<'_>, mirror: &str, hold: &Hold<'_>) -> Draft {
    let idle = hold.partitions.iter().filter_map(|partition| idle_ms(case, partition)).max();
    let message = format!("{} an open transaction from the source of mirror {mirror}.", hold.who_waits(case));
    let remedy = "It ends here when the mirror copies its marker. If the mirror has no lag, check the producer in the source cluster.";
    hold.draft(
        case,
        Cause::OpenTransaction,
        Severity::warning_if(idle.is_none_or(|idle| case.is_long(idle))),
        message,
    )
    .evidence(hold.lines(case))
    .evidence(idle.map(|idle| format!("its last record has a timestamp of {} ago", span(idle))))
    .evidence(waiting_groups(case, &hold.partitions))
    .remedy(remedy, [case.command("mirror describe").argument(mirror).finish()])
}

fn hanging(case: &Case<'_>, partition: &Partition, producer_id: i64, waiting: Waiting) -> Draft {
    let hold = Hold { waiting, partitions: vec![partition], offsets: Vec::new() };
    let message = format!(
        "{} a transaction of producer {producer_id} that no coordinator knows, and that will never end by itself.",
        hold.who_waits(case)
    );
    let first_offset = partition
        .log
        .open_transactions
        .first()
        .map_or(partition.log.last_stable_offset, |open| open.first_offset);
    let abort =
        case.command("txn abort").flag("topic", &partition.topic).flag("partition", partition.index());
    hold.draft(case, Cause::HangingTransaction, Severity::Critical, message)
        .evidence(hold.lines(case))
        .evidence(
            idle_ms(case, partition)
                .map(|idle| format!("its last record has a timestamp of {} ago", span(idle))),
        )
        .evidence(waiting_groups(case, &hold.partitions))
        .remedy("Only an operator can end it; `semel txn find-hanging` lists such transactions.", [])
        .destructive("Abort it in this partition. This discards its records there, even if it was committed in other partitions.", abort.flag("producer", producer_id).flag("offset", first_offset).finish())
}

impl Hold<'_> {
    fn draft(&self, case: &Case<'_>, cause: Cause, severity: Severity, message: String) -> Draft {
        // A hanging transaction is a fault of the topic, whoever reads it.
        let is_harmless = self.waiting == Waiting::NotYet
            && (case.kind == Kind::Group || cause != Cause::HangingTransaction);
        let is_unknown = case.kind == Kind::Group && self.waiting == Waiting::Possible;
        let doubt = "the isolation level is unknown: no recent fetch by the member is visible, or clients with its client id and host use both levels";
        Draft::new(cause, if is_harmless { Severity::Note } else { severity }, message)
            .secondary_if(is_unknown || self.waiting == Waiting::Possible && cause == Cause::OpenTransaction)
            .evidence(is_unknown.then(|| doubt.to_owned()))
    }

    fn names(&self) -> String {
        list(self.partitions.iter().map(|partition| partition.name()))
    }

    /// The beginning of a sentence that continues with the transaction.
    fn who_waits(&self, case: &Case<'_>) -> String {
        let (subject, names) = (case.subject(), self.names());
        match (case.kind, self.waiting) {
            (Kind::Group, _) if self.partitions.is_empty() => format!("Offsets of {subject} are pending in"),
            (Kind::Group, Waiting::Proven) => capitalized(format!("{subject} is blocked in {names} by")),
            (Kind::Group, Waiting::Possible) => {
                format!("If {subject} uses read_committed, it is blocked in {names} by")
            }
            (Kind::Group, Waiting::NotYet) => {
                format!("In {names}, the offset of {subject} has not yet reached")
            }
            (Kind::Topic | Kind::Txn | Kind::Queue, _) => {
                format!("Any read_committed consumer of {names} is blocked by")
            }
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
            format!("{}-{}: the transaction includes offset {} of group {group}; a member that takes over the partition waits until it ends", at.topic, at.partition, at.offset)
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
    (!waiting.is_empty()).then(|| format!("groups whose offsets have not passed it: {}", list(waiting)))
}

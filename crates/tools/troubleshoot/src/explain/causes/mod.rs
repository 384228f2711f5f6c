//! From evidence to findings: pure functions, a file for each family of causes.

mod clients;
mod health;
mod isolation;
mod jobs;
mod members;
mod mirrors;
mod offsets;
mod outages;
mod partitions;
mod queue;
mod ranking;
mod refusals;
#[cfg(test)]
mod tests;
mod tiering;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use semel_client::v1::{self, TransactionState};

use self::{isolation::Isolation, ranking::Draft};
use crate::explain::{
    Options,
    command::CommandLine,
    evidence::{Evidence, Group, Partition, Queue, Subject},
    finding::{Cause, Explanation, Finding, Kind, Severity},
    words::many,
};

/// The findings of one cause that are shown, and the gaps.
const FINDINGS_PER_CAUSE_MAX: usize = 10;
const GAPS_MAX: usize = 20;

/// The question, and the evidence for its answer.
struct Case<'a> {
    kind: Kind,
    name: &'a str,
    evidence: &'a Evidence,
    options: &'a Options,
    /// Of a group, by topic and index.
    isolation: BTreeMap<(&'a str, i32), Isolation>,
}

/// `None` if the group does not exist, and nothing explains that.
pub(crate) fn of_group(
    name: &str,
    group: &Subject<Group>,
    evidence: &Evidence,
    options: &Options,
) -> Option<Explanation> {
    let mut case = Case::new(Kind::Group, name, evidence, options);
    let group = match case.found(group) {
        Ok(group) => group,
        Err(findings) => return case.without_subject(findings),
    };
    case.isolation = isolation::of_partitions(group, evidence);
    let findings = [
        partitions::unavailable(&case),
        transactions::in_the_way(&case, Some(group)),
        members::all(&case, group),
        offsets::out_of_range(&case, group),
        offsets::stalled(&case, group),
        clients::of_group(&case, group),
        mirrors::all(&case),
        tiering::of_group(&case, group),
        refusals::all(&case, Some(group)),
    ];
    let (members, lag) = (many(group.inspection.members, "member"), offsets::lag_in_words(&case, group));
    Some(
        case.conclude(
            findings.concat(),
            &format!("it is {}, with {members} and {lag}", group.inspection.state),
        ),
    )
}

/// `None` if the topic does not exist, and nothing explains that.
pub(crate) fn of_topic(name: &str, evidence: &Evidence, options: &Options) -> Option<Explanation> {
    let case = Case::new(Kind::Topic, name, evidence, options);
    if evidence.partitions.is_empty() {
        return case.without_subject(Vec::new());
    }
    let findings = [
        partitions::unavailable(&case),
        Vec::from_iter(partitions::under_replicated(&case)),
        transactions::in_the_way(&case, None),
        clients::of_topic(&case),
        tiering::of_topic(&case),
        mirrors::all(&case),
        refusals::all(&case, None),
    ];
    let standing = format!("it has {}, each with a leader", many(evidence.partitions.len(), "partition"));
    Some(case.conclude(findings.concat(), &standing))
}

/// `None` if the transactional id does not exist, and nothing explains that.
pub(crate) fn of_transaction(
    name: &str,
    transaction: &Subject<v1::TransactionInspection>,
    evidence: &Evidence,
    options: &Options,
) -> Option<Explanation> {
    let case = Case::new(Kind::Txn, name, evidence, options);
    let transaction = match case.found(transaction) {
        Ok(transaction) => transaction,
        Err(findings) => return case.without_subject(findings),
    };
    let findings = [
        partitions::unavailable(&case),
        transactions::own(&case, transaction).unwrap_or_default(),
        Vec::from_iter(clients::fenced(&case, transaction)),
        clients::of_transaction(&case, transaction),
        refusals::all(&case, None),
    ];
    let standing = match transaction
        .transaction
        .as_ref()
        .map(v1::DescribeTransactionResponse::state)
        .unwrap_or_default()
    {
        TransactionState::Ongoing => "it has a transaction open",
        TransactionState::PrepareCommit => "its transaction is being committed",
        TransactionState::PrepareAbort => "its transaction is being aborted",
        TransactionState::CompleteCommit => "its last transaction was committed",
        TransactionState::CompleteAbort => "its last transaction was aborted",
        TransactionState::Empty | TransactionState::Unspecified => {
            "its producer has not started a transaction yet"
        }
    };
    Some(case.conclude(findings.concat(), standing))
}

pub(crate) fn of_queue(name: &str, subject: &Queue, evidence: &Evidence, options: &Options) -> Explanation {
    let case = Case::new(Kind::Queue, name, evidence, options);
    let (own, standing) = match &subject.status {
        Ok(status) => (
            [queue::all(&case, subject, status), jobs::all(&case, subject, status)].concat(),
            format!("it has {}", queue::counts(status)),
        ),
        Err(error) => (vec![queue::not_served(&case, error)], "it is not served".to_owned()),
    };
    let findings = [
        own,
        partitions::unavailable(&case),
        transactions::in_the_way(&case, None),
        clients::of_queue(&case, subject),
    ];
    case.conclude(findings.concat(), &standing)
}

impl<'a> Case<'a> {
    /// Whether the subject depends on its partitions, and not on a coordinator of its own.
    const fn is_about_topics(&self) -> bool {
        matches!(self.kind, Kind::Topic | Kind::Queue)
    }

    const fn new(kind: Kind, name: &'a str, evidence: &'a Evidence, options: &'a Options) -> Self {
        Self { kind, name, evidence, options, isolation: BTreeMap::new() }
    }

    fn isolation(&self, partition: &Partition) -> Isolation {
        self.isolation
            .get(&(&*partition.topic, partition.index()))
            .copied()
            .unwrap_or_else(|| Isolation::of(self.evidence.share_read_committed))
    }

    /// The records that the group can read now, at its own isolation level.
    fn readable<'p>(&self, partition: &'p Partition) -> Option<&'p v1::ReadableRecords> {
        let uncommitted =
            partition.uncommitted.as_ref().filter(|_| self.isolation(partition) == Isolation::Uncommitted);
        uncommitted.or(partition.log.readable.first())
    }

    /// Whether the subject is a group that has not yet reached whatever blocks the ends of these partitions.
    fn has_records_to_read(&self, partitions: &[&Partition]) -> bool {
        self.kind == Kind::Group
            && partitions.iter().all(|one| self.readable(one).is_some_and(|readable| readable.records > 0))
    }

    /// `group billing`
    fn subject(&self) -> String {
        format!("{} {}", self.kind, self.name)
    }

    fn command(&self, subcommand: &'static str) -> CommandLine {
        CommandLine::new(subcommand, self.options.server.as_deref())
    }

    fn stuck_after_ms(&self) -> i64 {
        i64::try_from(self.options.stuck_after.as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether something has stood for so long that it is no longer ordinary.
    fn is_long(&self, ms: i64) -> bool {
        ms >= self.stuck_after_ms()
    }

    /// The subject, or the findings that say why it could not be had.
    fn found<'s, T>(&self, subject: &'s Subject<T>) -> Result<&'s T, Vec<Draft>> {
        let why = match subject {
            Subject::Found(found) => return Ok(found),
            Subject::Missing => return Err(Vec::new()),
            Subject::Unavailable(why) => why,
        };
        let message =
            format!("No coordinator responds for {}, so its clients cannot start or commit.", self.subject());
        let remedy = "Start a coordinator, or the brokers that host its internal topic. The health check reports which are missing.";
        let finding = Draft::new(Cause::NoCoordinator, Severity::Critical, message).evidence([why.clone()]);
        Err(vec![finding.remedy(remedy, [self.command("cluster health").finish()])])
    }

    /// A client that is denied access to a group, a topic or an id never creates it.
    fn without_subject(&self, mut drafts: Vec<Draft>) -> Option<Explanation> {
        for mut denied in clients::denied(self, |_| false) {
            denied.finding.severity = Severity::Warning;
            drafts.push(denied);
        }
        (!drafts.is_empty())
            .then(|| self.conclude([drafts, partitions::unavailable(self)].concat(), "it does not exist"))
    }

    /// `state` describes the subject, for when no cause is found.
    fn summary(&self, findings: &[Finding], state: &str) -> String {
        if let Some(first) = findings.first().filter(|finding| finding.severity < Severity::Note) {
            return first.message.clone();
        }
        let subject = self.subject();
        if let Some((first, others)) = self.evidence.gaps.split_first() {
            let more = if others.is_empty() {
                String::new()
            } else {
                format!(" See also {}.", many(others.len(), "other gap"))
            };
            return format!("It is not known whether anything blocks {subject}: {state}. {first}{more}");
        }
        let (own, unseen) = match self.kind {
            Kind::Queue => ("workers, jobs, limits, ", "quotas, "),
            Kind::Group => (
                "members, offsets, ",
                "requests that the coordinator refused (such as joins and offset commits), ",
            ),
            Kind::Topic => ("", ""),
            Kind::Txn => (
                "fencing, ",
                "requests that the coordinator refused (such as an invalid transaction timeout), ",
            ),
        };
        let verdict = if findings.is_empty() && self.kind == Kind::Topic {
            format!("Nothing blocks {subject}")
        } else if findings.is_empty() {
            format!("No cause was found for {subject}")
        } else {
            format!("No blocking cause was confirmed for {subject}, but see the notes")
        };
        let clients = match self.kind == Kind::Queue {
            true => " and ACL denials",
            false => ", refused reads and writes, ACL denials, quotas and advertised addresses",
        };
        format!(
            "{verdict}: {state}. Checked: {own}partitions, transactions, cluster health{clients}. \
             Not visible: {unseen}failed logins and clients' own errors; check the clients' logs for these."
        )
    }

    fn conclude(&self, mut drafts: Vec<Draft>, state: &str) -> Explanation {
        health::add(self, &mut drafts);
        outages::promote(self, &mut drafts);
        let mut findings = ranking::rank(drafts);
        // A throttled client can be found both through the subject and through a transaction.
        let mut throttled = BTreeSet::new();
        findings.retain(|one| one.cause != Cause::Throttled || throttled.insert(one.message.clone()));
        let mut counts = BTreeMap::<Cause, usize>::new();
        findings.retain(|finding| {
            let count = counts.entry(finding.cause).or_default();
            *count += 1;
            *count <= FINDINGS_PER_CAUSE_MAX
        });
        let mut gaps: Vec<String> = self.evidence.gaps.iter().take(GAPS_MAX).cloned().collect();
        let summary = self.summary(&findings, state);
        for (cause, count) in counts.into_iter().filter(|(_, count)| *count > FINDINGS_PER_CAUSE_MAX) {
            gaps.push(format!(
                "Only {FINDINGS_PER_CAUSE_MAX} of {count} findings of {} are shown.",
                cause.name()
            ));
        }
        Explanation { kind: self.kind, name: self.name.to_owned(), summary, findings, gaps }
    }
}

/// The items by a key, each list in its earlier order.
fn grouped<K: Ord, T>(items: impl IntoIterator<Item = (K, T)>) -> BTreeMap<K, Vec<T>> {
    let mut groups = BTreeMap::<K, Vec<T>>::new();
    for (key, item) in items {
        groups.entry(key).or_default().push(item);
    }
    groups
}

//! From evidence to findings: pure functions, a file for each family of causes.

mod clients;
mod members;
mod offsets;
mod partitions;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::BTreeMap;

use semel_client::v1::{self, TransactionState};

use crate::{
    Options,
    command::CommandLine,
    evidence::{Evidence, Group, Subject},
    finding::{Cause, Explanation, Finding, Kind, Severity},
    words::{capitalized, many, span},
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
}

/// `None` if the group does not exist, and nothing explains that.
pub(crate) fn of_group(
    name: &str,
    group: &Subject<Group>,
    evidence: &Evidence,
    options: &Options,
) -> Option<Explanation> {
    let case = Case { kind: Kind::Group, name, evidence, options };
    let group = match case.found(group) {
        Ok(group) => group,
        Err(findings) => return case.without_subject(findings),
    };
    let findings = [
        partitions::unavailable(&case),
        transactions::in_the_way(&case, Some(group)),
        members::all(&case, group),
        offsets::out_of_range(&case, group),
        offsets::stalled(&case, group),
        clients::of_group(&case, group),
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
    let case = Case { kind: Kind::Topic, name, evidence, options };
    if evidence.partitions.is_empty() {
        return case.without_subject(Vec::new());
    }
    let findings = [
        partitions::unavailable(&case),
        Vec::from_iter(partitions::under_replicated(&case)),
        transactions::in_the_way(&case, None),
        clients::of_topic(&case),
    ];
    let standing = format!(
        "it has {}, each with a leader and enough in-sync replicas",
        many(evidence.partitions.len(), "partition")
    );
    Some(case.conclude(findings.concat(), &standing))
}

/// `None` if the transactional id does not exist, and nothing explains that.
pub(crate) fn of_transaction(
    name: &str,
    transaction: &Subject<v1::TransactionInspection>,
    evidence: &Evidence,
    options: &Options,
) -> Option<Explanation> {
    let case = Case { kind: Kind::Txn, name, evidence, options };
    let transaction = match case.found(transaction) {
        Ok(transaction) => transaction,
        Err(findings) => return case.without_subject(findings),
    };
    let findings = [
        partitions::unavailable(&case),
        Vec::from_iter(transactions::own(&case, transaction)),
        Vec::from_iter(clients::fenced(&case, transaction)),
        clients::of_transaction(&case, transaction),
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
            "its producer has begun no transaction yet"
        }
    };
    Some(case.conclude(findings.concat(), standing))
}

impl Case<'_> {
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
    fn found<'s, T>(&self, subject: &'s Subject<T>) -> Result<&'s T, Vec<Finding>> {
        let why = match subject {
            Subject::Found(found) => return Ok(found),
            Subject::Missing => return Err(Vec::new()),
            Subject::Unavailable(why) => why,
        };
        let message = format!(
            "No coordinator responds for {}, so its clients can neither begin nor commit.",
            self.subject()
        );
        let remedy = "Start a coordinator, or the brokers that hold its internal topic. The health check says which are missing.";
        let finding = Finding::new(Cause::NoCoordinator, Severity::Critical, message).evidence([why.clone()]);
        Err(vec![finding.remedy(remedy, [self.command("cluster health").finish()])])
    }

    /// A client that is denied a group, a topic or an id never brings it into being.
    fn without_subject(&self, mut findings: Vec<Finding>) -> Option<Explanation> {
        findings.extend(
            clients::denied(self, |_| false)
                .into_iter()
                .map(|denied| Finding { severity: Severity::Warning, ..denied }),
        );
        (!findings.is_empty()).then(|| self.conclude(findings, "it does not exist"))
    }

    /// `standing` says how the subject is, for when nothing is wrong.
    fn conclude(&self, mut findings: Vec<Finding>, standing: &str) -> Explanation {
        findings.sort_by_key(|finding| (finding.severity, finding.cause));
        let mut counts = BTreeMap::<Cause, usize>::new();
        findings.retain(|finding| {
            let count = counts.entry(finding.cause).or_default();
            *count += 1;
            *count <= FINDINGS_PER_CAUSE_MAX
        });
        let mut gaps: Vec<String> = self.evidence.gaps.iter().take(GAPS_MAX).cloned().collect();
        let summary = match findings.first().filter(|finding| finding.severity < Severity::Note) {
            Some(finding) => finding.message.clone(),
            None => {
                let is_brief = |finding: &Finding| {
                    matches!(
                        finding.cause,
                        Cause::OpenTransaction | Cause::MarkersPending | Cause::Rebalancing
                    )
                };
                let (subject, as_far) =
                    (self.subject(), if gaps.is_empty() { "" } else { "as far as could be checked, " });
                let is_doubt =
                    |finding: &Finding| matches!(finding.cause, Cause::Denied | Cause::MemberStalled);
                capitalized(if findings.iter().any(is_doubt) {
                    format!("nothing is certain to hold {subject} up, but see the notes: {standing}.")
                } else if findings.iter().any(is_brief) {
                    format!(
                        "{as_far}nothing has held {subject} up for {} or more: {standing}.",
                        span(self.stuck_after_ms())
                    )
                } else {
                    format!("{as_far}nothing holds {subject} up: {standing}.")
                })
            }
        };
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

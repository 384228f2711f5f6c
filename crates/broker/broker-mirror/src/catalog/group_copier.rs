//! Writes the offsets of one cluster's groups to the other.

use std::{collections::BTreeMap, time::Duration};

use semel_kafka_client::Cluster;
use semel_kafka_wire::{
    ErrorCode,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use semel_metadata::config::broker::OFFSETS_RETENTION_MINUTES;
use semel_mirror::catalog::{
    groups::{CopyMode, Ends, Groups, GroupsCopied, Offsets},
    offsets::{Committed, Facts, Rule, Seen, Step, decide},
    some_of,
};
use semel_model::Offset;

use super::{
    Side, broker_settings,
    coordinators::{Coordinators, Route},
    together,
};
use crate::node::Node;

/// A commit is one batch in the offsets topic. This many fit into its default of 1 MiB, with 4 KiB of metadata each.
const COMMIT_OFFSETS_MAX: usize = 200;

type Partition = (String, i32);
type Write<'a> = (&'a Partition, Committed);

/// Copies one mirror's group offsets, and remembers which offsets here are its own copies.
#[derive(Clone, Default)]
pub(crate) struct GroupCopier {
    groups: BTreeMap<String, GroupMemory>,
    /// Whether it has seen all of the source's offsets, so that any other one is new.
    has_baseline: bool,
}

#[derive(Clone, Default)]
struct GroupMemory {
    seen: BTreeMap<Partition, Seen>,
    /// When all its offsets were last committed, by the monotonic clock.
    refreshed: Option<Duration>,
}

/// How a group's round ended, the least important first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    InSync,
    HasMembers,
    MovedBack,
    Ahead,
    Blocked,
    Denied,
    Unstable,
    NoShareGroups,
    Failed(String),
}

/// What applies to all offsets of a group in one round.
#[derive(Clone, Copy)]
struct Round<'a> {
    rule: Rule,
    ends: &'a BTreeMap<Partition, Offset>,
    has_baseline: bool,
    has_members: bool,
    /// Whether unchanged offsets are committed again, so that they do not expire.
    refresh: bool,
}

impl GroupCopier {
    /// Offsets are clamped to `ends`, and skipped for a partition that it lacks. After `Ok`, every other offset is durable at the
    /// destination or its group is in a warning. One group's failure does not keep the others from being copied.
    pub(crate) async fn copy(
        &mut self,
        node: &Node,
        cluster: &Cluster,
        to: Side,
        groups: &Groups,
        ends: &Ends,
        mode: CopyMode,
    ) -> Result<GroupsCopied, String> {
        let destination = Coordinators { node, cluster, side: to };
        let mut scratch = match (to, mode) {
            (Side::Source, _) => Some(Self::default()),
            (Side::Here, CopyMode::DryRun) => Some(self.clone()),
            (Side::Here, _) => None,
        };
        let copier = scratch.as_mut().unwrap_or(self);
        let mut outcomes = if groups.offsets.is_empty() {
            BTreeMap::new()
        } else {
            Box::pin(copier.write(destination, groups, ends, mode)).await?
        };
        copier
            .groups
            .retain(|id, _| groups.offsets.contains_key(id) || groups.unstable.binary_search(id).is_ok());
        outcomes.extend(groups.denied.iter().map(|id| (id.as_str(), Outcome::Denied)));
        for id in &groups.unstable {
            outcomes.entry(id).or_insert(Outcome::Unstable);
        }
        let copied = report(to, outcomes)?;
        copier.has_baseline |= groups.unstable.is_empty()
            && groups.offsets.values().flat_map(BTreeMap::keys).all(|of| ends.contains_key(of));
        Ok(copied)
    }

    async fn write<'a>(
        &mut self,
        to: Coordinators<'_>,
        groups: &'a Groups,
        ends: &BTreeMap<Partition, Offset>,
        mode: CopyMode,
    ) -> Result<BTreeMap<&'a str, Outcome>, String> {
        let wanted =
            Vec::from_iter(groups.offsets.keys().map(|id| (id.as_str(), groups.share_groups.contains(id))));
        let listed = to.list_groups().await?;
        let current = to.fetch_offsets(&wanted, false).await?;
        let rule = match (to.side, mode) {
            (Side::Source, _) => Rule::Overwrite,
            (Side::Here, CopyMode::ChangesOnly) => Rule::ChangesOnly,
            (Side::Here, _) => Rule::Follow,
        };
        let retention = Duration::from_mins(broker_settings(to.node).size(OFFSETS_RETENTION_MINUTES) as u64);
        let (now, interval) = (to.node.clock.monotonic(), (retention / 4).min(Duration::from_hours(1)));
        let (mut outcomes, mut commits) = (BTreeMap::new(), Vec::new());
        for (id, is_share) in wanted {
            let (origin, there) = (&groups.offsets[id], listed.get(id));
            let current = current[id].as_ref().and_then(|group| {
                origin.keys().find_map(|(topic, _)| group.failed.get(topic)).map_or(Ok(group), Err)
            });
            let outcome = match current {
                _ if there.is_some_and(|group| group.is_share != is_share) => {
                    refusal(ErrorCode::GroupIdNotFound, is_share)
                }
                Err(code) => refusal(*code, is_share),
                Ok(current) => {
                    let memory = self.groups.entry(id.to_owned()).or_default();
                    let has_members = there.is_some_and(|group| group.has_members);
                    let is_due = memory.refreshed.is_none_or(|at| now >= at + interval);
                    let refresh = is_due && rule == Rule::Follow && !is_share && !has_members;
                    let round = Round { rule, ends, has_baseline: self.has_baseline, has_members, refresh };
                    let (outcome, writes) = memory.plan(round, origin, &current.offsets);
                    if mode != CopyMode::DryRun && !writes.is_empty() {
                        commits.push(async move {
                            let result = to.commit(current.route, id, is_share, &writes).await;
                            (id, refresh, writes, result)
                        });
                    }
                    outcome
                }
            };
            outcomes.insert(id, outcome);
        }
        for (id, refresh, writes, result) in together(to.requests_max(), commits).await {
            if let Err(outcome) = result {
                outcomes.insert(id, outcome);
            } else if let Some(memory) = self.groups.get_mut(id) {
                memory.refreshed = refresh.then_some(now).or(memory.refreshed);
                for (partition, _) in writes {
                    if let Some(seen) = memory.seen.get_mut(partition) {
                        seen.acknowledge(&groups.offsets[id][partition]);
                    }
                }
            }
        }
        Ok(outcomes)
    }
}

impl GroupMemory {
    fn plan<'a>(
        &mut self,
        round: Round<'_>,
        origin: &'a Offsets,
        current: &Offsets,
    ) -> (Outcome, Vec<Write<'a>>) {
        let Round { rule, ends, has_baseline, has_members, refresh } = round;
        let mut outcome =
            if has_members && rule != Rule::ChangesOnly { Outcome::HasMembers } else { Outcome::InSync };
        let mut writes = Vec::new();
        for (partition, origin) in origin {
            let Some(&end) = ends.get(partition) else { continue };
            let seen = self.seen.entry(partition.clone()).or_insert_with(if has_baseline {
                Seen::absent
            } else {
                Seen::default
            });
            let destination = current.get(partition);
            match decide(rule, Facts { origin, destination, end, has_members }, seen) {
                Step::InSync | Step::Unchanged => {}
                Step::Write(value) => {
                    if rule == Rule::Overwrite && destination.is_some_and(|old| old.offset > value.offset) {
                        outcome = outcome.max(Outcome::MovedBack);
                    }
                    writes.push((partition, value));
                    continue;
                }
                Step::Ahead => outcome = outcome.max(Outcome::Ahead),
                Step::Blocked => outcome = outcome.max(Outcome::Blocked),
            }
            writes.extend(destination.filter(|_| refresh).map(|same| (partition, same.clone())));
        }
        (outcome, writes)
    }
}

impl Coordinators<'_> {
    /// Commits as an administrator does, which a group with members refuses. `writes` are sorted.
    async fn commit(
        self,
        route: Route,
        id: &str,
        is_share: bool,
        writes: &[Write<'_>],
    ) -> Result<(), Outcome> {
        for writes in writes.chunks(COMMIT_OFFSETS_MAX) {
            let (error, codes): (_, Vec<_>) = if is_share {
                let response =
                    self.call(route, id, 0..=0, share_request(id, writes)).await.map_err(Outcome::Failed)?;
                (
                    response.error_code,
                    response
                        .responses
                        .iter()
                        .flat_map(|topic| &topic.partitions)
                        .map(|one| one.error_code)
                        .collect(),
                )
            } else {
                let response =
                    self.call(route, id, 5..=9, commit_request(id, writes)).await.map_err(Outcome::Failed)?;
                (
                    ErrorCode::None,
                    response
                        .topics
                        .iter()
                        .flat_map(|topic| &topic.partitions)
                        .map(|one| one.error_code)
                        .collect(),
                )
            };
            let incomplete = (codes.len() < writes.len()).then_some(ErrorCode::UnknownServerError);
            if let Some(code) = [error].into_iter().chain(codes).find(|code| !code.is_none()).or(incomplete) {
                return Err(refusal(code, is_share));
            }
        }
        Ok(())
    }
}

fn by_topic<'a>(writes: &'a [Write<'a>]) -> impl Iterator<Item = (&'a str, &'a [Write<'a>])> {
    writes
        .chunk_by(|((one, _), _), ((next, _), _)| one == next)
        .map(|writes| (writes[0].0.0.as_str(), writes))
}

fn commit_request(id: &str, writes: &[Write<'_>]) -> OffsetCommitRequest {
    let topics = by_topic(writes).map(|(topic, writes)| {
        let partitions = writes.iter().map(|((_, index), value)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: value.offset.0,
            committed_leader_epoch: -1,
            committed_metadata: Some(value.metadata.as_str().into()),
        });
        OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    OffsetCommitRequest { group_id: id.into(), topics: topics.collect(), ..Default::default() }
}

fn share_request(id: &str, writes: &[Write<'_>]) -> AlterShareGroupOffsetsRequest {
    let topics = by_topic(writes).map(|(topic, writes)| {
        let partitions = writes.iter().map(|((_, index), value)| AlterShareGroupOffsetsRequestPartition {
            partition_index: *index,
            start_offset: value.offset.0,
        });
        AlterShareGroupOffsetsRequestTopic { topic_name: topic.into(), partitions: partitions.collect() }
    });
    AlterShareGroupOffsetsRequest { group_id: id.into(), topics: topics.collect() }
}

fn refusal(code: ErrorCode, is_share: bool) -> Outcome {
    let why = match code {
        ErrorCode::UnknownMemberId
        | ErrorCode::IllegalGeneration
        | ErrorCode::RebalanceInProgress
        | ErrorCode::StaleMemberEpoch
        | ErrorCode::NonEmptyGroup => {
            return Outcome::Blocked;
        }
        ErrorCode::UnsupportedVersion if is_share => return Outcome::NoShareGroups,
        ErrorCode::GroupIdNotFound => {
            "a group of another type has the same id; delete it, or change --groups"
        }
        ErrorCode::GroupAuthorizationFailed => {
            "the mirror's user lacks READ on the group; allow it, or change --groups"
        }
        ErrorCode::OffsetMetadataTooLarge => "their metadata is longer than offset.metadata.max.bytes",
        code => code.name(),
    };
    Outcome::Failed(why.to_owned())
}

fn report(to: Side, outcomes: BTreeMap<&str, Outcome>) -> Result<GroupsCopied, String> {
    let (mut by_outcome, mut copied) = (BTreeMap::<_, Vec<_>>::new(), GroupsCopied::default());
    for (id, outcome) in outcomes {
        copied.in_sync += usize::from(outcome <= Outcome::MovedBack);
        copied.blocked.extend((outcome == Outcome::Blocked).then(|| id.to_owned()));
        by_outcome.entry(outcome).or_default().push(id);
    }
    for (outcome, ids) in by_outcome {
        let text = match outcome {
            Outcome::InSync => continue,
            Outcome::HasMembers => format!("these groups have members {to}, and keep their own offsets"),
            Outcome::MovedBack => {
                format!("these groups were further ahead {to}, and will read some records again")
            }
            Outcome::Ahead => format!("these groups are further ahead {to}, and are not moved back"),
            Outcome::Blocked => {
                format!("these groups are behind {to}, and cannot be moved while they have members there")
            }
            Outcome::Denied => {
                "the mirror's user lacks DESCRIBE on these groups, so their offsets are not copied".to_owned()
            }
            Outcome::Unstable => {
                "the offsets of these groups are in an open transaction, or cannot be read at the moment"
                    .to_owned()
            }
            Outcome::NoShareGroups => {
                format!("share groups are not available {to}, so the offsets of these are not copied")
            }
            Outcome::Failed(why) => {
                return Err(format!("cannot commit the offsets of {} {to}: {why}", some_of(ids)));
            }
        };
        copied.warnings.push(format!("{text}: {}", some_of(ids)));
    }
    Ok(copied)
}

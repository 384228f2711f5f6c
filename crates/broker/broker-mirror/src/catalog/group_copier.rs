//! Writes the offsets of one cluster's groups to the other.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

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
    commits::{Commit, GroupMemory, Plan, Round, Standing},
    groups::{CopyMode, Ends, Group, Groups, GroupsCopied},
    offsets::{Committed, Rule},
    owners::Owner,
    some_of,
};
use semel_model::{LeaderEpoch, Offset};

use super::{
    Side, broker_settings,
    coordinators::{Coordinators, Route},
    together,
};

/// A commit is one batch in the offsets topic. This many fit into its default of 1 MiB, with 4 KiB of metadata each.
const COMMIT_OFFSETS_MAX: usize = 200;

/// Copies one mirror's group offsets, and remembers which offsets here are its own copies.
#[derive(Clone, Default)]
pub(crate) struct GroupCopier {
    /// Each with the time when all its offsets were last committed, by the monotonic clock.
    groups: BTreeMap<String, (GroupMemory, Option<Duration>)>,
}

/// How a group's round ended, the least important first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Copied(Standing),
    Denied,
    Unstable,
    NoShareGroups,
    Failed(String),
}

impl GroupCopier {
    /// Offsets are clamped to `ends`, and skipped for a partition that it lacks. After `Ok`, every other offset is durable at the
    /// destination or its group is in a warning. One group's failure does not keep the others from being copied.
    pub(crate) async fn copy(
        &mut self,
        destination: Coordinators<'_>,
        groups: &Groups,
        ends: &Ends,
        mode: CopyMode,
    ) -> Result<GroupsCopied, String> {
        let to = destination.side;
        let mut scratch = match (to, mode) {
            (Side::Source, _) => Some(Self::default()),
            (Side::Here, CopyMode::DryRun) => Some(self.clone()),
            (Side::Here, _) => None,
        };
        let copier = scratch.as_mut().unwrap_or(self);
        let (mut outcomes, carried) = if groups.offsets.is_empty() {
            Default::default()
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
        let unsupported = outcomes.iter().filter(|(_, outcome)| **outcome == Outcome::NoShareGroups);
        let unsupported = unsupported.map(|(id, _)| (*id).to_owned()).collect();
        outcomes.retain(|id, outcome| {
            !groups.bystanders.contains(*id)
                || matches!(
                    outcome,
                    Outcome::Copied(Standing::Returned | Standing::Blocked) | Outcome::Failed(_)
                )
        });
        let copied = report(to, outcomes)?;
        Ok(GroupsCopied { in_sync: copied.in_sync + carried.len(), carried, unsupported, ..copied })
    }

    /// Also returns the bystanders that move along.
    async fn write<'a>(
        &mut self,
        to: Coordinators<'_>,
        groups: &'a Groups,
        ends: &Ends,
        mode: CopyMode,
    ) -> Result<(BTreeMap<&'a str, Outcome>, Vec<String>), String> {
        let wanted =
            Vec::from_iter(groups.offsets.keys().map(|id| (id.as_str(), groups.share_groups.contains(id))));
        let listed = to.list_groups().await?;
        let current = to.fetch_offsets(&wanted, false).await?;
        let image = to.node.image();
        let mut ends = Cow::Borrowed(ends);
        if to.side == Side::Source {
            let replaced = to.replaced_topics(groups).await?;
            for (partition, kept) in &groups.kept_ends {
                let end = ends.to_mut().entry(partition.clone()).or_insert(*kept);
                *end = (*kept).max(*end);
            }
            ends.to_mut().retain(|(topic, _), _| !replaced.contains(topic));
        }
        let round = Round { to: to.side, groups, ends: &ends };
        let retention = Duration::from_mins(broker_settings(to.node).size(OFFSETS_RETENTION_MINUTES) as u64);
        let (now, interval) = (to.node.clock.monotonic(), (retention / 4).min(Duration::from_hours(1)));
        let (mut outcomes, mut commits, mut carried) = (BTreeMap::new(), Vec::new(), Vec::new());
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
                    let owner = Owner::of(&image, to.source_id(), id);
                    let (memory, refreshed) = self.groups.entry(id.to_owned()).or_default();
                    let is_due = refreshed.is_none_or(|at| now >= at + interval);
                    let Plan { commits: writes, standing, rule, is_carried, refreshes: refresh } = memory
                        .plan(round, id, owner.as_ref(), Group { is_share, ..current.of(there) }, is_due);
                    carried.extend(is_carried.then(|| id.to_owned()));
                    // A group that is in sync now needs a commit once it has read on.
                    let is_probed = mode == CopyMode::DryRun && to.side == Side::Source && !is_share;
                    let probed = origin
                        .keys()
                        .next()
                        .filter(|_| is_probed && (rule == Rule::Overwrite || !writes.is_empty()));
                    if probed.is_some() || mode != CopyMode::DryRun && !writes.is_empty() {
                        commits.push(async move {
                            let result = match probed {
                                Some((topic, _)) => to.probe(current.route, id, topic).await,
                                None => to.commit(current.route, id, is_share, &writes).await,
                            };
                            (id, refresh, result)
                        });
                    }
                    Outcome::Copied(standing)
                }
            };
            outcomes.insert(id, outcome);
        }
        for (id, refresh, result) in together(to.requests_max(), commits).await {
            if let Err(outcome) = result {
                outcomes.insert(id, outcome);
            } else if let Some((_, refreshed)) = self.groups.get_mut(id) {
                *refreshed = refresh.then_some(now).or(*refreshed);
            }
        }
        Ok((outcomes, carried))
    }
}

impl Coordinators<'_> {
    /// Commits to a partition that cannot exist. A broker checks the rights on the group and the topic before it finds that out.
    async fn probe(self, route: Route, id: &str, topic: &str) -> Result<(), Outcome> {
        let write = (
            &(topic.to_owned(), i32::MAX),
            Committed { offset: Offset::ZERO, metadata: String::new() },
            false,
        );
        let unknown = refusal(ErrorCode::UnknownTopicOrPartition, false);
        self.commit(route, id, false, &[write])
            .await
            .or_else(|outcome| if outcome == unknown { Ok(()) } else { Err(outcome) })
    }

    /// Whether the mirror's user may commit this group's offsets, as far as the source tells.
    pub(super) async fn may_commit(self, route: Route, id: &str, topic: &str) -> bool {
        self.probe(route, id, topic).await != Err(refusal(ErrorCode::GroupAuthorizationFailed, false))
    }

    /// Commits as an administrator does, which a group with members refuses. `writes` are sorted.
    async fn commit(
        self,
        route: Route,
        id: &str,
        is_share: bool,
        writes: &[Commit<'_>],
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
                    self.call(route, id, 2..=9, commit_request(id, writes)).await.map_err(Outcome::Failed)?;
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

fn by_topic<'a>(writes: &'a [Commit<'a>]) -> impl Iterator<Item = (&'a str, &'a [Commit<'a>])> {
    writes
        .chunk_by(|((one, _), ..), ((next, _), ..)| one == next)
        .map(|writes| (writes[0].0.0.as_str(), writes))
}

fn commit_request(id: &str, writes: &[Commit<'_>]) -> OffsetCommitRequest {
    let topics = by_topic(writes).map(|(topic, writes)| {
        let partitions = writes.iter().map(|((_, index), value, mark)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: value.offset.0,
            committed_leader_epoch: if *mark { LeaderEpoch::COPIED.0 } else { -1 },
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

fn share_request(id: &str, writes: &[Commit<'_>]) -> AlterShareGroupOffsetsRequest {
    let topics = by_topic(writes).map(|(topic, writes)| {
        let partitions = writes.iter().map(|((_, index), value, _)| AlterShareGroupOffsetsRequestPartition {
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
            return Outcome::Copied(Standing::Blocked);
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
        copied.in_sync += usize::from(outcome <= Outcome::Copied(Standing::MovedBack));
        copied.blocked.extend((outcome == Outcome::Copied(Standing::Blocked)).then(|| id.to_owned()));
        copied.behind.extend((outcome == Outcome::Copied(Standing::Behind)).then(|| id.to_owned()));
        copied.returned.extend((outcome == Outcome::Copied(Standing::Returned)).then(|| id.to_owned()));
        by_outcome.entry(outcome).or_default().push(id);
    }
    for (outcome, ids) in by_outcome {
        let text = match outcome {
            Outcome::Copied(Standing::InSync | Standing::Behind) => continue,
            Outcome::Copied(Standing::HasMembers) => {
                format!("these groups have members {to}, and keep their own offsets")
            }
            Outcome::Copied(Standing::MovedBack) => {
                format!("these groups were further ahead {to}, and will read some records again")
            }
            Outcome::Copied(Standing::Ahead) => {
                format!("these groups are further ahead {to}, and are not moved back")
            }
            Outcome::Copied(Standing::Blocked) => {
                format!("these groups are behind {to}, and cannot be moved while they have members there")
            }
            Outcome::Copied(Standing::Returned) => {
                "these groups have read further here, but belong to the source and keep their offsets there"
                    .to_owned()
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

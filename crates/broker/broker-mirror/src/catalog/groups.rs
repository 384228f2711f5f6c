//! Reads the groups of either cluster, with their offsets.

use std::collections::{BTreeMap, BTreeSet};

use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{
        ListGroupsRequest,
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
        },
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
    },
};
use semel_metadata::{CoordinatorKind, mirror::Mirror};
use semel_mirror::catalog::{
    groups::{Group, Groups, Offsets, Partitions, Topics},
    kept,
    offsets::Committed,
    owners::{Owner, sums},
    selection::Selection,
};
use semel_model::{LeaderEpoch, Offset};

use super::{
    BATCH, Side,
    coordinators::{Coordinators, Route, unless},
    metadata_of, together,
};
use crate::kafka_client::Target;

#[derive(Clone, Debug, Default)]
pub(super) struct Listed {
    /// `classic`, `consumer`, `streams` or `share`; empty before Kafka 3.8.
    pub(super) group_type: String,
    pub(super) is_share: bool,
    pub(super) has_members: bool,
}

/// All offsets of one group.
#[derive(Debug, Default)]
pub(super) struct GroupOffsets {
    pub(super) route: Route,
    pub(super) offsets: Offsets,
    /// Where the offset has the mark of a copy.
    pub(super) marked: Partitions,
    /// The topics with an offset that could not be read.
    pub(super) failed: BTreeMap<String, ErrorCode>,
}

impl GroupOffsets {
    /// With what the list of groups says about it.
    pub(super) fn of(&self, listed: Option<&Listed>) -> Group<'_> {
        let (has_members, is_share) =
            listed.map_or((false, false), |group| (group.has_members, group.is_share));
        Group { offsets: &self.offsets, marked: &self.marked, has_members, is_share }
    }
}

type Fetched = BTreeMap<String, Result<GroupOffsets, ErrorCode>>;

impl Coordinators<'_> {
    /// Errors: the list of groups may be incomplete.
    pub(crate) async fn read_groups(self, name: &str, mirror: &Mirror) -> Result<Groups, String> {
        self.read(name, mirror, false).await
    }

    /// All groups that read the mirror's topics, whether it selects them or not, and as if none were tied to them.
    pub(super) async fn read_bystanders(self, name: &str, mirror: &Mirror) -> Result<Groups, String> {
        self.read(name, mirror, true).await
    }

    async fn read(self, name: &str, mirror: &Mirror, is_all: bool) -> Result<Groups, String> {
        let (selection, leaders) = (Selection::of(&mirror.spec)?, self.offsets_leaders().await?);
        let listed = self.list_groups().await?;
        if leaders.is_some() && leaders != self.offsets_leaders().await? {
            return Err("a group coordinator of the source moved while its groups were listed".to_owned());
        }
        // Where an offline coordinator cannot be seen, asking for the groups that were copied earlier reveals it.
        let mut known = BTreeMap::new();
        if self.side == Side::Source && leaders.is_none() {
            known = Coordinators { side: Side::Here, ..self }.list_groups().await?;
            known.retain(|id, group| !group.is_share && !listed.contains_key(id));
        }
        // One that has moved with another mirror needs its offsets when these topics are copied anew.
        let image = self.node.image();
        let keepers = BTreeSet::from_iter(
            kept::waiting(&image, name).filter(|_| self.side == Side::Source).map(str::to_owned),
        );
        let is_guest =
            |id: &str| self.side == Side::Source && self.is_here(&image, id) || keepers.contains(id);
        let wanted =
            listed.iter().chain(&known).filter(|(id, _)| is_all || selection.has_group(id) || is_guest(id));
        let wanted = Vec::from_iter(wanted.map(|(id, group)| (id.as_str(), group.is_share)));
        let fetched = self.fetch_offsets(&wanted, true).await?;
        let (image, mut groups) = (self.node.image(), Groups::default());
        let topics = Topics::of(&image, name);
        let untied = Topics { own: BTreeSet::new(), shared: topics.own.clone(), finished: BTreeSet::new() };
        for (id, result) in fetched {
            let (group, is_selected) = (listed.get(&id), !is_all && selection.has_group(&id));
            match result {
                Err(_) if !is_selected && !is_all => {}
                Err(ErrorCode::GroupAuthorizationFailed) => groups.denied.extend(group.map(|_| id)),
                Err(_) => groups.unstable.push(id),
                Ok(found) => {
                    let owner = Owner::of(&image, self.source_id(), &id);
                    let unreadable = Vec::from_iter(found.failed.keys().map(String::as_str));
                    if is_selected
                        || is_all
                        || keepers.contains(&id)
                        || owner.as_ref().is_some_and(|owner| owner.is_still_here(&sums(&found.offsets)))
                    {
                        let topics = if is_selected { &topics } else { &untied };
                        groups.add((self.side, topics), &id, owner.as_ref(), found.of(group), &unreadable);
                    }
                }
            }
        }
        for id in image
            .configured_groups()
            .filter(|id| !is_all && (self.is_here(&image, id) || keepers.contains(*id)))
        {
            match self.side {
                Side::Source => groups.add_kept(id, &topics, kept::positions(&image, id)),
                Side::Here => kept::of(&image, id).for_each(|kept| groups.add_kept_copies(id, kept)),
            }
        }
        Ok(groups)
    }

    pub(super) async fn list_groups(self) -> Result<BTreeMap<String, Listed>, String> {
        let mut groups = BTreeMap::new();
        for list in self.call_all(0..=5, ListGroupsRequest::default()).await? {
            let listed = unless(list.error_code, list.groups)
                .map_err(|code| format!("cannot list the groups {}: {code}", self.side))?;
            for one in listed {
                let group = Listed {
                    group_type: one.group_type.to_ascii_lowercase(),
                    is_share: one.group_type.eq_ignore_ascii_case("share"),
                    // If the state is not reported, members show when a commit is refused.
                    has_members: !["", "Empty", "Dead"]
                        .iter()
                        .any(|state| one.group_state.eq_ignore_ascii_case(state)),
                };
                groups.insert(one.group_id.to_string(), group);
            }
        }
        Ok(groups)
    }

    /// A result for each group, which is given with whether it is a share group.
    pub(super) async fn fetch_offsets(
        self,
        groups: &[(&str, bool)],
        require_stable: bool,
    ) -> Result<Fetched, String> {
        let ids = Vec::from_iter(groups.iter().map(|(id, _)| *id));
        let routes = self.locate(CoordinatorKind::Group, &ids).await?;
        let (mut results, mut by_route) = (Fetched::new(), BTreeMap::<_, Vec<&str>>::new());
        for (&(id, is_share), route) in groups.iter().zip(routes) {
            // It stays an error unless a response has the group.
            results.insert(id.to_owned(), route.and(Err(ErrorCode::UnknownServerError)));
            if let Ok(route) = route {
                by_route.entry((route, is_share)).or_default().push(id);
            }
        }
        let size = if self.supports(ApiKey::OffsetFetch, 8).await? { BATCH } else { 1 };
        let mut calls = Vec::new();
        for (&(route, is_share), ids) in &by_route {
            for ids in ids.chunks(size) {
                calls.push(async move {
                    match (is_share, size) {
                        (true, _) => self.fetch_shares(route, ids).await,
                        (false, 1) => self.fetch_one(route, ids[0], require_stable).await,
                        (false, _) => self.fetch_several(route, ids, require_stable).await,
                    }
                });
            }
        }
        for fetched in together(self.requests_max(), calls).await {
            for (id, result) in fetched? {
                results.entry(id).and_modify(|slot| *slot = result);
            }
        }
        Ok(results)
    }

    /// The topics of these groups that the source has deleted, or created again. Offsets from here mean nothing there.
    pub(super) async fn replaced_topics(self, groups: &Groups) -> Result<BTreeSet<String>, String> {
        let read = groups.offsets.values().flat_map(Offsets::keys).map(|(topic, _)| topic.clone());
        let names = Vec::from_iter(BTreeSet::from_iter(read));
        let (metadata, image) = (metadata_of(self.cluster, Some(&names)).await?, self.node.image());
        let is_replaced = |name: &String| {
            let copy = image.topic_by_name(name).and_then(|topic| image.mirrored(topic.id));
            let original = groups.originals.get(name).copied().or(copy.map(|copy| copy.source_id));
            metadata.topics.get(name).zip(original).is_some_and(|(there, original)| {
                there.error == ErrorCode::UnknownTopicOrPartition
                    || !there.id.is_zero() && !original.is_zero() && there.id != original
            })
        };
        Ok(names.into_iter().filter(is_replaced).collect())
    }

    /// The partitions of the source's offsets topic, unless it is hidden. Errors: one is offline, so no broker lists its groups.
    async fn offsets_leaders(self) -> Result<Option<Vec<Target>>, String> {
        if self.side == Side::Here {
            return Ok(None);
        }
        let names = [CoordinatorKind::Group.topic().to_owned()];
        let topic = metadata_of(self.cluster, Some(&names)).await?.topics.remove(&names[0]);
        let partitions = topic
            .filter(|topic| matches!(topic.error, ErrorCode::None | ErrorCode::UnknownTopicOrPartition))
            .map(|topic| topic.partitions);
        match partitions.iter().flatten().find(|one| one.leader < 0) {
            Some(one) => Err(format!(
                "cannot list the groups at the source: {}-{} has no leader",
                one.topic, one.partition
            )),
            None => Ok(partitions),
        }
    }

    async fn fetch_one(self, route: Route, id: &str, require_stable: bool) -> Result<Fetched, String> {
        let require_stable = require_stable && self.supports(ApiKey::OffsetFetch, 7).await?;
        let request =
            OffsetFetchRequest { group_id: id.into(), topics: None, require_stable, ..Default::default() };
        let response = self.call(route, id, 2..=7, request).await?;
        let rows = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|one| {
                (
                    topic.name.as_str(),
                    one.partition_index,
                    (one.committed_offset, one.committed_leader_epoch),
                    one.metadata.as_deref(),
                    one.error_code,
                )
            })
        });
        Ok([(id.to_owned(), gather(route, response.error_code, rows))].into())
    }

    async fn fetch_several(
        self,
        route: Route,
        ids: &[&str],
        require_stable: bool,
    ) -> Result<Fetched, String> {
        let groups = Vec::from_iter(ids.iter().map(|&id| OffsetFetchRequestGroup {
            group_id: id.into(),
            topics: None,
            ..Default::default()
        }));
        let response = self
            .call(route, ids[0], 8..=9, OffsetFetchRequest { groups, require_stable, ..Default::default() })
            .await?;
        let groups = response.groups.iter().map(|group| {
            let rows = group.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|one| {
                    (
                        topic.name.as_str(),
                        one.partition_index,
                        (one.committed_offset, one.committed_leader_epoch),
                        one.metadata.as_deref(),
                        one.error_code,
                    )
                })
            });
            (group.group_id.to_string(), gather(route, group.error_code, rows))
        });
        Ok(groups.collect())
    }

    async fn fetch_shares(self, route: Route, ids: &[&str]) -> Result<Fetched, String> {
        if !self.supports(ApiKey::DescribeShareGroupOffsets, 0).await? {
            return Ok(ids.iter().map(|&id| (id.to_owned(), Err(ErrorCode::UnsupportedVersion))).collect());
        }
        let groups = Vec::from_iter(
            ids.iter().map(|&id| DescribeShareGroupOffsetsRequestGroup { group_id: id.into(), topics: None }),
        );
        let response = self.call(route, ids[0], 0..=0, DescribeShareGroupOffsetsRequest { groups }).await?;
        let groups = response.groups.iter().map(|group| {
            let rows = group.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|one| {
                    (
                        topic.topic_name.as_str(),
                        one.partition_index,
                        (one.start_offset, -1),
                        None,
                        one.error_code,
                    )
                })
            });
            (group.group_id.to_string(), gather(route, group.error_code, rows))
        });
        Ok(groups.collect())
    }
}

/// A row is a topic, a partition, an offset with its leader epoch, its metadata and an error.
fn gather<'a>(
    route: Route,
    error: ErrorCode,
    rows: impl Iterator<Item = (&'a str, i32, (i64, i32), Option<&'a str>, ErrorCode)>,
) -> Result<GroupOffsets, ErrorCode> {
    let mut group = GroupOffsets { route, ..GroupOffsets::default() };
    for (topic, partition, (offset, epoch), metadata, error) in rows {
        if !error.is_none() {
            group.failed.insert(topic.to_owned(), error);
        } else if offset >= 0 {
            let metadata = metadata.unwrap_or_default().to_owned();
            group.marked.extend((epoch == LeaderEpoch::COPIED.0).then(|| (topic.to_owned(), partition)));
            group
                .offsets
                .insert((topic.to_owned(), partition), Committed { offset: Offset(offset), metadata });
        }
    }
    if error == ErrorCode::GroupIdNotFound { Ok(group) } else { unless(error, group) }
}

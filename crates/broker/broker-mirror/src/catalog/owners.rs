//! Stores where groups run. [`semel_mirror::catalog::owners`] has the rules.

use std::time::Duration;

use semel_broker_ops::RequestContext;
use semel_metadata::{
    ClusterImage,
    config::group::SEMEL_MIRROR_OWNER,
    mirror::{Mirror, Phase},
};
use semel_mirror::catalog::{
    groups::{CopyMode, Groups, common_ends},
    owners::{Owner, Sighting, Verdict, review, sums},
};
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use super::{BATCH, Coordinators, GroupCopier, Side, mirrored_names};
use crate::reports::Reports;

const WITHIN: Duration = Duration::from_secs(15);

impl Coordinators<'_> {
    /// Follows the groups that have moved by themselves. Returns those that run in both clusters.
    ///
    /// `groups` are the source's, read after `image` was taken.
    pub(crate) async fn review_owners(
        self,
        image: &ClusterImage,
        groups: &Groups,
        is_promoted: bool,
    ) -> Result<Vec<String>, String> {
        if groups.tied().next().is_none() {
            return Ok(Vec::new());
        }
        let here = Coordinators { side: Side::Here, ..self }.list_groups().await?;
        let (mut changes, mut split, current) = (Vec::new(), Vec::new(), self.node.image());
        // An offset in an open transaction is missing from the sums.
        for id in groups.tied().filter(|id| !groups.unstable.contains(id)) {
            let stored = Owner::of(image, self.source_id(), id);
            let seen = Sighting {
                source: &groups.sums[id],
                runs_at_source: groups.active.contains(id),
                runs_here: here.get(id).map(|group| group.has_members),
                is_promoted,
            };
            match review(stored.as_ref(), seen) {
                // Another mirror has moved it meanwhile.
                _ if stored != Owner::of(&current, self.source_id(), id) => {}
                Verdict::Keep => {}
                Verdict::Store(owner) => changes.push((id.as_str(), owner)),
                Verdict::Split => split.push(id.clone()),
            }
        }
        self.store_owners(&changes).await.map(|()| split)
    }

    /// Makes this side the owner of the groups that move to it. Bystanders stay where they are.
    pub(crate) async fn hand_over(self, groups: &Groups) -> Result<(), String> {
        let owner =
            |id| if self.side == Side::Here { Owner::Here(groups.sums[id].clone()) } else { Owner::Source };
        let mut changes = Vec::from_iter(groups.tied().map(|id| (id.as_str(), owner(id))));
        // The offsets that were just copied back must not pass for commits at the source.
        let image = self.node.image();
        let is_here = |id: &&String| matches!(Owner::of(&image, self.source_id(), id), Some(Owner::Here(_)));
        let carried = groups
            .bystanders
            .iter()
            .filter(|id| self.side == Side::Source && groups.offsets.contains_key(*id));
        let carried =
            Vec::from_iter(carried.filter(is_here).map(|id| (id.as_str(), groups.share_groups.contains(id))));
        let copies = self.fetch_offsets(&carried, false).await?;
        for (id, _) in carried {
            let copy = copies[id]
                .as_ref()
                .map_err(|code| format!("cannot read the offsets of {id} at the source: {code}"))?;
            changes.push((id, Owner::Here(sums(&copy.offsets))));
        }
        self.store_owners(&changes).await
    }

    /// Copies to the source how far groups have read here, before the mirror's topics are deleted with their offsets. Otherwise the next
    /// mirror of those topics would set the groups back.
    pub(crate) async fn keep_positions(self, name: &str, mirror: &Mirror) -> Result<(), String> {
        let (image, is_back) = (self.node.image(), mirror.phase == Phase::RolledBack);
        let is_here = |id: &str| matches!(Owner::of(&image, self.source_id(), id), Some(Owner::Here(_)));
        if !is_back && !image.configured_groups().any(is_here) {
            return Ok(());
        }
        let mut groups = Coordinators { side: Side::Here, ..self }.read_groups(name, mirror).await?;
        let own = mirrored_names(&image, name);
        groups.offsets.retain(|id, offsets| {
            offsets.retain(|(topic, _), _| own.contains(topic.as_str()));
            !offsets.is_empty() && (is_back || is_here(id))
        });
        // So that none that runs at the source is set back, or counts as an obstacle.
        groups.bystanders = groups.offsets.keys().cloned().collect();
        let ends = common_ends(&image, name, &Reports::gather(self.node, &image, name).await.partitions);
        GroupCopier::default().copy(self, &groups, &ends, CopyMode::Follow).await?;
        self.hand_over(&groups).await
    }

    async fn store_owners(self, owners: &[(&str, Owner)]) -> Result<(), String> {
        let (image, source) = (self.node.image(), self.source_id());
        let changed =
            owners.iter().filter(|(id, owner)| Owner::of(&image, source, id).as_ref() != Some(owner));
        // A group's id can be empty, and the name of a resource cannot.
        let resources =
            Vec::from_iter(changed.filter(|(id, _)| !id.is_empty()).map(|(id, owner)| Resource {
                r#type: ResourceType::Group.into(),
                name: (*id).to_owned(),
                changes: vec![Change {
                    name: SEMEL_MIRROR_OWNER.name().to_owned(),
                    value: owner.setting(&image, source, id),
                    operation: Operation::Set.into(),
                }],
                ..Default::default()
            }));
        for some in resources.chunks(BATCH) {
            let results = self
                .node
                .ops
                .admin
                .alter_configs(RequestContext::broker(), some.to_vec(), false, WITHIN)
                .await;
            if let Some((resource, Err(failure))) =
                some.iter().zip(results).find(|(_, result)| result.is_err())
            {
                return Err(format!("cannot store where group {} runs: {failure}", resource.name));
            }
        }
        Ok(())
    }
}

//! Stores where groups run. [`semel_mirror::catalog::owners`] has the rules.

use std::time::Duration;

use semel_broker_ops::RequestContext;
use semel_metadata::{ClusterImage, group_notes::GroupNote};
use semel_mirror::catalog::{
    groups::{Groups, Offsets},
    kept,
    owners::{Owner, Survey, Verdict},
};
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use super::{BATCH, Coordinators, Side, mirrored_names};

const WITHIN: Duration = Duration::from_secs(15);

impl Coordinators<'_> {
    /// Follows the groups that have moved by themselves. Returns those that run in both clusters.
    ///
    /// `groups` are the source's, read after `image` was taken.
    pub(crate) async fn review_owners(
        self,
        image: &ClusterImage,
        name: &str,
        groups: &Groups,
        is_promoted: bool,
    ) -> Result<Vec<String>, String> {
        let (survey, owner) =
            (Survey::new(image, name, groups, is_promoted), |id| Owner::of(image, self.source_id(), id));
        let ids = groups.tied().map(String::as_str).filter(|id| survey.may_change(id, owner(id).as_ref()));
        let ids = Vec::from_iter(ids.map(|id| (id, groups.share_groups.contains(id))));
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let local = Coordinators { side: Side::Here, ..self };
        let (listed, fetched) = (local.list_groups().await?, local.fetch_offsets(&ids, false).await?);
        let (mut changes, mut split, current) = (Vec::new(), Vec::new(), self.node.image());
        for (id, _) in ids {
            let (Ok(here), stored) = (&fetched[id], owner(id)) else { continue };
            match survey.review(id, stored.as_ref(), listed.get(id).map(|group| here.of(Some(group)))) {
                // Another mirror has moved it meanwhile.
                _ if stored != Owner::of(&current, self.source_id(), id) => {}
                Verdict::Keep => {}
                Verdict::Store(owner) => changes.push((id, owner)),
                Verdict::Split => split.push(id.to_owned()),
            }
        }
        self.store_owners(&changes).await.map(|()| split)
    }

    /// Makes this side the owner of the groups that move to it. Bystanders stay where they are.
    pub(crate) async fn hand_over(self, groups: &Groups) -> Result<(), String> {
        let carried = groups
            .bystanders
            .iter()
            .filter(|id| self.side == Side::Source && groups.offsets.contains_key(*id));
        let carried = Vec::from_iter(carried.map(|id| (id.as_str(), groups.share_groups.contains(id))));
        let fetched = self.fetch_offsets(&carried, false).await?;
        let (image, mut changes, unread) = (self.node.image(), Vec::new(), Offsets::new());
        for id in groups.offsets.keys() {
            let there = match fetched.get(id) {
                Some(Err(code)) => {
                    return Err(format!("cannot read the offsets of {id} at the source: {code}"));
                }
                Some(Ok(there)) => &there.offsets,
                None => &unread,
            };
            let stored = Owner::of(&image, self.source_id(), id);
            let owner = Owner::after_move(self.side, groups, id, stored.as_ref(), there);
            changes.extend(owner.map(|owner| (id.as_str(), owner)));
        }
        self.store_owners(&changes).await
    }

    async fn store_owners(self, owners: &[(&str, Owner)]) -> Result<(), String> {
        let (image, source) = (self.node.image(), self.source_id());
        let changed =
            owners.iter().filter(|(id, owner)| Owner::of(&image, source, id).as_ref() != Some(owner));
        let values = changed.map(|(id, owner)| (*id, owner.note(&image, source, id)));
        self.store(values.collect()).await
    }

    /// Stores the groups' offsets on `topics`, before those are deleted.
    pub(super) async fn keep(self, groups: &Groups, topics: &[&str]) -> Result<(), String> {
        let image = self.node.image();
        let here = groups.offsets.iter().filter(|(id, _)| !groups.share_groups.contains(*id));
        let values = here.map(|(id, offsets)| (id.as_str(), kept::note(&image, id, topics, offsets)));
        self.store(values.collect()).await
    }

    /// Forgets the positions that were [kept](Self::keep) for a mirror's topics, once the group runs at the source, or has its offsets here again.
    ///
    /// `groups` are the source's.
    pub(crate) async fn forget_kept(self, name: &str, groups: &Groups) -> Result<(), String> {
        let image = self.node.image();
        let own = mirrored_names(&image, name);
        let ids = Vec::from_iter(kept::waiting(&image, name).map(|id| (id, false)));
        if ids.is_empty() {
            return Ok(());
        }
        let (fetched, mut values) =
            (Coordinators { side: Side::Here, ..self }.fetch_offsets(&ids, false).await?, Vec::new());
        for (id, _) in ids {
            let Ok(here) = &fetched[id] else { continue };
            let mut missing = kept::positions(&image, id);
            let (wanted, has_left) = (
                groups.offsets.get(id),
                groups.active.iter().any(|one| one == id) && !self.is_here(&image, id),
            );
            missing.retain(|partition, _| {
                let both = here.offsets.get(partition).zip(wanted.and_then(|wanted| wanted.get(partition)));
                !has_left
                    && both
                        .is_none_or(|(here, wanted)| here.offset < wanted.offset && !self.is_here(&image, id))
            });
            let done = Vec::from_iter(
                kept::of(&image, id)
                    .map(|kept| kept.topic)
                    .filter(|topic| own.contains(topic) && missing.keys().all(|(one, _)| one != topic)),
            );
            values.extend((!done.is_empty()).then(|| (id, kept::note(&image, id, &done, &Offsets::new()))));
        }
        self.store(values).await
    }

    pub(crate) fn is_here(self, image: &ClusterImage, id: &str) -> bool {
        matches!(Owner::of(image, self.source_id(), id), Some(Owner::Here(_)))
    }

    /// Gives each group its note.
    async fn store(self, values: Vec<(&str, GroupNote)>) -> Result<(), String> {
        // A group's id can be empty, and the name of a resource cannot.
        let resources =
            Vec::from_iter(values.into_iter().filter(|(id, _)| !id.is_empty()).map(|(id, note)| {
                let value = note.to_string();
                let operation = if value.is_empty() { Operation::Delete } else { Operation::Set };
                Resource {
                    r#type: ResourceType::Group.into(),
                    name: id.to_owned(),
                    changes: vec![Change {
                        name: note.setting().to_owned(),
                        value,
                        operation: operation.into(),
                    }],
                    ..Default::default()
                }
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
                return Err(format!(
                    "cannot set {} for group {}: {failure}",
                    resource.changes[0].name, resource.name
                ));
            }
        }
        Ok(())
    }
}

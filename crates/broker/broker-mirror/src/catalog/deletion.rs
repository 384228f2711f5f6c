//! What the deletion of a mirror means for groups, and for the other mirrors of its source.

use semel_metadata::mirror::{Mirror, Phase};
use semel_mirror::catalog::{
    groups::{CopyMode, Groups, GroupsCopied, Offsets, common_ends},
    owners::{Owner, siblings, topics_owned_by},
    selection::Selection,
    some_of,
};

use super::{Coordinators, GroupCopier, Side, mirrored_names};
use crate::reports::Reports;

impl Coordinators<'_> {
    /// Copies to the source how far groups have read here, before the mirror's topics are deleted with their offsets. Otherwise the next
    /// mirror of those topics would set the groups back. Returns what it does, as [`Self::side_effects`].
    pub(crate) async fn keep_positions(
        self,
        name: &str,
        mirror: &Mirror,
        mode: CopyMode,
    ) -> Result<Vec<String>, String> {
        if mirror.spec.paused || !matches!(mirror.phase, Phase::Copying | Phase::RolledBack) {
            return Ok(Vec::new());
        }
        let (groups, image) = (self.readers(name, mirror).await?, self.node.image());
        let ends = common_ends(&image, name, &Reports::gather(self.node, &image, name).await.partitions);
        let GroupsCopied { carried, blocked, returned, .. } =
            GroupCopier::default().copy(self, &groups, &ends, mode).await?;
        if !blocked.is_empty() {
            return Err(format!("these have members there: {}", some_of(blocked)));
        }
        if mode != CopyMode::DryRun {
            self.hand_over(&groups).await?;
        }
        let effects = [
            ("copy the offsets of these groups to the source", carried),
            ("lose how far these groups have read here, because they belong to the source", returned),
        ];
        let effects = effects.into_iter().filter(|(_, ids)| !ids.is_empty());
        Ok(effects.map(|(text, ids)| format!("{text}: {}", some_of(ids))).collect())
    }

    /// What the deletion does besides copying offsets. Each completes "this will …". It does not need the source.
    pub(crate) async fn side_effects(
        self,
        name: &str,
        mirror: &Mirror,
        deletes_topics: bool,
    ) -> Result<Vec<String>, String> {
        let (image, mut effects) = (self.node.image(), Vec::new());
        let mut add = |text: String, names: Vec<&str>| {
            effects.extend((!names.is_empty()).then(|| format!("{text}: {}", some_of(names))))
        };
        if !deletes_topics {
            let groups = Coordinators { side: Side::Here, ..self }.read_bystanders(name, mirror).await?;
            let is_there =
                |id: &&str| matches!(Owner::of(&image, self.source_id(), id), Some(Owner::Source(_)));
            let there = groups.offsets.keys().map(String::as_str).filter(is_there);
            add(
                "stop copying the offsets of groups that still read its topics at the source".to_owned(),
                there.collect(),
            );
            return Ok(effects);
        }
        if mirror.spec.paused {
            let groups = self.readers(name, mirror).await?;
            let moved_on = groups.offsets.keys().map(String::as_str).filter(|id| groups.has_progress(id));
            add(
                "lose how far these groups have read here, because the mirror is paused".to_owned(),
                moved_on.collect(),
            );
        }
        for (sibling, other) in siblings(&image, name) {
            let selection = Selection::of(&other.spec)?;
            let taken = mirrored_names(&image, name)
                .into_iter()
                .filter(|topic| other.phase.precedes_cutover() && selection.has_topic(topic));
            add(
                format!(
                    "leave topics to mirror {sibling}, unless you first change its --topics or --exclude"
                ),
                taken.collect(),
            );
        }
        Ok(effects)
    }

    /// The groups that may stay here while the topics are copied anew. None can without another wave's topics to write to.
    async fn readers(self, name: &str, mirror: &Mirror) -> Result<Groups, String> {
        let image = self.node.image();
        if topics_owned_by(&image, Side::Here).is_empty() {
            return Ok(Groups::default());
        }
        let mut groups = Coordinators { side: Side::Here, ..self }.read_bystanders(name, mirror).await?;
        if !groups.unstable.is_empty() || groups.offsets.values().any(Offsets::is_empty) {
            return Err("some are committing offsets at the moment".to_owned());
        }
        let is_untouched =
            |id: &&String| !groups.has_progress(id) && Owner::of(&image, self.source_id(), id).is_none();
        for id in Vec::from_iter(groups.offsets.keys().filter(is_untouched).cloned()) {
            groups.offsets.remove(&id);
        }
        Ok(groups)
    }
}

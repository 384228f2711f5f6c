//! What the deletion of a mirror or of its copies means for groups, and for the other mirrors of its source.

use std::{collections::BTreeSet, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, Phase},
};
use semel_mirror::catalog::{
    deletion::Deletion,
    groups::{CopyMode, Groups, GroupsCopied, Offsets, common_ends},
    owners::{Owner, siblings, topics_owned_by},
    selection::Selection,
    some_of,
};
use tokio::time::timeout;

use super::{Coordinators, GroupCopier, Side, mirrored_names};
use crate::{kafka_client::Cluster, node::Node, reports::Reports};

const WITHIN: Duration = Duration::from_secs(20);

/// What is deleted.
#[derive(Clone, Copy)]
pub(crate) enum Doomed<'a> {
    /// The mirror with all its copies. The operator is shown the [`Coordinators::side_effects`] first.
    Mirror,
    /// These copies, which the mirror then makes anew.
    Topics(&'a BTreeSet<&'a str>),
}

/// Copies to the source how far groups have read here, before copies are deleted with their offsets. Returns what it does, as
/// [`Coordinators::side_effects`]. Errors: a group would be set back.
pub(crate) async fn keep_positions(
    node: &Node,
    (name, mirror): (&str, &Mirror),
    doomed: Doomed<'_>,
    mode: CopyMode,
) -> Result<Vec<String>, String> {
    let cluster = &Cluster::new(node.endpoint(&mirror.spec, Some(&mirror.source_cluster_id)));
    let source = Coordinators { node, cluster, side: Side::Source };
    let kept = timeout(WITHIN, Box::pin(source.keep_positions(name, mirror, doomed, mode))).await;
    kept.unwrap_or_else(|_| Err("a cluster did not answer in time".to_owned())).map_err(|why| {
        format!(
            "groups would read records again, because the source cannot be told how far they are: {why}; \
             to go on anyway, note their offsets on these topics and delete them, as with kafka-consumer-groups.sh --delete-offsets"
        )
    })
}

/// Before that, no application can have moved with its output, and what reads here may be a trial.
fn has_any_topic_moved(image: &ClusterImage, mirror: &Mirror) -> bool {
    !mirror.phase.precedes_cutover() || !topics_owned_by(image, Side::Here).is_empty()
}

impl Coordinators<'_> {
    async fn keep_positions(
        self,
        name: &str,
        mirror: &Mirror,
        doomed: Doomed<'_>,
        mode: CopyMode,
    ) -> Result<Vec<String>, String> {
        let image = self.node.image();
        let (all, is_wave) = (mirrored_names(&image, name), has_any_topic_moved(&image, mirror));
        let topics = match doomed {
            _ if mirror.phase.is_writable() => return Ok(Vec::new()),
            Doomed::Topics(topics) => topics,
            Doomed::Mirror if is_wave => &all,
            Doomed::Mirror => return Ok(Vec::new()),
        };
        let mut groups = self.readers(name, mirror).await?;
        groups.offsets.retain(|_, offsets| offsets.keys().any(|(topic, _)| topics.contains(topic.as_str())));
        let replaced = match groups.offsets.is_empty() {
            true => BTreeSet::new(),
            // A source that does not answer matters only if there are readers.
            false => timeout(WITHIN / 4, self.replaced_topics(&groups))
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or_default(),
        };
        let topics = &topics.iter().copied().filter(|topic| !replaced.contains(*topic)).collect();
        let is_here = |id: &&str| is_wave && self.is_here(&image, id);
        let moved = &groups.offsets.keys().map(String::as_str).filter(is_here).collect();
        let deletion = Deletion { topics, groups: &groups, moved };
        let readers = deletion.readers(!is_wave);
        let keep = async {
            let is_due = is_wave && mode != CopyMode::DryRun;
            if is_due { self.keep(&groups, &Vec::from_iter(topics.iter().copied())).await } else { Ok(()) }
        };
        let obstacle = match mirror.phase {
            _ if !is_wave => Some("no topic has moved here, so these may be trials"),
            _ if mirror.spec.paused => Some("the mirror is paused, and these have read here"),
            Phase::Copying | Phase::RolledBack => None,
            _ => Some("the mirror is moving its topics, and these have read here"),
        };
        match obstacle {
            Some(_) if readers.is_empty() => return keep.await.map(|()| Vec::new()),
            Some(why) => return Err(format!("{why}: {}", some_of(readers))),
            None => {}
        }
        let ends = common_ends(&image, name, &Reports::gather(self.node, &image, name).await.partitions);
        deletion.check(&ends)?;
        let copied = async {
            let copied = GroupCopier::default().copy(self, &groups, &ends, mode).await?;
            if !copied.blocked.is_empty() {
                return Err(format!("these have members there: {}", some_of(copied.blocked)));
            }
            if !copied.unsupported.is_empty() {
                return Err(format!("it has no share groups for these: {}", some_of(copied.unsupported)));
            }
            if mode != CopyMode::DryRun {
                self.hand_over(&groups).await?;
            }
            Ok(copied)
        };
        let GroupsCopied { carried, returned, .. } = match timeout(WITHIN / 2, copied)
            .await
            .unwrap_or_else(|_| Err("it did not answer in time".to_owned()))
        {
            Ok(copied) => copied,
            // The source may be gone for good.
            Err(_) if readers.is_empty() => GroupsCopied::default(),
            Err(why) => return Err(format!("{why} (these have read here: {})", some_of(readers))),
        };
        keep.await?;
        let effects = [
            ("copy the offsets of these groups to the source", carried),
            (
                "drop the groups' offsets on these topics, which the source has deleted or recreated",
                Vec::from_iter(replaced),
            ),
            ("lose how far these groups have read here, because they belong to the source", returned),
        ];
        let effects = effects.into_iter().filter(|(_, ids)| !ids.is_empty());
        Ok(effects.map(|(text, ids)| format!("{text}: {}", some_of(ids))).collect())
    }

    /// What a mirror's deletion does besides copying offsets. Each completes "this will …". It does not need the source.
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
        let groups = &Coordinators { side: Side::Here, ..self }.read_bystanders(name, mirror).await?;
        if !deletes_topics {
            let is_there =
                |id: &&str| matches!(Owner::of(&image, self.source_id(), id), Some(Owner::Source(_)));
            let there = groups.offsets.keys().map(String::as_str).filter(is_there);
            add(
                "stop copying the offsets of groups that still read its topics at the source".to_owned(),
                there.collect(),
            );
            return Ok(effects);
        }
        let topics = &mirrored_names(&image, name);
        if !has_any_topic_moved(&image, mirror) {
            add(
                "lose how far these groups have read here, as their offsets at the source stay".to_owned(),
                Deletion { topics, groups, moved: &BTreeSet::new() }.readers(true),
            );
        }
        for (sibling, other) in siblings(&image, name) {
            let selection = Selection::of(&other.spec)?;
            let taken = topics
                .iter()
                .copied()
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

    /// The groups that may stay here while the topics are copied anew.
    async fn readers(self, name: &str, mirror: &Mirror) -> Result<Groups, String> {
        let image = self.node.image();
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

//! The topics, settings and ACLs that a mirror copies.

use std::{collections::BTreeSet, sync::Arc};

use semel_metadata::{
    Configs, Record,
    acl::Acl,
    config::topic::CLEANUP_POLICY,
    marks::Mark,
    mirror::{MirroredTopic, SourceTopic},
    replication::FactorOrigin,
};
use semel_model::{LeaderEpoch, TopicId, TopicName};
use semel_rsm::Ctx;

use super::edit;
use crate::{
    error::Error,
    machine::{Changes, Control},
    ops::{
        alter_acls::ACLS_MAX,
        alter_configs::{AlterResource, ConfigOperation, ResourceRef, alter},
        budget::Budget,
        create_partitions::{WiderTopic, widen},
        create_topics::NewTopic,
    },
    random::Random,
};

impl Control {
    /// Returns why some could not be created or changed.
    pub(super) fn sync_topics(
        &self,
        changes: &mut Changes<'_>,
        ctx: &Ctx,
        mirror: &str,
        topics: &[SourceTopic],
    ) -> Vec<String> {
        let (mut random, mut budget) = (Random::new(ctx.entropy), self.partition_budget());
        let refusal = |topic: &SourceTopic| {
            let synced = match changes
                .image()
                .topic_by_name(&topic.name)
                .map(|known| (known.id, known.partition_count()))
            {
                None => self.create_copy(changes, (&mut random, &mut budget), mirror, topic),
                Some(known) => update_copy(changes, (&mut random, &mut budget), mirror, topic, known),
            };
            synced.err().map(|error| format!("topic {}: {error}", topic.name))
        };
        topics.iter().filter_map(refusal).collect()
    }

    fn create_copy(
        &self,
        changes: &mut Changes<'_>,
        (random, budget): (&mut Random, &mut Budget),
        mirror: &str,
        topic: &SourceTopic,
    ) -> Result<(), Error> {
        if TopicName::new(&topic.name)?.is_internal() {
            return Err(Error::InvalidTopicException("an internal topic cannot be mirrored".to_owned()));
        }
        let new = NewTopic {
            name: topic.name.clone(),
            partitions: Some(topic.partitions),
            replication_factor: Some(topic.replication_factor),
            configs: topic
                .configs
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
            assignments: Vec::new(),
        };
        let id = self.create_topic(changes, random, budget, &new)?.id;
        if changes.image().mirror(mirror).is_some_and(|mirror| mirror.spec.replication_factor == 0)
            && changes.image().factor_origin(id).is_some()
        {
            changes.push(Record::Mark(Mark::Factor(id, FactorOrigin::Default)));
        }
        let mirrored = MirroredTopic {
            mirror: Some(mirror.into()),
            source_id: topic.id,
            configs: topic.configs.clone(),
            is_compacted: is_compacted(&topic.configs),
            stopped: None,
            needs_recheck: false,
            progress: Vec::new(),
            cut_offsets: Vec::new(),
            cut_epoch: LeaderEpoch::NONE,
        };
        changes.push(Record::MirroredTopic(id, Arc::new(mirrored)));
        Ok(())
    }
}

fn update_copy(
    changes: &mut Changes<'_>,
    (random, budget): (&mut Random, &mut Budget),
    mirror: &str,
    topic: &SourceTopic,
    (id, partitions): (TopicId, i32),
) -> Result<(), Error> {
    let is_copy = |known: &&MirroredTopic| match known.mirror.as_deref() {
        Some(of) => of == mirror && [topic.id, TopicId::ZERO].contains(&known.source_id),
        // Restored from the trash after its mirror was deleted.
        None => known.cut_offsets.is_empty() && known.source_id == topic.id && topic.id != TopicId::ZERO,
    };
    let Some(copied) = changes.image().mirrored(id).filter(is_copy).map(|known| known.configs.clone()) else {
        return Err(Error::InvalidRequest("another topic in this cluster has its name".to_owned()));
    };
    let gone = copied.keys().filter(|name| !topic.configs.contains_key(*name));
    let set = topic.configs.iter().filter(|(name, value)| copied.get(*name) != Some(*value));
    let operations = gone
        .map(|name| (name.to_string(), ConfigOperation::Delete))
        .chain(set.map(|(name, value)| (name.to_string(), ConfigOperation::Set(value.to_string()))));
    let resource = ResourceRef::Topic(topic.name.clone());
    alter(changes, &AlterResource { resource, changes: operations.collect(), replace: false }, true)?;
    edit(changes, id, |known| {
        (known.mirror, known.source_id, known.configs) =
            (Some(mirror.into()), topic.id, topic.configs.clone());
    });
    if topic.partitions > partitions {
        let wider = WiderTopic { name: topic.name.clone(), count: topic.partitions, assignments: Vec::new() };
        widen(changes, random, budget, &wider)?;
    }
    Ok(())
}

pub(super) fn is_compacted(configs: &Configs) -> bool {
    configs.get(CLEANUP_POLICY.name()).is_some_and(|policy| policy.contains("compact"))
}

/// Returns those that the mirror owns now. One that an operator created first is never the mirror's to delete.
pub(super) fn acls(
    changes: &mut Changes<'_>,
    mirror: &str,
    owned: &[Acl],
    wanted: Vec<Acl>,
) -> Result<Vec<Acl>, Error> {
    wanted.iter().try_for_each(Acl::validate).map_err(|why| Error::InvalidRequest(why.to_string()))?;
    let (image, owned) = (changes.image().clone(), BTreeSet::from_iter(owned));
    let others = || image.mirrors().filter(|(name, _)| &***name != mirror).map(|(_, other)| other);
    let shared: BTreeSet<_> = others().flat_map(|other| &other.acls).collect();
    // A mirror of this source that was cut over no longer follows it. This one keeps what has moved with that.
    let source = image.mirror(mirror).map(|own| &own.source_cluster_id);
    let following =
        others().filter(|other| other.phase.precedes_cutover() || Some(&other.source_cluster_id) != source);
    let needed: BTreeSet<_> = following.flat_map(|other| &other.acls).collect();
    let is_ours = |acl: &Acl| owned.contains(acl) || shared.contains(acl) || !image.acls().contains(acl);
    let wanted: BTreeSet<_> = wanted.into_iter().filter(is_ours).collect();
    for acl in owned.into_iter().filter(|acl| !wanted.contains(acl) && !needed.contains(acl)) {
        changes.push(Record::AclChange { acl: acl.clone(), deleted: true });
    }
    for acl in wanted.iter().filter(|acl| !image.acls().contains(acl)) {
        changes.push(Record::AclChange { acl: acl.clone(), deleted: false });
    }
    if changes.image().acls().len() > ACLS_MAX {
        return Err(Error::PolicyViolation(format!("the cluster would have more than {ACLS_MAX} ACLs")));
    }
    Ok(Vec::from_iter(wanted))
}

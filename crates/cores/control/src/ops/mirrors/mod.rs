//! Mirrors: their creation, their phases and their end. Brokers gather the evidence; here it is only checked to be current.

mod sync;

use std::{collections::BTreeMap, sync::Arc};

use semel_metadata::{
    ClusterImage, Partition, Record, Topic,
    marks::Mark,
    mirror::{ChangeMirror, Mirror, MirrorChange, MirrorSpec, MirroredTopic, Phase, Position, Progress},
};
use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Millis, ProducerId, TopicId, TopicName, lineage::Kept,
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
    ops::trash,
    random::Random,
};

const MIRRORS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;
/// Far above the ids of a cluster that counts from zero, and still exact in JSON.
const PRODUCER_IDS: std::ops::Range<u64> = 1 << 48..1 << 52;
/// A source with higher epochs must not use up those of this cluster.
const SOURCE_EPOCH_MAX: LeaderEpoch = LeaderEpoch(1 << 30);

/// A mirror has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedMirror {
    /// A node that has applied this has the change. It is the mirror's revision, if the change has made one.
    pub index: MetadataIndex,
    /// Why topics could not be created or changed.
    pub refusals: Vec<String>,
}

impl Control {
    /// Errors: [`Error::InvalidUpdateVersion`] if the request rests on outdated facts; [`Error::InvalidRequest`].
    pub(crate) fn change_mirror(&self, ctx: &Ctx, request: ChangeMirror) -> Result<Outcome<Self>, Error> {
        let ChangeMirror { name, revision, change } = request;
        let (mut changes, mut refusals) = (Changes::on(self, ctx), Vec::new());
        let before = self.image.mirror(&name).map(|mirror| &**mirror);
        let after = match (before, change) {
            (None, MirrorChange::Create(spec, source)) => {
                Some(create(&mut changes, ctx, &name, spec, source)?)
            }
            (None, _) => return Err(Error::InvalidRequest(format!("there is no mirror '{name}'"))),
            (Some(mirror), _) if revision.is_some_and(|revision| revision != mirror.revision) => {
                return Err(Error::InvalidUpdateVersion(format!("mirror '{name}' has changed meanwhile")));
            }
            (Some(mirror), change) => {
                self.changed(&mut changes, ctx, (&name, mirror), change, &mut refusals)?
            }
        };
        if after.as_ref() != before {
            changes.push(Record::Mirror(name.into(), after.map(Arc::new)));
        }
        let index = changes.index();
        Ok(changes.finish(false, Reply::ChangedMirror(ChangedMirror { index, refusals })))
    }

    fn changed(
        &self,
        changes: &mut Changes<'_>,
        ctx: &Ctx,
        (name, before): (&str, &Mirror),
        change: MirrorChange,
        refusals: &mut Vec<String>,
    ) -> Result<Option<Mirror>, Error> {
        use Phase::*;
        let (mut mirror, revision) = (before.clone(), MetadataIndex(ctx.position));
        match (change, before.phase) {
            (MirrorChange::Create(spec, source), Copying)
                if spec == mirror.spec && source == mirror.source_cluster_id => {}
            (MirrorChange::Create(..), _) => {
                return Err(Error::InvalidRequest(format!("mirror '{name}' already exists")));
            }
            (MirrorChange::Update(spec), _) => mirror.spec = spec,
            (MirrorChange::Delete(_), Copying | Promoting | RolledBack)
                if !mirror.fence.is_empty() && !mirror.spec.paused =>
            {
                return Err(Error::InvalidRequest(format!(
                    "mirror '{name}' has yet to remove the ACLs that shut the source's producers out: try again. If the source \
                     cannot be reached, pause the mirror first, and remove the DENY for User:* there yourself"
                )));
            }
            (MirrorChange::Delete(window), phase) => {
                return self.delete_mirror(changes, name, phase, window).map(|()| None);
            }
            (MirrorChange::SyncTopics(topics), Copying) => {
                *refusals = self.sync_topics(changes, ctx, name, &topics)
            }
            (MirrorChange::SyncAcls(acls), Copying) => {
                mirror.acls = sync::acls(changes, name, &before.acls, acls)?
            }
            (MirrorChange::Stop(id, epoch, reason), Copying | Promoting | CopyingBack | RollingBack) => {
                // A replaced leader knows only a part of the log.
                if self.image.partition(id).is_none_or(|state| state.leader_epoch != epoch) {
                    return Err(outdated());
                }
                if edit(changes, id.topic, |topic| _ = topic.stopped.get_or_insert(reason)) {
                    mirror.revision = revision;
                }
            }
            (MirrorChange::Retry, _) => {
                for (topic, _) in self.image.topics_of_mirror(name) {
                    if edit(changes, topic.id, |topic| topic.needs_recheck |= topic.stopped.take().is_some())
                    {
                        mirror.revision = revision;
                    }
                }
            }
            (MirrorChange::Checkpoint(positions), Copying | CopyingBack) => {
                for (topic, positions) in by_topic(&self.image, name, &positions) {
                    positions.inspect(|positions| {
                        _ = edit(changes, topic.id, |topic| checkpoint(topic, positions))
                    });
                }
            }
            (MirrorChange::Fence(acls), _) => mirror.fence = acls,
            (MirrorChange::Trouble(text), _) => mirror.trouble = Some(text).filter(|text| !text.is_empty()),
            (MirrorChange::Alarm(text), Promoted | CopyingBack) => mirror.alarm = Some(text),
            (MirrorChange::Enter(CopyingBack), Promoted) if mirror.is_forced || mirror.alarm.is_some() => {
                let why = mirror.alarm.as_deref().unwrap_or("its cutover was forced");
                return Err(Error::InvalidRequest(format!(
                    "mirror '{name}' cannot copy back with the same offsets: {why}"
                )));
            }
            (MirrorChange::Enter(to @ Promoting), Copying)
            | (MirrorChange::Enter(to @ Copying), Promoting)
            | (MirrorChange::Enter(to @ CopyingBack), Promoted | CopyingBack | RollingBack)
            | (MirrorChange::Enter(to @ RollingBack), CopyingBack) => mirror.phase = to,
            (MirrorChange::Force(evidence), Promoting) => {
                mirror = Mirror { phase: Forcing, is_forced: true, evidence, ..mirror }
            }
            (MirrorChange::Complete(positions, evidence), from @ (Promoting | Forcing | RollingBack)) => {
                for (topic, positions) in by_topic(&self.image, name, &positions) {
                    complete(changes, topic, &positions.ok_or_else(outdated)?, from)?;
                }
                let phase = if from == RollingBack { RolledBack } else { Promoted };
                mirror = Mirror { phase, evidence, trouble: None, ..mirror };
                mirror.spec.paused = false;
            }
            (_, phase) => {
                return Err(Error::InvalidRequest(format!(
                    "this is not possible while mirror '{name}' is {}",
                    phase.name()
                )));
            }
        }
        if (&mirror.spec, mirror.phase) != (&before.spec, before.phase) {
            mirror.revision = revision;
        }
        Ok(Some(mirror))
    }

    fn delete_mirror(
        &self,
        changes: &mut Changes<'_>,
        name: &str,
        phase: Phase,
        window: Option<Millis>,
    ) -> Result<(), Error> {
        let is_promoted = phase.is_writable() || phase == Phase::RollingBack;
        for (topic, _) in self.image.topics_of_mirror(name) {
            let why = match window {
                None if is_promoted => continue,
                Some(window) if !is_promoted => {
                    trash::delete(changes, topic.id, changes.now(), window);
                    continue;
                }
                None => "are read-only copies: use --delete-topics to delete them with it",
                Some(_) => "are promoted, and are not deleted with it: leave out --delete-topics",
            };
            return Err(Error::InvalidRequest(format!("the topics of mirror '{name}' {why}")));
        }
        self.bound_trash(changes);
        for topic in self.image.topics().chain(self.image.trash().map(|trashed| &trashed.topic)) {
            edit(changes, topic.id, |topic| _ = topic.mirror.take_if(|of| &**of == name));
        }
        Ok(())
    }
}

/// Errors: [`Error::PolicyViolation`] if only its mirror may change `what` of the topic.
pub(crate) fn check_is_writable(image: &ClusterImage, name: &str, what: &str) -> Result<(), Error> {
    match image.topic_by_name(name).and_then(|topic| image.read_only_phase(topic.id)) {
        None => Ok(()),
        Some(_) => Err(Error::PolicyViolation(format!(
            "topic '{name}' is a read-only mirror: change its {what} in the source cluster"
        ))),
    }
}

/// After a change of a topic's settings.
pub(crate) fn note_compaction(changes: &mut Changes<'_>, name: &str) {
    let topic = changes.image().topic_by_name(name);
    if let Some(id) = topic.filter(|topic| sync::is_compacted(&topic.configs)).map(|topic| topic.id) {
        edit(changes, id, |topic| topic.is_compacted = true);
    }
}

fn create(
    changes: &mut Changes<'_>,
    ctx: &Ctx,
    name: &str,
    spec: MirrorSpec,
    source_cluster_id: String,
) -> Result<Mirror, Error> {
    let image = changes.image();
    if name.len() > NAME_BYTES_MAX || TopicName::new(name).is_err() {
        return Err(Error::InvalidRequest(format!(
            "a mirror's name must have 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-'"
        )));
    }
    if image.mirrors().len() >= MIRRORS_MAX {
        return Err(Error::PolicyViolation(format!(
            "the cluster has {MIRRORS_MAX} mirrors, which is the limit"
        )));
    }
    // A producer that comes over without a restart keeps the id that the source gave it.
    if image.next_producer_id().0.unsigned_abs() < PRODUCER_IDS.start {
        let next =
            PRODUCER_IDS.start + Random::new(ctx.entropy).next() % (PRODUCER_IDS.end - PRODUCER_IDS.start);
        let next_producer_id = ProducerId(next as i64);
        changes.push(Record::ProducerIdBlock {
            broker: BrokerId::NONE,
            epoch: BrokerEpoch::NONE,
            next_producer_id,
        });
    }
    Ok(Mirror {
        spec,
        source_cluster_id,
        phase: Phase::Copying,
        revision: MetadataIndex(ctx.position),
        is_forced: false,
        trouble: None,
        alarm: None,
        acls: Vec::new(),
        fence: Vec::new(),
        evidence: Vec::new(),
    })
}

/// Each topic of a mirror, with its positions if all its current leaders have reported.
fn by_topic<'a>(
    image: &'a ClusterImage,
    name: &'a str,
    positions: &[Position],
) -> impl Iterator<Item = (&'a Topic, Option<Vec<Position>>)> + use<'a> {
    let reported: BTreeMap<_, _> =
        positions.iter().map(|one| ((one.partition, one.leader_epoch), *one)).collect();
    image.topics_of_mirror(name).map(move |(topic, _)| {
        (topic, topic.iter().map(|(id, state)| reported.get(&(id, state.leader_epoch)).copied()).collect())
    })
}

/// `compared` never falls, because compaction may have removed the tombstones below it.
fn checkpoint(topic: &mut MirroredTopic, positions: &[Position]) {
    let stored = |one: &Position| topic.progress_of(one.partition.partition).compared;
    let is_behind = positions.iter().any(|one| one.progress.compared < stored(one));
    let merged =
        |one: &Position| Progress { compared: stored(one).max(one.progress.compared), ..one.progress };
    topic.progress = positions.iter().map(merged).collect();
    topic.needs_recheck &= is_behind;
}

fn complete(
    changes: &mut Changes<'_>,
    topic: &Topic,
    positions: &[Position],
    from: Phase,
) -> Result<(), Error> {
    if from != Phase::Forcing
        && changes.image().mirrored(topic.id).is_some_and(|topic| topic.stopped.is_some())
    {
        return Err(outdated());
    }
    // A follower takes no batch of this epoch before it knows of the cutover.
    let epochs =
        positions.iter().flat_map(|one| [one.leader_epoch, one.source_leader_epoch.min(SOURCE_EPOCH_MAX)]);
    let leader_epoch = epochs.fold(LeaderEpoch::FIRST, Ord::max).next();
    edit(changes, topic.id, |topic| {
        (topic.stopped, topic.needs_recheck) = (None, false);
        topic.progress = positions.iter().map(|one| Progress { skipped: 0, ..one.progress }).collect();
        if from.precedes_cutover() {
            topic.cut_epoch = leader_epoch;
            topic.cut_offsets = positions.iter().map(|one| one.end).collect();
        }
    });
    // A reader that is further along has seen what was written after another cutover, which a restore has undone.
    let lineage = changes.image().lineage(topic.id);
    if from.precedes_cutover() && !lineage.former.is_empty() {
        let copied: Vec<_> = positions.iter().map(|one| Kept::up_to(one.end)).collect();
        changes.push(Record::Mark(Mark::Restored(topic.id, lineage.limited_to(&copied))));
    }
    for (id, state) in topic.iter().filter(|_| from.precedes_cutover()) {
        let next = Partition { leader_epoch, partition_epoch: state.partition_epoch.next(), ..state.clone() };
        changes.push(Record::PartitionState(next.to_state(id)));
    }
    Ok(())
}

/// Whether that has changed anything.
fn edit(changes: &mut Changes<'_>, id: TopicId, change: impl FnOnce(&mut MirroredTopic)) -> bool {
    let Some(before) = changes.image().mirrored(id) else { return false };
    let mut after = before.clone();
    change(&mut after);
    let has_changed = after != *before;
    if has_changed {
        changes.push(Record::MirroredTopic(id, Arc::new(after)));
    }
    has_changed
}

fn outdated() -> Error {
    Error::InvalidUpdateVersion("a topic or a leader has changed meanwhile".to_owned())
}

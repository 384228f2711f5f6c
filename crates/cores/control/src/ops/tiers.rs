//! Tiered storage: which topics may have it, and the changes that make uploads and deletions count.

use semel_metadata::{
    ClusterImage, ConfigResource, Configs, Record,
    config::{Effective, StaticConfigs, broker, resolve_broker, resolve_topic, topic::*},
    tier::{ChangeTiers, TierChange, TierPointer, is_on},
};
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, TopicId, TopicName, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
    ops::file_settings::setting,
};

/// What became of each change, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedTiers {
    /// False: it rests on outdated metadata.
    pub accepted: Vec<bool>,
    /// A node that has applied this has the changes.
    pub index: MetadataIndex,
}

impl Control {
    pub(crate) fn change_tiers(&self, ctx: &Ctx, request: ChangeTiers) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let mut accepted = Vec::with_capacity(request.changes.len());
        for (id, leader_epoch, change) in request.changes {
            let record = decide(changes.image(), id, (request.broker, leader_epoch), change);
            accepted.push(record.map(|record| changes.push(record)).is_some());
        }
        let reply = Reply::ChangedTiers(ChangedTiers { accepted, index: changes.index() });
        changes.finish(false, reply)
    }
}

fn decide(
    image: &ClusterImage,
    id: TopicPartition,
    (broker, leader_epoch): (BrokerId, LeaderEpoch),
    change: TierChange,
) -> Option<Record> {
    let now = image.tier(id);
    let leads =
        image.partition(id).is_some_and(|one| (one.leader, one.leader_epoch) == (Some(broker), leader_epoch));
    let next = match change {
        TierChange::Forget if now.is_some() && image.topic_or_trashed(id.topic).is_none() => None,
        TierChange::DeleteBefore(start) if leads => {
            // In restored metadata a new pointer is stale too: nobody has looked at the object store yet.
            Some(
                now.map_or(TierPointer::empty(start, MetadataIndex::ZERO), |now| {
                    now.clone().starting_at(start)
                }),
            )
        }
        TierChange::Move { from, to } if leads => {
            let configs = &image.topic(id.topic)?.configs;
            let is_copying =
                is_on(configs, REMOTE_STORAGE_ENABLE) && !is_on(configs, REMOTE_LOG_COPY_DISABLE);
            // The leader may have deleted what follows an upload that was under way when copying was turned off.
            let is_late = !is_copying
                && !to.is_empty()
                && now.is_some_and(|now| to.end > now.end)
                && !image.is_tier_stale(id);
            // Or it may have deleted local records since tiering was turned on again.
            let is_revoked = is_copying && to.manifest.is_none() && now.is_some_and(|now| !now.is_empty());
            let is_next = from == now.map_or(0, |now| now.sequence) && to.sequence > from;
            if is_late || is_revoked || !is_next || to.incarnation != image.incarnation() {
                return None;
            }
            let start = now.map_or(to.start, |now| now.start);
            Some(to.starting_at(start))
        }
        TierChange::Forget | TierChange::DeleteBefore(_) | TierChange::Move { .. } => return None,
    };
    Some(Record::Tier(id, next))
}

/// Applies `semel.remote.storage.default` to a new topic.
pub(crate) fn enable_by_default(changes: &mut Changes<'_>, id: TopicId) {
    let (image, key) = (changes.image(), REMOTE_STORAGE_ENABLE.name());
    if setting(image, broker::SEMEL_REMOTE_STORAGE_DEFAULT) == Some(true)
        && let Some(topic) = image.topic(id).filter(|topic| !topic.configs.contains_key(key))
        && check_settings(image, &topic.name, &topic.configs.update(key.into(), "true".into())).is_ok()
    {
        let resource = ConfigResource::Topic(topic.name.clone());
        changes.push(Record::ConfigChange { resource, key: key.into(), value: Some("true".into()) });
    }
}

/// Checks the `next` settings of a topic, which may be new. Errors: [`Error::InvalidConfig`].
pub(crate) fn check_settings(image: &ClusterImage, topic: &TopicName, next: &Configs) -> Result<(), Error> {
    let was_on = is_on(image.topic_configs(topic.as_str()), REMOTE_STORAGE_ENABLE);
    let refusal = if is_on(next, REMOTE_STORAGE_ENABLE) {
        let mut settings =
            image.brokers().map(|one| resolve_topic(image, one.id, &file_of(image, one.id), next));
        let obstacle = if was_on { None } else { obstacle(image, topic) };
        obstacle.or_else(|| settings.find_map(|one| conflict(&one)))
    } else {
        (was_on && !is_on(next, REMOTE_LOG_DELETE_ON_DISABLE)).then(|| {
            "turning remote.storage.enable off deletes the tiered records: confirm with remote.log.delete.on.disable=true, or keep \
             them and stop uploads with remote.log.copy.disable=true"
                .to_owned()
        })
    };
    refusal.map_or(Ok(()), |why| Err(Error::InvalidConfig(why)))
}

fn file_of(image: &ClusterImage, id: BrokerId) -> StaticConfigs {
    let file = image.file(semel_metadata::config::FileOwner::Broker(id)).into_iter().flatten();
    file.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// Why a topic cannot begin to be tiered.
fn obstacle(image: &ClusterImage, topic: &TopicName) -> Option<String> {
    let is_mirrored = |id| image.mirror_of(id).is_some() || image.read_only_phase(id).is_some();
    let why = if topic.is_internal() {
        "internal topics cannot be tiered".to_owned()
    } else if image.topic_by_name(topic.as_str()).is_some_and(|topic| is_mirrored(topic.id)) {
        "the topic belongs to a mirror: finish the cutover and delete the mirror first".to_owned()
    } else {
        image.brokers().find_map(|one| {
            let settings = resolve_broker(image, one.id, &file_of(image, one.id));
            if settings.value(broker::SEMEL_OBJECT_STORE_URL).is_empty() {
                return Some(format!("broker {} has no semel.object.store.url", one.id));
            }
            (!settings.value(broker::REMOTE_LOG_STORAGE_SYSTEM_ENABLE))
                .then(|| format!("broker {} has remote.log.storage.system.enable=false", one.id))
        })?
    };
    Some(format!("cannot set remote.storage.enable=true: {why}"))
}

/// Kafka's rules for the settings of a tiered topic.
fn conflict(settings: &Effective) -> Option<String> {
    if settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "compact") {
        return Some(
            "a topic cannot have both remote.storage.enable=true and cleanup.policy=compact".to_owned(),
        );
    }
    let limits = [
        (REMOTE_COPY_LAG_MS, LOCAL_RETENTION_MS, RETENTION_MS),
        (REMOTE_COPY_LAG_BYTES, LOCAL_RETENTION_BYTES, RETENTION_BYTES),
    ];
    limits.into_iter().find_map(|keys| {
        let [(lag_name, lag), (local_name, local), (total_name, total)] =
            [keys.0, keys.1, keys.2].map(|key| (key.name(), settings.value(key)));
        let local = if local == -2 { total.max(-1) } else { local };
        if local < -1 {
            Some(format!("{local_name} is {local}, and must be at least -2"))
        } else if lag < -1 {
            Some(format!("{lag_name} is {lag}, and must be at least -1"))
        } else if total >= 0 && !(0..=total).contains(&local) {
            Some(format!("{local_name} ({local}) must not keep more than {total_name} ({total})"))
        } else if local != total.max(-1) && settings.value(REMOTE_LOG_COPY_DISABLE) {
            Some(format!(
                "with remote.log.copy.disable=true, {local_name} must be -2 or equal to {total_name}"
            ))
        } else {
            (0..lag)
                .contains(&local)
                .then(|| format!("{lag_name} ({lag}) must not exceed {local_name} ({local})"))
        }
    })
}

//! The settings of share groups' dead-letter topics (KIP-1191).

use semel_model::TopicName;

use super::{
    Effective,
    broker::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX,
    group,
    topic::{CLEANUP_POLICY, ERRORS_DEADLETTERQUEUE_GROUP_ENABLE},
};
use crate::{ClusterImage, feature::SHARE_VERSION};

/// The level of `share.version` that brings dead letters, as in Kafka.
pub const SHARE_LEVEL: i16 = 2;

/// Whether the cluster's features allow dead letters.
#[must_use]
pub fn are_enabled(image: &ClusterImage) -> bool {
    image.feature(SHARE_VERSION) >= SHARE_LEVEL
}

/// The name of a group's dead-letter topic, which need not exist.
#[must_use]
pub fn topic_of<'a>(image: &'a ClusterImage, group: &str) -> Option<&'a str> {
    let name = image.group_configs(group).get(group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name())?;
    (!name.is_empty() && are_enabled(image)).then_some(name)
}

/// Checks the name of a dead-letter topic; with a broker's settings, also its prefix. Errors: what the name must be.
pub fn check_name(name: &str, broker: Option<&Effective>) -> Result<(), String> {
    TopicName::new(name).map_err(|why| format!("must be a topic's name: {why}"))?;
    if name.starts_with("__") {
        return Err("must not begin with __".to_owned());
    }
    let key = ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX;
    match broker.map(|settings| settings.value(key)) {
        Some(prefix) if !name.starts_with(&prefix) => {
            Err(format!("must begin with {prefix:?} ({})", key.name()))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks the settings of a dead-letter topic. Errors: why it takes no letters.
pub fn check_topic(settings: &Effective) -> Result<(), String> {
    if !settings.value(ERRORS_DEADLETTERQUEUE_GROUP_ENABLE) {
        return Err(format!("lacks {}=true", ERRORS_DEADLETTERQUEUE_GROUP_ENABLE.name()));
    }
    // Compaction refuses letters without a key, and removes those whose key comes again.
    if settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "compact") {
        return Err("is compacted, and would lose dead-letter records".to_owned());
    }
    Ok(())
}

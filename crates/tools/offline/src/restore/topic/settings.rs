//! The new topic's settings: while its records are copied, and afterwards.

use std::collections::BTreeMap;

use semel_client::ConfigChange;
use semel_metadata::{ClusterImage, Topic, config::topic::*, keys::KeyCheck};
use semel_record::Codec;

use crate::restore::plan::settings::{OBSOLETE, effective, inherited};

const UNLIMITED: &str = "9223372036854775807";
/// A key's window starts when its record is copied, and must outlast the copy with its interruptions. Keys keep the window that they
/// were stored under, so it cannot be unlimited.
const COPY_TIME_MAX_MS: i64 = 7 * 86_400_000;
/// With these, the broker stores every record as it is sent, and keeps it.
const WHILE_COPYING: [(&str, &str); 7] = [
    (CLEANUP_POLICY.name(), "delete"),
    (MAX_MESSAGE_BYTES.name(), "67108864"),
    (MESSAGE_TIMESTAMP_AFTER_MAX_MS.name(), UNLIMITED),
    (MESSAGE_TIMESTAMP_BEFORE_MAX_MS.name(), UNLIMITED),
    (MESSAGE_TIMESTAMP_TYPE.name(), "CreateTime"),
    (RETENTION_BYTES.name(), "-1"),
    (RETENTION_MS.name(), "-1"),
];

pub(super) struct Settings {
    pub(super) while_copying: BTreeMap<String, String>,
    afterwards: BTreeMap<String, String>,
    /// The limits of retention that are replaced by -1. The copy can be larger than the log was.
    pub(super) suspended: BTreeMap<&'static str, i64>,
    pub(super) validates_schemas: bool,
}

impl Settings {
    /// `codec` is that of the saved batches.
    pub(super) fn new(
        image: &ClusterImage,
        topic: &Topic,
        factor: usize,
        codec: Codec,
        keeps_retention: bool,
    ) -> Self {
        let own = topic.configs.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let mut afterwards: BTreeMap<_, _> =
            own.filter(|(name, _)| !OBSOLETE.contains(&name.as_str())).collect();
        let before = effective(image, topic);
        afterwards.extend(inherited(&before).map(|(name, value)| (name.to_owned(), value.to_owned())));
        if before.size(MIN_INSYNC_REPLICAS) > factor {
            afterwards.insert(MIN_INSYNC_REPLICAS.name().to_owned(), factor.to_string());
        }
        let deletes = before.value(CLEANUP_POLICY).iter().any(|policy| policy == "delete");
        let limits = [RETENTION_BYTES, RETENTION_MS].map(|key| (key.name(), before.value(key)));
        let suspended: BTreeMap<_, _> =
            limits.into_iter().filter(|(_, limit)| *limit >= 0 && deletes && !keeps_retention).collect();
        afterwards.extend(suspended.keys().map(|name| ((*name).to_owned(), "-1".to_owned())));

        let mut while_copying = afterwards.clone();
        while_copying.extend(WHILE_COPYING.map(|(name, value)| (name.to_owned(), value.to_owned())));
        // Until the records whose keys have expired are copied.
        while_copying.insert(SEMEL_IDEMPOTENCY_KEYS.name().to_owned(), "false".to_owned());
        if KeyCheck::of(image, topic, &before).keeps_keys() {
            let window = before.value(SEMEL_IDEMPOTENCY_WINDOW_MS).saturating_add(COPY_TIME_MAX_MS);
            while_copying.insert(SEMEL_IDEMPOTENCY_WINDOW_MS.name().to_owned(), window.to_string());
        }
        let mut validates_schemas = false;
        for key in [SEMEL_KEY_SCHEMA_VALIDATION, SEMEL_VALUE_SCHEMA_VALIDATION]
            .into_iter()
            .filter(|key| before.value(*key) != "none")
        {
            while_copying.insert(key.name().to_owned(), "none".to_owned());
            validates_schemas = true;
        }
        // The client does not compress conditional appends.
        if codec != Codec::None {
            while_copying.insert(COMPRESSION_TYPE.name().to_owned(), codec.name().to_owned());
        }
        Self { while_copying, afterwards, suspended, validates_schemas }
    }

    /// Whether a topic with these settings is one that a restore has not finished.
    pub(super) fn is_copying(value_of: impl Fn(&str) -> Option<String>) -> bool {
        WHILE_COPYING.iter().all(|(name, value)| value_of(name).as_deref() == Some(value))
    }

    /// The changes that end the copying.
    pub(super) fn finish(&self) -> Vec<ConfigChange> {
        let change = |name: &String| match self.afterwards.get(name) {
            Some(value) => ConfigChange::Set(name.clone(), value.clone()),
            None => ConfigChange::Delete(name.clone()),
        };
        self.while_copying.keys().map(change).collect()
    }
}

//! A tiered topic's settings.

use semel_log::CleanupPolicy;
use semel_metadata::config::{Effective, topic::*};
use semel_model::Millis;
use semel_partition::tiered::TierMode;

/// What applies to the object store. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierSettings {
    /// Whether records are uploaded.
    pub mode: TierMode,
    /// Of both tiers together.
    pub retention_ms: Option<Millis>,
    /// Likewise.
    pub retention_bytes: Option<u64>,
    /// `None`: a segment is uploaded once it is closed.
    pub(crate) copy_lag: Option<(Option<Millis>, Option<u64>)>,
}

impl TierSettings {
    /// Takes the topic's retention from `log`, and leaves the local retention there.
    pub(crate) fn split_off(log: &mut semel_log::Config, effective: &Effective) -> Self {
        if !effective.value(REMOTE_STORAGE_ENABLE) {
            return Self::default();
        }
        // A broker's default may have changed to compaction since the topic was checked.
        let policy =
            std::mem::replace(&mut log.cleanup_policy, CleanupPolicy { delete: true, compact: false });
        let (retention_ms, retention_bytes) =
            if policy.delete { (log.retention_ms, log.retention_bytes) } else { (None, None) };
        let is_copying = !effective.value(REMOTE_LOG_COPY_DISABLE);
        let limit = |key| Some(effective.value::<i64>(key)).filter(|limit| is_copying && *limit >= 0);
        log.retention_ms = lesser(retention_ms, limit(LOCAL_RETENTION_MS).map(Millis));
        log.retention_bytes = lesser(retention_bytes, limit(LOCAL_RETENTION_BYTES).map(i64::unsigned_abs));
        let lag_ms = lesser(log.retention_ms, limit(REMOTE_COPY_LAG_MS).map(Millis));
        let lag_bytes = lesser(log.retention_bytes, limit(REMOTE_COPY_LAG_BYTES).map(i64::unsigned_abs));
        let has_lag =
            lag_ms != Some(Millis(0)) && lag_bytes != Some(0) && (lag_ms, lag_bytes) != (None, None);
        Self {
            mode: if is_copying { TierMode::Copying } else { TierMode::ReadOnly },
            retention_ms,
            retention_bytes,
            copy_lag: has_lag.then_some((lag_ms, lag_bytes)),
        }
    }
}

fn lesser<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

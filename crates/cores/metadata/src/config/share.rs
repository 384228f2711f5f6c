//! The settings of a share group, as a partition's leader uses them (KIP-932).

use semel_model::Millis;

use super::{Effective, group};

/// What a partition's leader needs of a share group's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.auto.offset.reset`.
    pub reset: ShareReset,
    /// `share.delivery.count.limit`.
    pub deliveries: i16,
    /// Whether `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.partition.max.record.locks`.
    pub window: i64,
    /// `share.record.lock.duration.ms`.
    pub lock: Millis,
    /// `share.renew.acknowledge.enable`.
    pub renews: bool,
    /// Whether `errors.deadletterqueue.topic.name` is set.
    pub has_dead_letters: bool,
}

impl ShareSettings {
    /// From what [`resolve_group`](super::resolve_group) gives.
    #[must_use]
    pub fn of(settings: &Effective) -> Self {
        Self {
            reset: ShareReset::parse(&settings.value(group::SHARE_AUTO_OFFSET_RESET))
                .unwrap_or(ShareReset::Earliest),
            deliveries: settings.value(group::SHARE_DELIVERY_COUNT_LIMIT).try_into().unwrap_or(i16::MAX),
            reads_committed: settings.value(group::SHARE_ISOLATION_LEVEL) == "read_committed",
            window: settings.value(group::SHARE_PARTITION_MAX_RECORD_LOCKS).into(),
            lock: settings.millis(group::SHARE_RECORD_LOCK_DURATION_MS),
            renews: settings.value(group::SHARE_RENEW_ACKNOWLEDGE_ENABLE),
            has_dead_letters: !settings.value(group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME).is_empty(),
        }
    }
}

/// Where a share group begins in a partition that it has never read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareReset {
    /// At the log's start.
    Earliest,
    /// At its end.
    Latest,
    /// At the first record that is no older than this (KIP-1106).
    ByDuration(Millis),
}

impl ShareReset {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            other => {
                let text = other.strip_prefix("by_duration:")?.to_ascii_uppercase();
                let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
                let (days, time) = text.split_once('T').unwrap_or((text, ""));
                let seconds =
                    sum(days, &[('D', 86_400.0)])? + sum(time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)])?;
                Some(Self::ByDuration(Millis((seconds * 1000.0) as i64)))
            }
        }
    }
}

/// Of ISO 8601's numbers, each with the letter of its unit behind it, in the order of `units`.
fn sum(mut text: &str, units: &[(char, f64)]) -> Option<f64> {
    let mut total = 0.0;
    for (letter, size) in units {
        if let Some((number, rest)) = text.split_once(*letter) {
            let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            total += number.parse::<f64>().ok().filter(|_| is_plain)? * size;
            text = rest;
        }
    }
    text.is_empty().then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_iso_8601() {
        for (text, millis) in [
            ("P2DT3H4M5.5S", Some(183_845_500)),
            ("pt90m", Some(5_400_000)),
            ("P1D", Some(86_400_000)),
            ("P", None),
            ("P1DT", None),
            ("P1M", None),
            ("PT-1S", None),
            ("PT1S1M", None),
        ] {
            let expected = millis.map(|millis| ShareReset::ByDuration(Millis(millis)));
            assert_eq!(ShareReset::parse(&format!("by_duration:{text}")), expected, "{text}");
        }
    }
}

//! How a mirror's status is read: the same in explanations, the command line and the console.

use semel_client::mirror_v1::{MirrorStatus, Phase, evidence};

/// As in messages, metrics and JSON: `copying-back`.
#[must_use]
pub fn phase_name(phase: Phase) -> String {
    phase.as_str_name().trim_start_matches("PHASE_").to_ascii_lowercase().replace('_', "-")
}

/// Whether all records and transactions in its topics are the source's.
#[must_use]
pub const fn precedes_cutover(phase: Phase) -> bool {
    matches!(phase, Phase::Copying | Phase::Promoting | Phase::Forcing)
}

/// Whether clients may write to its topics in this cluster.
#[must_use]
pub const fn is_writable(phase: Phase) -> bool {
    matches!(phase, Phase::Promoted | Phase::CopyingBack)
}

/// The offsets that have yet to be copied, if they are known for every topic.
#[must_use]
pub fn lag(mirror: &MirrorStatus) -> Option<i64> {
    mirror.topics.iter().try_fold(0_i64, |sum, topic| Some(sum.saturating_add(topic.lag?)))
}

/// Its worst condition in one word.
#[must_use]
pub fn state(mirror: &MirrorStatus) -> &'static str {
    if !mirror.alarm.is_empty() {
        "alarm"
    } else if mirror.topics.iter().any(|topic| !topic.stopped.is_empty()) {
        "stopped"
    } else if mirror.spec.as_ref().is_some_and(|spec| spec.paused) {
        "paused"
    } else if !mirror.problems.is_empty() || mirror.phase() == Phase::Forcing {
        "failing"
    } else {
        "ok"
    }
}

/// The mirror that a topic takes part in.
#[must_use]
pub fn of_topic<'a>(mirrors: &'a [MirrorStatus], topic: &str) -> Option<&'a MirrorStatus> {
    mirrors.iter().find(|mirror| mirror.topics.iter().any(|one| one.name == topic))
}

/// The sum of a topic's offsets in the evidence, unless one is unknown.
#[must_use]
pub fn total(offsets: &[i64]) -> Option<i64> {
    offsets.iter().try_fold(0_i64, |sum, offset| sum.checked_add(*offset).filter(|_| *offset >= 0))
}

/// The number of offsets that were compared.
#[must_use]
pub fn compared(topic: &evidence::Topic) -> i64 {
    let ranges = topic.start_offsets.iter().zip(&topic.compared_offsets);
    ranges.map(|(start, end)| end.saturating_sub(*start).max(0)).fold(0, i64::saturating_add)
}

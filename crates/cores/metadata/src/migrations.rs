//! Marks and group notes below `metadata.version` 32, which stores them as the text of settings.
//!
//! The image is typed at every level. Text is converted as it is applied, and written while a controller of 0.1.3 may have to read it.

use std::sync::Arc;

use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId, TopicPartition,
    lineage::{FormerLog, Kept, Lineage},
};

use crate::{
    ClusterImage, ConfigResource, CoordinatorId, Record,
    group_notes::GroupNote,
    marks::{AutoMove, Goal, LinkFault, Mark},
    probes::Peer,
    replication::FactorOrigin,
    version::TYPED_RECORDS,
};

/// The broker id whose settings are the marks.
const MARKS: BrokerId = BrokerId(-2);

impl ClusterImage {
    /// `record` in the form that this cluster's `metadata.version` stores.
    #[must_use]
    pub fn stored_form(&self, record: Record) -> Record {
        let converted =
            if self.metadata_version() < TYPED_RECORDS { as_text(&record) } else { typed(&record) };
        converted.unwrap_or(record)
    }
}

/// The typed record that a setting stands for, if it does.
pub(crate) fn typed(record: &Record) -> Option<Record> {
    let Record::ConfigChange { resource, key, value } = record else { return None };
    match resource {
        ConfigResource::Broker(MARKS) => mark_from_text(key, value.as_deref()).map(Record::Mark),
        ConfigResource::Group(id) => {
            Some(Record::GroupNote(id.clone(), GroupNote::parse(key, value.as_deref().unwrap_or(""))?))
        }
        _ => None,
    }
}

fn as_text(record: &Record) -> Option<Record> {
    match record {
        Record::Mark(mark) => mark_as_text(mark),
        Record::GroupNote(id, note) => Some(Record::ConfigChange {
            resource: ConfigResource::Group(id.clone()),
            key: note.setting().into(),
            value: Some(note.to_string().into()).filter(|text: &Arc<str>| !text.is_empty()),
        }),
        _ => None,
    }
}

/// `None` for one that is only set at the level of typed records.
fn mark_as_text(mark: &Mark) -> Option<Record> {
    let hex = u128::from_be_bytes;
    let (key, value) = match mark {
        Mark::Link(peer, fault) => {
            let key = match peer {
                Peer::Broker(id, epoch) => format!("link.broker.{}.{}", id.0, epoch.0),
                Peer::Coordinator(id) => format!("link.coordinator.{:x}", hex(id.0)),
            };
            let state = |fault: &LinkFault| if fault.is_isolated { "isolated" } else { "needed" };
            (key, fault.as_ref().map(|fault| format!("{} {}", state(fault), fault.reason)))
        }
        Mark::Unreachable(id, others) => {
            let ids: Vec<String> = others.iter().map(|other| other.0.to_string()).collect();
            (format!("unreachable.{}", id.0), Some(ids.join(" ")).filter(|ids| !ids.is_empty()))
        }
        Mark::Drained(id, is_set) => (format!("drained.{}", id.0), is_set.then(|| "true".to_owned())),
        Mark::Move(id, moved) => (
            format!("move.{:x}.{}", hex(id.topic.to_bytes()), id.partition.0),
            moved.map(|AutoMove { goal, from, to }| format!("{} {} {}", goal.name(), from.0, to.0)),
        ),
        Mark::GivenUp(id, epoch) => (
            format!("given-up.{:x}.{}", hex(id.topic.to_bytes()), id.partition.0),
            epoch.map(|epoch| epoch.0.to_string()),
        ),
        Mark::Paused(is_set) => ("paused".to_owned(), is_set.then(|| "true".to_owned())),
        Mark::Factor(id, origin) => {
            let origin = if *origin == FactorOrigin::Chosen { "chosen" } else { "default" };
            (format!("factor.{:x}", hex(id.to_bytes())), Some(origin.to_owned()))
        }
        Mark::FirstEpoch(id, epoch) => {
            (format!("first-epoch.{:x}", hex(id.to_bytes())), Some(epoch.0.to_string()))
        }
        Mark::GivenKeys(id) => (format!("keys.{:x}", hex(id.to_bytes())), Some("true".to_owned())),
        Mark::Restored(id, lineage) => {
            (format!("restored.{:x}", hex(id.to_bytes())), Some(lineage_as_text(lineage)))
        }
        Mark::DeletedQueue(name, at) => (format!("deleted-queue.{name}"), at.map(|at| at.0.to_string())),
        Mark::KeyPlacement(..) => return None,
    };
    let resource = ConfigResource::Broker(MARKS);
    Some(Record::ConfigChange { resource, key: key.into(), value: value.map(Arc::from) })
}

/// `LOG_ID FORMER_ID,STABLE-END,STABLE-END FORMER_ID,STABLE-END`
fn lineage_as_text(lineage: &Lineage) -> String {
    let mut text = lineage.log_id.to_string();
    for log in &*lineage.former {
        text += &format!(" {}", log.log_id);
        text.extend(log.kept.iter().map(|Kept { stable, end }| format!(",{stable}-{end}")));
    }
    text
}

fn lineage_from_text(text: &str) -> Option<Lineage> {
    let kept = |offsets: &str| {
        let (stable, end) = offsets.split_once('-')?;
        Some(Kept { stable: Offset(stable.parse().ok()?), end: Offset(end.parse().ok()?) })
    };
    let former = |log: &str| {
        let mut words = log.split(',');
        let log_id = TopicId::parse(words.next()?)?;
        Some(FormerLog { log_id, kept: words.map(kept).collect::<Option<_>>()? })
    };
    let mut logs = text.split(' ');
    Some(Lineage { log_id: TopicId::parse(logs.next()?)?, former: logs.map(former).collect::<Option<_>>()? })
}

/// `None` for an unknown key. A value that cannot be read clears the mark.
fn mark_from_text(key: &str, value: Option<&str>) -> Option<Mark> {
    let bytes = |hex: &str| u128::from_str_radix(hex, 16).ok().map(u128::to_be_bytes);
    let broker = |id: &str| id.parse().ok().map(BrokerId);
    let partition = |topic: &str, index: &str| {
        Some(TopicPartition {
            topic: TopicId::from_bytes(bytes(topic)?),
            partition: PartitionIndex(index.parse().ok()?),
        })
    };
    let fault = || {
        let (state, reason) = value?.split_once(' ')?;
        Some(LinkFault { is_isolated: state == "isolated", reason: reason.into() })
    };
    let moved = || {
        let mut words = value?.split(' ');
        let goal = Goal::named(words.next()?)?;
        Some(AutoMove { goal, from: broker(words.next()?)?, to: broker(words.next()?)? })
    };
    Some(match key.split('.').collect::<Vec<_>>()[..] {
        ["link", "broker", id, epoch] => {
            Mark::Link(Peer::Broker(broker(id)?, BrokerEpoch(epoch.parse().ok()?)), fault())
        }
        ["link", "coordinator", id] => Mark::Link(Peer::Coordinator(CoordinatorId(bytes(id)?)), fault()),
        ["unreachable", id] => {
            Mark::Unreachable(broker(id)?, value.unwrap_or("").split(' ').filter_map(broker).collect())
        }
        ["drained", id] => Mark::Drained(broker(id)?, value.is_some()),
        ["move", topic, index] => Mark::Move(partition(topic, index)?, moved()),
        ["given-up", topic, index] => Mark::GivenUp(
            partition(topic, index)?,
            value.and_then(|epoch| epoch.parse().ok()).map(LeaderEpoch),
        ),
        ["paused"] => Mark::Paused(value.is_some()),
        ["first-epoch", topic] => {
            Mark::FirstEpoch(TopicId::from_bytes(bytes(topic)?), LeaderEpoch(value?.parse().ok()?))
        }
        ["restored", topic] => Mark::Restored(TopicId::from_bytes(bytes(topic)?), lineage_from_text(value?)?),
        ["deleted-queue", ref name @ ..] => {
            Mark::DeletedQueue(name.join(".").into(), value.and_then(|at| at.parse().ok()).map(Timestamp))
        }
        ["keys", topic] => Mark::GivenKeys(TopicId::from_bytes(bytes(topic)?)),
        ["factor", topic] => Mark::Factor(
            TopicId::from_bytes(bytes(topic)?),
            if value? == "chosen" { FactorOrigin::Chosen } else { FactorOrigin::Default },
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use semel_model::MetadataIndex;

    use super::*;

    #[test]
    fn marks_keep_their_text_below_the_level_of_typed_records() {
        let id = TopicPartition {
            topic: TopicId::from_bytes(0xab_u128.to_be_bytes()),
            partition: PartitionIndex(7),
        };
        let fault = |is_isolated| Some(LinkFault { is_isolated, reason: "a b".into() });
        let moved = AutoMove { goal: Goal::Repair, from: BrokerId(3), to: BrokerId(4) };
        let mut image = ClusterImage::new();
        for (mark, key, value) in [
            (
                Mark::Link(Peer::Broker(BrokerId(1), BrokerEpoch(9)), fault(true)),
                "link.broker.1.9",
                "isolated a b",
            ),
            (
                Mark::Link(Peer::Coordinator(CoordinatorId(0xf1_u128.to_be_bytes())), fault(false)),
                "link.coordinator.f1",
                "needed a b",
            ),
            (Mark::Unreachable(BrokerId(1), [BrokerId(2), BrokerId(3)].into()), "unreachable.1", "2 3"),
            (Mark::Drained(BrokerId(0), true), "drained.0", "true"),
            (Mark::Move(id, Some(moved)), "move.ab.7", "repair 3 4"),
            (Mark::Paused(true), "paused", "true"),
            (Mark::DeletedQueue("a.b".into(), Some(Timestamp(5))), "deleted-queue.a.b", "5"),
            (
                Mark::Restored(
                    id.topic,
                    Lineage::original(id.topic).restored(
                        TopicId::ZERO,
                        vec![Kept { stable: Offset(2), end: Offset(4) }, Kept::up_to(Offset(0))],
                    ),
                ),
                "restored.ab",
                "AAAAAAAAAAAAAAAAAAAAAA AAAAAAAAAAAAAAAAAAAAqw,2-4,0-0",
            ),
        ] {
            let resource = ConfigResource::Broker(MARKS);
            let text = Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) };
            assert_eq!(image.stored_form(Record::Mark(mark.clone())), text);
            assert_eq!(typed(&text), Some(Record::Mark(mark)));
            image.apply(MetadataIndex(1), &text);
        }
        assert!(image.is_drained(BrokerId(0)) && image.are_auto_moves_paused());
        for (level, typed_count) in [(TYPED_RECORDS - 1, 0), (TYPED_RECORDS, 8)] {
            image.apply(MetadataIndex(1), &Record::FeatureLevel { name: "metadata.version".into(), level });
            let records = image.records();
            assert_eq!(
                records.iter().filter(|(_, record)| matches!(record, Record::Mark(_))).count(),
                typed_count
            );
            assert_eq!(ClusterImage::from_records(image.index(), image.controller_epoch(), records), image);
        }
        assert_eq!(mark_from_text("of.a.later.release", Some("1")), None);
        assert_eq!(mark_from_text("move.ab.7", Some("later 3 4")), Some(Mark::Move(id, None)));
    }
}

//! Marks and group notes, to and from their stored and sent form.

use semel_metadata::{
    Record,
    group_notes::{DeadLetterOwner, GroupNote, KeptPositions, MirrorOwner},
    key_placement::{KeyPlacement, Partitioners},
    marks::{AutoMove, Goal, LinkFault, Mark},
    probes::Peer,
    replication::FactorOrigin,
};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};

use crate::{
    internal::v1::{
        GroupNoteRecord, MarkRecord,
        group_note_record::{self as note, Note, kept_positions::Topic, mirror_owners::Owner},
        mark_record::{self as mark, Mark as Stored, link::Fault, r#move::Replacement},
    },
    metadata::{
        MalformedMetadata, coordinator_id, coordinator_id_bytes, partition_id, topic_id, topic_id_bytes,
    },
};

pub(crate) fn encode_mark(mark: &Mark) -> MarkRecord {
    let mark = match mark {
        Mark::Link(peer, fault) => {
            let fault = fault
                .as_ref()
                .map(|one| Fault { is_isolated: one.is_isolated, reason: one.reason.to_string() });
            let link = mark::Link { fault, ..Default::default() };
            Stored::Link(match peer {
                Peer::Broker(id, epoch) => mark::Link { broker_id: id.0, broker_epoch: epoch.0, ..link },
                Peer::Coordinator(id) => mark::Link { coordinator_id: coordinator_id_bytes(*id), ..link },
            })
        }
        Mark::Unreachable(id, others) => Stored::Unreachable(mark::Unreachable {
            broker_id: id.0,
            others: others.iter().map(|other| other.0).collect(),
        }),
        Mark::Drained(id, is_drained) => {
            Stored::Drained(mark::Drained { broker_id: id.0, is_drained: *is_drained })
        }
        Mark::Move(id, moved) => Stored::Move(mark::Move {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.0,
            replacement: moved.map(|AutoMove { goal, from, to }| Replacement {
                goal: goal.name().to_owned(),
                from: from.0,
                to: to.0,
            }),
        }),
        Mark::GivenUp(id, epoch) => Stored::GivenUp(mark::GivenUp {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.0,
            leader_epoch: epoch.map(|epoch| epoch.0),
        }),
        Mark::GivenKeys(id) => Stored::GivenKeys(topic_id_bytes(*id)),
        Mark::FirstEpoch(id, epoch) => {
            Stored::FirstEpoch(mark::FirstEpoch { topic_id: topic_id_bytes(*id), leader_epoch: epoch.0 })
        }
        Mark::KeyPlacement(id, placement) => Stored::KeyPlacement(mark::KeyPlacement {
            topic_id: topic_id_bytes(*id),
            partitioners: placement.partitioners.0,
            mixed_at_ms: placement.mixed_at.map(Timestamp::get),
        }),
        Mark::Restored(id, lineage) => {
            Stored::Restored(mark::Restored { topic_id: topic_id_bytes(*id), lineage: Some(lineage.into()) })
        }
        Mark::DeletedQueue(name, at) => Stored::DeletedQueue(mark::DeletedQueue {
            name: name.to_string(),
            deleted_at_ms: at.map(Timestamp::get),
        }),
        Mark::Paused(is_paused) => Stored::Paused(*is_paused),
        Mark::Factor(id, origin) => Stored::Factor(mark::Factor {
            topic_id: topic_id_bytes(*id),
            is_chosen: *origin == FactorOrigin::Chosen,
        }),
    };
    MarkRecord { mark: Some(mark) }
}

pub(crate) fn decode_mark(record: MarkRecord) -> Result<Record, MalformedMetadata> {
    Ok(Record::Mark(match record.mark.ok_or(MalformedMetadata::UnknownRecord)? {
        Stored::Link(link) => {
            let peer = match link.coordinator_id.is_empty() {
                true => Peer::Broker(BrokerId(link.broker_id), BrokerEpoch(link.broker_epoch)),
                false => Peer::Coordinator(coordinator_id(&link.coordinator_id)?),
            };
            Mark::Link(
                peer,
                link.fault.map(|one| LinkFault { is_isolated: one.is_isolated, reason: one.reason.into() }),
            )
        }
        Stored::Unreachable(one) => {
            Mark::Unreachable(BrokerId(one.broker_id), one.others.into_iter().map(BrokerId).collect())
        }
        Stored::Drained(one) => Mark::Drained(BrokerId(one.broker_id), one.is_drained),
        Stored::Move(one) => {
            let moved = one.replacement.map(|Replacement { goal, from, to }| {
                let goal = Goal::named(&goal).ok_or(MalformedMetadata::UnknownRecord)?;
                Ok::<_, MalformedMetadata>(AutoMove { goal, from: BrokerId(from), to: BrokerId(to) })
            });
            Mark::Move(partition_id(&one.topic_id, one.partition)?, moved.transpose()?)
        }
        Stored::GivenUp(one) => {
            Mark::GivenUp(partition_id(&one.topic_id, one.partition)?, one.leader_epoch.map(LeaderEpoch))
        }
        Stored::GivenKeys(id) => Mark::GivenKeys(topic_id(&id)?),
        Stored::FirstEpoch(one) => Mark::FirstEpoch(topic_id(&one.topic_id)?, LeaderEpoch(one.leader_epoch)),
        Stored::KeyPlacement(one) => Mark::KeyPlacement(
            topic_id(&one.topic_id)?,
            KeyPlacement {
                partitioners: Partitioners(one.partitioners),
                mixed_at: one.mixed_at_ms.map(Timestamp),
            },
        ),
        Stored::Restored(one) => {
            let missing = MalformedMetadata::Missing { message: "MarkRecord.Restored", field: "lineage" };
            let lineage = one.lineage.and_then(|lineage| lineage.parse()).ok_or(missing)?;
            Mark::Restored(topic_id(&one.topic_id)?, lineage)
        }
        Stored::DeletedQueue(one) => Mark::DeletedQueue(one.name.into(), one.deleted_at_ms.map(Timestamp)),
        Stored::Paused(is_paused) => Mark::Paused(is_paused),
        Stored::Factor(one) => Mark::Factor(
            topic_id(&one.topic_id)?,
            if one.is_chosen { FactorOrigin::Chosen } else { FactorOrigin::Default },
        ),
    }))
}

pub(crate) fn encode_group_note(group_id: &str, note: &GroupNote) -> GroupNoteRecord {
    let note = match note.clone() {
        GroupNote::MirrorOwners(owners) => {
            let owner = |MirrorOwner { source, is_here, sums }| Owner { source, is_here, sums };
            Note::MirrorOwners(note::MirrorOwners { owners: owners.into_iter().map(owner).collect() })
        }
        GroupNote::KeptPositions(topics) => {
            let topic = |kept: KeptPositions| Topic {
                name: kept.topic,
                copy_id: topic_id_bytes(kept.copy),
                original_id: topic_id_bytes(kept.original),
                offsets: kept.offsets.iter().map(|(partition, offset)| (partition.0, offset.0)).collect(),
            };
            Note::KeptPositions(note::KeptPositions { topics: topics.into_iter().map(topic).collect() })
        }
        GroupNote::DeadLetterOwner(owner) => Note::DeadLetterOwner(note::DeadLetterOwner {
            host: owner
                .as_ref()
                .and_then(|owner| owner.host)
                .map(|host| host.to_string())
                .unwrap_or_default(),
            user: owner.map(|owner| owner.user),
        }),
    };
    GroupNoteRecord { group_id: group_id.to_owned(), note: Some(note) }
}

pub(crate) fn decode_group_note(record: GroupNoteRecord) -> Result<Record, MalformedMetadata> {
    let note = match record.note.ok_or(MalformedMetadata::UnknownRecord)? {
        Note::MirrorOwners(stored) => {
            let owner = |Owner { source, is_here, sums }| MirrorOwner { source, is_here, sums };
            GroupNote::MirrorOwners(stored.owners.into_iter().map(owner).collect())
        }
        Note::KeptPositions(stored) => {
            let topic = |topic: Topic| {
                let (copy, original) = (topic_id(&topic.copy_id)?, topic_id(&topic.original_id)?);
                let offsets = topic
                    .offsets
                    .iter()
                    .map(|(index, offset)| (PartitionIndex(*index), Offset(*offset)))
                    .collect();
                Ok(KeptPositions { topic: topic.name, copy, original, offsets })
            };
            GroupNote::KeptPositions(
                stored.topics.into_iter().map(topic).collect::<Result<_, MalformedMetadata>>()?,
            )
        }
        Note::DeadLetterOwner(note::DeadLetterOwner { user, host }) => {
            GroupNote::DeadLetterOwner(user.map(|user| DeadLetterOwner { user, host: host.parse().ok() }))
        }
    };
    Ok(Record::GroupNote(record.group_id.into(), note))
}

#[cfg(test)]
mod tests {
    use semel_metadata::CoordinatorId;
    use semel_model::{
        TopicId, TopicPartition,
        lineage::{Kept, Lineage},
    };

    use super::*;

    #[test]
    fn marks_and_notes_read_back() {
        let id = TopicPartition { topic: TopicId::from_bytes([1; 16]), partition: PartitionIndex(7) };
        for mark in [
            Mark::Link(
                Peer::Broker(BrokerId(0), BrokerEpoch(9)),
                Some(LinkFault { is_isolated: true, reason: "a b".into() }),
            ),
            Mark::Link(Peer::Coordinator(CoordinatorId([2; 16])), None),
            Mark::Unreachable(BrokerId(1), [BrokerId(0), BrokerId(3)].into()),
            Mark::Drained(BrokerId(0), true),
            Mark::Move(id, Some(AutoMove { goal: Goal::Rack, from: BrokerId(3), to: BrokerId(4) })),
            Mark::Move(id, None),
            Mark::GivenUp(id, Some(LeaderEpoch(0))),
            Mark::Paused(false),
            Mark::FirstEpoch(id.topic, LeaderEpoch(3)),
            Mark::GivenKeys(id.topic),
            Mark::Restored(
                id.topic,
                Lineage::original(id.topic)
                    .restored(TopicId::ZERO, vec![Kept { stable: Offset(2), end: Offset(4) }]),
            ),
            Mark::DeletedQueue("a.b".into(), Some(Timestamp(5))),
            Mark::DeletedQueue("a.b".into(), None),
            Mark::KeyPlacement(id.topic, KeyPlacement::after(None, Partitioners::NONE, Timestamp(5))),
            Mark::Factor(id.topic, FactorOrigin::Default),
            Mark::Factor(id.topic, FactorOrigin::Chosen),
        ] {
            assert_eq!(decode_mark(encode_mark(&mark)).unwrap(), Record::Mark(mark));
        }
        for (setting, text) in [
            ("semel.mirror.owner", "b here a=1;a source"),
            ("semel.mirror.positions", "orders 3O5T8gDaRuieqYfHutfWuA kZNESojCRz2zmxydz8ZG3Q 0=7 2=1"),
            ("semel.deadletterqueue.owner", "User:@::1"),
            ("semel.deadletterqueue.owner", ""),
        ] {
            let note = GroupNote::parse(setting, text).unwrap();
            assert_eq!(
                decode_group_note(encode_group_note("g", &note)).unwrap(),
                Record::GroupNote("g".into(), note)
            );
        }
    }
}

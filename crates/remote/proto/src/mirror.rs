//! Mirrors, to and from their stored and sent form.

use std::{collections::BTreeMap, sync::Arc};

use semel_metadata::{
    Configs, Record,
    acl::Acl,
    mirror::{
        ChangeMirror, Mirror, MirrorChange, MirrorSpec, MirroredTopic, Phase, Position, Progress, SourceTopic,
    },
};
use semel_model::{LeaderEpoch, MetadataIndex, Millis, Offset, Timestamp, TopicId};

use crate::{
    internal::v1::{
        self as pb,
        change_mirror_request::{self as request, Change},
    },
    metadata::{MalformedMetadata, partition_id, topic_id, topic_id_bytes},
    mirror_v1 as public, v1,
};

macro_rules! convert_spec {
    ($from:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(spec: $from) -> Self {
                Self {
                    bootstrap_servers: spec.bootstrap_servers,
                    credentials: spec.credentials,
                    topics: spec.topics,
                    groups: spec.groups,
                    bytes_per_second: spec.bytes_per_second,
                    replication_factor: spec.replication_factor,
                    skip_acls: spec.skip_acls,
                    schema_registry_url: spec.schema_registry_url,
                    paused: spec.paused,
                }
            }
        }
    };
}

convert_spec!(MirrorSpec => public::MirrorSpec);
convert_spec!(public::MirrorSpec => MirrorSpec);

impl From<Phase> for public::Phase {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Copying => Self::Copying,
            Phase::Promoting => Self::Promoting,
            Phase::Forcing => Self::Forcing,
            Phase::Promoted => Self::Promoted,
            Phase::CopyingBack => Self::CopyingBack,
            Phase::RollingBack => Self::RollingBack,
            Phase::RolledBack => Self::RolledBack,
        }
    }
}

fn phase(code: i32) -> Result<Phase, MalformedMetadata> {
    Ok(match public::Phase::try_from(code).unwrap_or_default() {
        public::Phase::Copying => Phase::Copying,
        public::Phase::Promoting => Phase::Promoting,
        public::Phase::Forcing => Phase::Forcing,
        public::Phase::Promoted => Phase::Promoted,
        public::Phase::CopyingBack => Phase::CopyingBack,
        public::Phase::RollingBack => Phase::RollingBack,
        public::Phase::RolledBack => Phase::RolledBack,
        public::Phase::Unspecified => {
            return Err(MalformedMetadata::OutOfRange { field: "phase", value: code.into() });
        }
    })
}

impl From<Progress> for pb::MirrorProgress {
    fn from(Progress { compared, source_epoch, source_end, skipped, longest_pause }: Progress) -> Self {
        Self {
            compared_offset: compared.0,
            source_leader_epoch: source_epoch.0,
            source_end_offset: source_end.map(|(end, _)| end.0),
            seen_at_ms: source_end.map_or(0, |(_, at)| at.0),
            skipped,
            longest_pause_ms: longest_pause.as_millis() as u64,
        }
    }
}

impl From<pb::MirrorProgress> for Progress {
    fn from(sent: pb::MirrorProgress) -> Self {
        Self {
            compared: Offset(sent.compared_offset),
            source_epoch: LeaderEpoch(sent.source_leader_epoch),
            source_end: sent.source_end_offset.map(|end| (Offset(end), Timestamp(sent.seen_at_ms))),
            skipped: sent.skipped,
            longest_pause: std::time::Duration::from_millis(sent.longest_pause_ms),
        }
    }
}

pub(crate) fn mirror_record(name: &str, mirror: Option<&Mirror>) -> pb::MirrorRecord {
    let name = name.to_owned();
    let Some(mirror) = mirror.cloned() else { return pb::MirrorRecord { name, ..Default::default() } };
    pb::MirrorRecord {
        name,
        spec: Some(mirror.spec.into()),
        source_cluster_id: mirror.source_cluster_id,
        phase: public::Phase::from(mirror.phase).into(),
        revision: mirror.revision.0,
        forced: mirror.is_forced,
        trouble: mirror.trouble,
        alarm: mirror.alarm,
        acls: mirror.acls.iter().map(Into::into).collect(),
        fence: mirror.fence.iter().map(Into::into).collect(),
        evidence: mirror.evidence.into(),
    }
}

pub(crate) fn mirror(record: pb::MirrorRecord) -> Result<Record, MalformedMetadata> {
    let Some(spec) = record.spec else { return Ok(Record::Mirror(record.name.into(), None)) };
    let mirror = Mirror {
        spec: spec.into(),
        source_cluster_id: record.source_cluster_id,
        phase: phase(record.phase)?,
        revision: MetadataIndex(record.revision),
        is_forced: record.forced,
        trouble: record.trouble,
        alarm: record.alarm,
        acls: acls(&record.acls)?,
        fence: acls(&record.fence)?,
        evidence: record.evidence.into(),
    };
    Ok(Record::Mirror(record.name.into(), Some(Arc::new(mirror))))
}

pub(crate) fn topic_record(id: TopicId, topic: &MirroredTopic) -> pb::MirroredTopicRecord {
    pb::MirroredTopicRecord {
        topic_id: topic_id_bytes(id),
        mirror: topic.mirror.as_deref().map(Into::into),
        source_topic_id: topic_id_bytes(topic.source_id),
        configs: sent_configs(&topic.configs),
        compacted: topic.is_compacted,
        stopped: topic.stopped.clone(),
        recheck: topic.needs_recheck,
        progress: topic.progress.iter().copied().map(Into::into).collect(),
        cut_epoch: topic.cut_epoch.0,
        cut_offsets: topic.cut_offsets.iter().map(|offset| offset.0).collect(),
    }
}

pub(crate) fn topic(record: pb::MirroredTopicRecord) -> Result<Record, MalformedMetadata> {
    let topic = MirroredTopic {
        mirror: record.mirror.map(Into::into),
        source_id: topic_id(&record.source_topic_id)?,
        configs: record.configs.into_iter().collect(),
        is_compacted: record.compacted,
        stopped: record.stopped,
        needs_recheck: record.recheck,
        progress: record.progress.into_iter().map(Into::into).collect(),
        cut_epoch: LeaderEpoch(record.cut_epoch),
        cut_offsets: record.cut_offsets.into_iter().map(Offset).collect(),
    };
    Ok(Record::MirroredTopic(topic_id(&record.topic_id)?, Arc::new(topic)))
}

impl From<ChangeMirror> for pb::ChangeMirrorRequest {
    fn from(ChangeMirror { name, revision, change }: ChangeMirror) -> Self {
        let topic = |topic: SourceTopic| request::Topic {
            source_topic_id: topic_id_bytes(topic.id),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            configs: sent_configs(&topic.configs),
            name: topic.name,
        };
        let position = |one: Position| request::Position {
            topic_id: topic_id_bytes(one.partition.topic),
            partition: one.partition.partition.0,
            leader_epoch: one.leader_epoch.0,
            source_leader_epoch: one.source_leader_epoch.0,
            end_offset: one.end.0,
            progress: Some(one.progress.into()),
        };
        let positions = |all: Vec<Position>, evidence: Vec<u8>| request::Positions {
            positions: all.into_iter().map(position).collect(),
            evidence: evidence.into(),
        };
        let change = match change {
            MirrorChange::Create(spec, source_cluster_id) => {
                Change::Create(request::Create { spec: Some(spec.into()), source_cluster_id })
            }
            MirrorChange::Update(spec) => Change::Update(spec.into()),
            MirrorChange::Delete(window) => {
                Change::Delete(request::Delete { restore_window_ms: window.map(|window| window.0) })
            }
            MirrorChange::SyncTopics(all) => {
                Change::SyncTopics(request::Topics { topics: all.into_iter().map(topic).collect() })
            }
            MirrorChange::SyncAcls(all) => {
                Change::SyncAcls(request::Acls { acls: all.iter().map(Into::into).collect() })
            }
            MirrorChange::Fence(all) => {
                Change::Fence(request::Acls { acls: all.iter().map(Into::into).collect() })
            }
            MirrorChange::Stop(id, epoch, reason) => Change::Stop(request::Stop {
                topic_id: topic_id_bytes(id.topic),
                partition: id.partition.0,
                leader_epoch: epoch.0,
                reason,
            }),
            MirrorChange::Retry => Change::Retry(true),
            MirrorChange::Checkpoint(all) => Change::Checkpoint(positions(all, Vec::new())),
            MirrorChange::Trouble(text) => Change::Trouble(text),
            MirrorChange::Alarm(text) => Change::Alarm(text),
            MirrorChange::Enter(phase) => Change::Enter(public::Phase::from(phase).into()),
            MirrorChange::Force(evidence) => Change::Force(evidence.into()),
            MirrorChange::Complete(all, evidence) => Change::Complete(positions(all, evidence)),
        };
        Self { name, revision: revision.map(|index| index.0), change: Some(change) }
    }
}

impl TryFrom<pb::ChangeMirrorRequest> for ChangeMirror {
    type Error = MalformedMetadata;

    fn try_from(sent: pb::ChangeMirrorRequest) -> Result<Self, MalformedMetadata> {
        let missing = |field| MalformedMetadata::Missing { message: "ChangeMirrorRequest", field };
        let topic = |topic: request::Topic| {
            Ok(SourceTopic {
                name: topic.name,
                id: topic_id(&topic.source_topic_id)?,
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                configs: topic.configs.into_iter().collect(),
            })
        };
        let change = match sent.change.ok_or(missing("change"))? {
            Change::Create(new) => {
                MirrorChange::Create(new.spec.ok_or(missing("spec"))?.into(), new.source_cluster_id)
            }
            Change::Update(spec) => MirrorChange::Update(spec.into()),
            Change::Delete(delete) => MirrorChange::Delete(delete.restore_window_ms.map(Millis)),
            Change::SyncTopics(all) => {
                MirrorChange::SyncTopics(all.topics.into_iter().map(topic).collect::<Result<_, _>>()?)
            }
            Change::SyncAcls(all) => MirrorChange::SyncAcls(acls(&all.acls)?),
            Change::Fence(all) => MirrorChange::Fence(acls(&all.acls)?),
            Change::Stop(stop) => MirrorChange::Stop(
                partition_id(&stop.topic_id, stop.partition)?,
                LeaderEpoch(stop.leader_epoch),
                stop.reason,
            ),
            Change::Retry(_) => MirrorChange::Retry,
            Change::Checkpoint(all) => MirrorChange::Checkpoint(positions(&all)?),
            Change::Trouble(text) => MirrorChange::Trouble(text),
            Change::Alarm(text) => MirrorChange::Alarm(text),
            Change::Enter(code) => MirrorChange::Enter(phase(code)?),
            Change::Force(evidence) => MirrorChange::Force(evidence.into()),
            Change::Complete(all) => MirrorChange::Complete(positions(&all)?, all.evidence.into()),
        };
        Ok(Self { name: sent.name, revision: sent.revision.map(MetadataIndex), change })
    }
}

fn positions(sent: &request::Positions) -> Result<Vec<Position>, MalformedMetadata> {
    let position = |one: &request::Position| {
        Ok(Position {
            partition: partition_id(&one.topic_id, one.partition)?,
            leader_epoch: LeaderEpoch(one.leader_epoch),
            source_leader_epoch: LeaderEpoch(one.source_leader_epoch),
            end: Offset(one.end_offset),
            progress: one.progress.unwrap_or_default().into(),
        })
    };
    sent.positions.iter().map(position).collect()
}

fn acls(sent: &[v1::Acl]) -> Result<Vec<Acl>, MalformedMetadata> {
    sent.iter().map(Acl::try_from).collect()
}

fn sent_configs(configs: &Configs) -> BTreeMap<String, String> {
    configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

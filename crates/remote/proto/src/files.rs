//! The cluster-wide settings in nodes' files, to and from messages.

use std::collections::BTreeMap;

use semel_metadata::{
    Configs, Record,
    config::{FileOwner, files::cluster_wide},
};
use semel_model::BrokerId;

use crate::{
    internal::v1::{self as pb, file_settings::Owner},
    metadata::{MalformedMetadata, coordinator_kind},
    version::passed_over,
};

/// Those of a node's settings that the controllers record. The table of settings bounds them, whatever a node sends.
#[must_use]
pub fn recorded(settings: &BTreeMap<String, String>) -> Configs {
    cluster_wide(settings).collect()
}

pub(crate) fn to_record(owner: FileOwner, settings: &Configs) -> pb::MetadataRecord {
    let owner = match owner {
        FileOwner::Broker(id) => Some(Owner::BrokerId(id.0)),
        FileOwner::Controller => None,
        FileOwner::Coordinator(kind) => Some(Owner::CoordinatorKind(pb::CoordinatorKind::from(kind).into())),
    };
    let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    pb::MetadataRecord { file_settings: Some(pb::FileSettings { owner, settings }), ..passed_over() }
}

pub(crate) fn from_record(file: pb::FileSettings) -> Result<Record, MalformedMetadata> {
    let owner = match file.owner {
        Some(Owner::BrokerId(id)) => FileOwner::Broker(BrokerId(id)),
        None => FileOwner::Controller,
        Some(Owner::CoordinatorKind(kind)) => FileOwner::Coordinator(coordinator_kind(kind)?),
    };
    Ok(Record::FileSettings { owner, settings: file.settings.into_iter().collect() })
}

//! The schemas that were deleted for good after a cut. The cut's records may need them, so they come back.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use bytes::Bytes;
use semel_record::Batches;
use semel_schema::subjects::{Export, State, split_context};
use serde_json::Value;

use crate::restore::{
    source::{LoadedCut, Source},
    topic::committed::LIMITS,
};

/// The versions whose ids the later registry lacks.
#[derive(Default)]
pub(crate) struct DeletedSchemas {
    /// The keys and values that register them again.
    pub(crate) records: Vec<(Bytes, Bytes)>,
    /// The subjects of those.
    pub(crate) revived: BTreeSet<String>,
    /// The subjects of the others, whose version numbers belong to new schemas.
    pub(crate) replaced: BTreeSet<String>,
}

/// The last record of each subject and version.
type VersionRecords = BTreeMap<(String, i64), (Bytes, Bytes)>;

impl DeletedSchemas {
    pub(crate) fn find(source: &Source, topic: &str, data: &LoadedCut, users: &LoadedCut) -> Result<Self> {
        let [then, now] = [data, users].map(|cut| cut.image.topic_by_name(topic).map(|topic| topic.id));
        let mut found = Self::default();
        if then.is_none() || then != now || users.cut.name <= data.cut.name {
            return Ok(found);
        }
        let ((before, mut records), (after, _)) = (load(source, data, topic)?, load(source, users, topic)?);
        let ids: BTreeSet<_> =
            after.versions.iter().map(|one| (split_context(&one.subject).0, one.id)).collect();
        let taken: BTreeSet<_> = after.versions.iter().map(|one| (&one.subject, one.version)).collect();
        for version in
            before.versions.iter().filter(|one| !ids.contains(&(split_context(&one.subject).0, one.id)))
        {
            let subject = version.subject.clone();
            match records.remove(&(subject.clone(), version.version.into())) {
                Some(record) if !taken.contains(&(&subject, version.version)) => {
                    found.records.push(record);
                    found.revived.insert(subject)
                }
                _ => found.replaced.insert(subject),
            };
        }
        Ok(found)
    }
}

fn load(source: &Source, cut: &LoadedCut, topic: &str) -> Result<(Export, VersionRecords)> {
    let (mut state, mut versions) = (State::default(), VersionRecords::new());
    for saved in cut.image.topic_by_name(topic).into_iter().flat_map(|topic| cut.partitions_of(topic).take(1))
    {
        let extents = source.extents(&saved?)?;
        for bytes in source.download(&extents, 1) {
            for batch in Batches::new(bytes?) {
                let batch = batch?;
                for record in batch.records(&LIMITS)?.filter(|_| !batch.header.attributes.is_control()) {
                    let record = record?;
                    let key = record.key.unwrap_or_default();
                    if state.apply(&key, record.value.as_deref()).is_ok()
                        && let Some((name, value)) = version_of(&key).zip(record.value)
                    {
                        versions.insert(name, (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)));
                    }
                }
            }
        }
    }
    Ok((state.export(), versions))
}

fn version_of(key: &[u8]) -> Option<(String, i64)> {
    let key = serde_json::from_slice::<Value>(key).ok().filter(|key| key["keytype"] == "SCHEMA")?;
    // Another registry's key may have a position, which would no longer fit.
    key.get("seq").is_none().then_some((key["subject"].as_str()?.to_owned(), key["version"].as_i64()?))
}

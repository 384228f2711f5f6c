//! The causes that brokers report for the object store, tiered topics and backups.

use std::collections::BTreeMap;

use semel_metadata::health::HealthSubject;
use semel_proto::internal::v1::{ProbeBrokerResponse, probe_broker_response::Faults};

use super::Diagnosis;
use crate::health::{
    kind::{self, Kind},
    sample::sample,
};

/// The reason for each fault, by the name of its cause and its partition. The partition is empty for a fault of the whole broker.
pub type StorageFaults = BTreeMap<&'static str, BTreeMap<String, String>>;

const EFFECTS: [(Kind, &str); 8] = [
    (kind::OBJECT_STORE_FAILING, "requests to the object store fail"),
    (kind::OBJECT_STORE_SLOW, "the object store is slow"),
    (kind::OBJECT_STORE_MISMATCH, "it does not upload or delete objects"),
    (kind::OBJECT_STORE_CONFLICT, "it does not upload or delete objects"),
    (kind::TIERED_UPLOAD_FAILING, "tiered objects cannot be uploaded or deleted"),
    (kind::TIERED_UPLOAD_BLOCKED, "uploads wait for a transaction, so records stay on the local disk"),
    (kind::TIERED_READ_FAILING, "tiered records cannot be read"),
    (kind::BACKUP_FAILING, "the backup is failing"),
];

/// The bounded form that a broker reports.
pub(crate) fn summarize(faults: StorageFaults) -> BTreeMap<String, Faults> {
    let summaries = faults.into_iter().filter_map(|(cause, reasons)| {
        let (first, reason) = reasons.first_key_value()?;
        let reason = if first.is_empty() { reason.clone() } else { format!("{first}: {reason}") };
        let partitions = Some(sample(reasons.into_keys().filter(|name| !name.is_empty()), |name| name));
        Some((cause.to_owned(), Faults { partitions, reason }))
    });
    summaries.collect()
}

impl Diagnosis<'_> {
    pub(super) fn object_storage(&mut self, subject: HealthSubject<'_>, report: &ProbeBrokerResponse) {
        for (kind, effect) in EFFECTS {
            if let Some(Faults { partitions, reason }) = report.object_storage.get(kind.name) {
                self.add(kind, subject, format!("{effect}; {reason}"), partitions.clone());
            }
        }
    }
}

//! Storing a decision directly after the records that it was decided on.

use semel_env::{Entropy as _, RealEntropy};
use semel_proto::v1::{Error, ErrorCode, Header, Record};

use super::{Leader, RETRY_PAUSE, Snapshot, Store, StoreError, topic};

/// A random value on the first record of a batch, by which its writer recognises it.
pub(super) const BATCH_HEADER: &str = "semel-batch";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendOutcome {
    Stored,
    /// Nothing was stored, because the snapshot is out of date. The cached one is newer.
    Outdated,
}

impl Store {
    /// Repeats the append until its outcome is known; the caller limits the time. After an error it may still have been stored.
    pub(crate) async fn append(
        &self,
        on: &Snapshot,
        records: Vec<semel_schema::subjects::Record>,
    ) -> Result<AppendOutcome, StoreError> {
        let Some(mut leader) = on.leader.clone() else {
            let new = topic::new_topic(&self.cluster.image(), &self.topic, self.replication_factor);
            self.cluster.create_topic(new).await?;
            return self.current().await.map(|_| AppendOutcome::Outdated);
        };
        let highest_id = records
            .last()
            .and_then(semel_schema::subjects::Record::highest_id)
            .unwrap_or_else(|| on.state.highest_id());
        while let Err(error) = self.raise_ceiling(&on.generation, highest_id).await {
            if !matches!(&error, StoreError::Cluster(cause) if is_transient(cause)) {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let (batch, mut is_in_doubt) = (batch_of(records), false);
        loop {
            let Err(error) = leader.append(batch.clone(), Some(on.position)).await else {
                return Ok(AppendOutcome::Stored);
            };
            let is_conflict = error.end_offset.is_some();
            if !is_conflict && !is_transient(&error) {
                return Err(error.into());
            }
            is_in_doubt |= !is_conflict;
            let now = self.current().await?;
            leader = match &now.leader {
                Some(next) if now.generation == on.generation && now.position >= on.position => next.clone(),
                _ => return Ok(AppendOutcome::Outdated),
            };
            if now.position > on.position {
                if is_in_doubt && is_stored(&leader, on.position, &batch).await? {
                    return Ok(AppendOutcome::Stored);
                }
                self.metrics.conflicts.inc();
                return Ok(AppendOutcome::Outdated);
            }
            // The offset is still free, or holds a record that is not committed yet.
            tracing::info!(topic = self.topic, %error, "retrying a write to the schema topic");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn is_transient(error: &Error) -> bool {
    error.retriable
        || matches!(error.error_code(), ErrorCode::UnknownServerError | ErrorCode::BrokerNotAvailable)
}

pub(super) fn batch_of(records: Vec<semel_schema::subjects::Record>) -> Vec<Record> {
    let records = records.into_iter().map(|record| Record {
        key: Some(record.key.into()),
        value: record.value.map(Into::into),
        ..Record::default()
    });
    let mut batch: Vec<_> = records.collect();
    if let Some(first) = batch.first_mut() {
        let value = format!("{:016x}", RealEntropy.next_u64());
        first.headers.push(Header { key: BATCH_HEADER.to_owned(), value: Some(value.into()) });
    }
    batch
}

async fn is_stored(leader: &Leader, offset: i64, batch: &[Record]) -> Result<bool, StoreError> {
    let (found, _) = leader.next(&mut leader.fetch(offset..offset + 1).await?).await?;
    Ok(found.first().zip(batch.first()).is_some_and(|(found, sent)| found.headers == sent.headers))
}

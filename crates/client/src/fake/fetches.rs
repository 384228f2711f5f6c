//! The fake brokers' fetches of many partitions over one stream.

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset, Timestamp};
use semel_proto::v1::{self, ErrorCode, fetch_many_response::Outcome};
use semel_record::{BatchBuilder, RecordHeader};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Status, Streaming};

use super::{FakePartition, Node};

/// Records in one answer, few so that tests see several.
const RECORDS_AT_ONCE: usize = 3;

impl FakePartition {
    /// The next records as one batch; empty at the end.
    fn batch(&self, from: i64) -> (Bytes, i64) {
        let records: Vec<_> =
            self.records.iter().filter(|one| one.offset >= from).take(RECORDS_AT_ONCE).cloned().collect();
        let Some(first) = records.first() else { return (Bytes::new(), from) };
        (batch_of(&records, self.leader_epoch), first.offset + records.len() as i64)
    }
}

/// Of at least one record. They get consecutive offsets from the first one's.
pub(super) fn batch_of(records: &[v1::Record], leader_epoch: i32) -> Bytes {
    let mut builder = BatchBuilder::new().stamp(Offset(records[0].offset), LeaderEpoch(leader_epoch));
    for record in records {
        let headers = record.headers.iter().map(|header| RecordHeader {
            key: Bytes::copy_from_slice(header.key.as_bytes()),
            value: header.value.clone(),
        });
        let timestamp = Timestamp(record.timestamp_ms.unwrap_or(-1));
        let headers: Vec<_> = headers.collect();
        builder.push(timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    builder.build().expect("a few records make a batch").bytes
}

impl Node {
    /// Answers each request when its partition has something.
    pub(super) async fn fetch_all(
        self,
        mut requests: Streaming<v1::FetchManyRequest>,
        to: mpsc::Sender<Result<v1::FetchManyResponse, Status>>,
    ) {
        // Those that were taken back are answered too: a client must bear that.
        let mut waiting = JoinSet::new();
        let mut changed = self.shared.changed.subscribe();
        loop {
            tokio::select! {
                request = requests.message() => {
                    let Ok(Some(v1::FetchManyRequest { number, request, .. })) = request else { return };
                    let Some(request) = request else { continue };
                    let (node, to) = (self.clone(), to.clone());
                    waiting.spawn(async move {
                        let outcome = match node.fetch_one(&request).await {
                            Ok(response) => Outcome::Response(response),
                            Err(error) => Outcome::Error(error),
                        };
                        let _ = to.send(Ok(v1::FetchManyResponse { number, outcome: Some(outcome) })).await;
                    });
                }
                _ = changed.changed() => {
                    if self.up().is_err() {
                        let _ = to.send(Err(Status::unavailable("the broker is down"))).await;
                        return;
                    }
                }
            }
        }
    }

    async fn fetch_one(&self, request: &v1::FetchRequest) -> Result<v1::FetchResponse, v1::Error> {
        let mut changed = self.shared.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let is_cut_off = self.is_cut_off();
            if is_cut_off {
                // It waits in vain, as long as clients let it.
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
            {
                let mut world = self.shared.lock();
                let found = world.led_by(self.id, &request.topic, request.partition)?;
                if request.offset < found.log_start || request.offset > found.end() {
                    let text = format!("the log has offsets {} to {}", found.log_start, found.end());
                    return Err(v1::Error::new(ErrorCode::OffsetOutOfRange, text));
                }
                let (mut batches, mut next_offset) = found.batch(request.offset);
                if is_cut_off {
                    (batches, next_offset) = (Bytes::new(), request.offset);
                }
                if !batches.is_empty() || is_cut_off {
                    return Ok(v1::FetchResponse {
                        batches,
                        next_offset,
                        high_watermark: found.end(),
                        last_stable_offset: found.end(),
                        log_start_offset: found.log_start,
                        ..v1::FetchResponse::default()
                    });
                }
            }
            // The sender lives in `self`.
            let _ = changed.changed().await;
        }
    }
}

//! DescribeQueues and ListJobs at a queue's owner.

use std::collections::BTreeMap;

use bytes::Bytes;
use semel_broker_ops::QuotaKind;
use semel_messaging::queue::{JobEntry, QueueStatus, attached_to};
use semel_model::Offset;
use semel_proto::{jobs_v1 as jobs, v1::Error};

use super::{
    driver::note_ends,
    messages::{self, JobFilter},
    owner::Owner,
    reader::Content,
};
use crate::call::Call;

/// A list ends once it has so many bytes.
pub(super) const LIST_BYTES: usize = 2 << 20;
/// Of one read of errors and copies.
const READ_BYTES: usize = 32 << 10;
const UNREADABLE_MAX: usize = 10;

pub(super) async fn describe(call: &Call, owner: &Owner, is_probe: bool) -> Result<jobs::Queue, Error> {
    if !is_probe {
        note_ends(owner, true).await;
    }
    let _timed = call.node.ops.quotas.time(&call.context);
    owner.scan(|serving| {
        let unreadable = serving.unreadable.values().take(UNREADABLE_MAX).cloned().collect();
        let is_counted = !is_probe || serving.queue.needs_attention();
        let status = if is_counted { serving.queue.status(owner.now()) } else { QueueStatus::default() };
        let status = serving.write_error.is_none().then(|| messages::status(&status, unreadable));
        jobs::Queue {
            name: owner.name.clone(),
            policy: Some(messages::policy(serving.queue.policy())),
            broker_id: call.node.ops.cluster.broker_id().get(),
            status,
            error: serving.write_error.clone(),
        }
    })
}

pub(super) async fn list(
    call: &Call,
    owner: &Owner,
    filter: &JobFilter,
) -> Result<jobs::ListJobsResponse, Error> {
    let quotas = &call.node.ops.quotas;
    quotas.throttle(&call.context, QuotaKind::Fetch).await;
    let entries = {
        let _timed = quotas.time(&call.context);
        owner.scan(|serving| {
            serving.queue.list(filter.state, filter.id.clone(), filter.after, filter.limit + 1)
        })?
    };
    let (mut response, mut bytes, mut values) =
        (jobs::ListJobsResponse::default(), 0, Values { owner, last: BTreeMap::new() });
    let mut last = filter.after;
    for entry in entries {
        if response.jobs.len() == filter.limit || bytes >= LIST_BYTES {
            response.next_page = format!("{last:x}");
            break;
        }
        let error = values.get(entry.number, entry.error).await.unwrap_or_default();
        let record = if filter.with_records { values.record_of(&entry).await } else { None };
        last = entry.number;
        let job = messages::description(entry, &error, record);
        bytes += messages::listed_bytes(std::slice::from_ref(&job));
        response.jobs.push(job);
    }
    quotas.charge(&call.context, QuotaKind::Fetch, bytes as u64);
    Ok(response)
}

/// Reads of a state topic. Neighbours in a list are often neighbours there. What cannot be read is left out of the list.
struct Values<'a> {
    owner: &'a Owner,
    last: BTreeMap<Offset, Bytes>,
}

impl Values<'_> {
    async fn get(&mut self, number: u64, offset: Option<Offset>) -> Option<Bytes> {
        let offset = offset?;
        if !self.last.contains_key(&offset) {
            let (records, _) = self
                .owner
                .reader
                .read(self.owner.partition, offset, Content::Values, READ_BYTES)
                .await
                .ok()?;
            self.last = records.into_iter().map(|record| (record.offset, record.content)).collect();
        }
        attached_to(number, self.last.get(&offset)?)
    }

    async fn record_of(&mut self, entry: &JobEntry) -> Option<Bytes> {
        if entry.record.is_some() {
            return entry.record.clone();
        }
        if entry.copy.is_some() {
            return self.get(entry.number, entry.copy).await;
        }
        let (records, _) =
            self.owner.reader.read(entry.partition, entry.id.2, Content::Jobs, 1).await.ok()?;
        records.into_iter().next().filter(|record| record.offset == entry.id.2).map(|record| record.content)
    }
}

//! Leasing jobs to the callers that wait, and admitting records as far as they are needed for that.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use semel_model::{Offset, Timestamp, TopicPartition};

use super::{
    CallId, Queue, Reply,
    format::{Key, Phase, Row, Slot},
};

/// Of the records in one response, unless it has only one.
const RESPONSE_BYTES: usize = 1 << 20;
/// No record is admitted while so many bytes are in memory.
pub(super) const HELD_BYTES_MAX: usize = 32 << 20;

/// Identifies one lease of one job. As text it has 28 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub(super) slot: Slot,
    pub(super) id: u64,
    pub(super) lease: u16,
}

/// A job that a caller gets.
#[derive(Clone, Debug)]
pub struct Lease {
    /// For the job's settlement.
    pub receipt: Receipt,
    /// The name of the record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: Offset,
    /// 1, plus the job's failures.
    pub attempt: u32,
    /// The lease's duration.
    pub lease_ms: i64,
    /// The record, in the shell's encoding.
    pub record: Bytes,
}

/// A caller that waits for jobs.
#[derive(Clone, Copy)]
pub(super) struct Receiver {
    max_jobs: usize,
    lease_ms: i64,
}

/// Why a queue admits no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum Full {
    #[error("it holds {0} unfinished jobs, which is its max_unfinished")]
    Jobs(i64),
    #[error("its unfinished jobs have {0} bytes, which is its max_unfinished_bytes")]
    Bytes(i64),
    #[error(
        "its creator's queues have used up their share of the broker's memory (queue_memory_bytes), so make room in the one with the most jobs"
    )]
    Memory,
}

impl<O> Queue<O> {
    /// Adds a caller, who gets a reply when there is a job. Without `lease_ms` the policy's applies.
    pub fn receive(&mut self, now: Timestamp, call: CallId, max_jobs: usize, lease_ms: Option<i64>) {
        self.called_at = now.get();
        self.receivers
            .insert(call, Receiver { max_jobs, lease_ms: lease_ms.unwrap_or(self.table.policy.lease_ms) });
    }

    /// Removes such a caller. Returns false if it is too late, and its reply is on its way.
    pub fn cancel(&mut self, now: Timestamp, call: CallId) -> bool {
        self.called_at = now.get();
        self.receivers.remove(&call).is_some()
    }

    /// Whether there are jobs that only have to be read, so that a caller should not be told that there are none.
    pub fn has_jobs_coming(&self) -> bool {
        self.may_lease()
            && (!self.table.unloaded.is_empty() || self.full().is_none() && self.sources.has_unread())
    }

    pub(super) fn dispatch(&mut self, now: i64) {
        while let Some((&call, &receiver)) = self.receivers.first_key_value() {
            let leases = self.lease_to(now, receiver);
            if leases.is_empty() {
                break;
            }
            self.receivers.remove(&call);
            self.called_at = now;
            self.staged.replies.push(Reply::Leased(call, leases));
        }
        // Without a worker too, so that retention does not delete them.
        while self.admit(now, true) {}
    }

    pub(super) fn full(&self) -> Option<Full> {
        let policy = &self.table.policy;
        if self.table.len() as i64 >= policy.max_unfinished {
            Some(Full::Jobs(policy.max_unfinished))
        } else if self.table.bytes >= policy.max_unfinished_bytes {
            Some(Full::Bytes(policy.max_unfinished_bytes))
        } else {
            self.is_out_of_memory.then_some(Full::Memory)
        }
    }

    fn may_lease(&self) -> bool {
        self.table.policy.max_running == 0 || self.table.running < self.table.policy.max_running
    }

    fn lease_to(&mut self, now: i64, Receiver { max_jobs, lease_ms }: Receiver) -> Vec<Lease> {
        if self.may_lease()
            && self.table.running_suspects == 0
            && let Some(&(_, slot)) = self.table.suspects.first()
        {
            return vec![self.lease(now, slot, lease_ms)];
        }
        let (mut leases, mut bytes) = (Vec::new(), 0);
        while leases.len() < max_jobs
            && self.may_lease()
            && !self.is_backlogged()
            && let Some(slot) = self.next_job(now)
        {
            bytes += self.table.get(slot).map_or(0, |row| row.bytes as usize);
            if bytes > RESPONSE_BYTES && !leases.is_empty() {
                break;
            }
            leases.push(self.lease(now, slot, lease_ms));
        }
        leases
    }

    /// The oldest job and a new record take turns, so that neither retries nor a backlog starve the other.
    fn next_job(&mut self, now: i64) -> Option<Slot> {
        if std::mem::take(&mut self.is_turn_of_sources) || self.table.deliverable.is_empty() {
            // A record may have to wait for its key.
            let known = self.table.deliverable.len();
            while self.table.deliverable.len() == known && self.admit(now, false) {}
            if self.table.deliverable.len() > known {
                return self.table.deliverable.last().map(|(_, slot)| *slot);
            }
        }
        self.is_turn_of_sources = !self.table.deliverable.is_empty();
        self.table.deliverable.first().map(|(_, slot)| *slot)
    }

    /// Gives the next record a row. Returns whether there was one, and room for it.
    fn admit(&mut self, now: i64, only_expiring: bool) -> bool {
        if self.full().is_some() || self.is_backlogged() || self.table.held_bytes >= HELD_BYTES_MAX {
            return false;
        }
        let Some((source, record)) = self.sources.take(now, only_expiring) else { return false };
        self.next_id += 1;
        let row = Row {
            id: self.next_id,
            source,
            offset: record.offset.get(),
            timestamp: record.timestamp,
            key_hash: record.key_hash,
            bytes: record.content.len().try_into().unwrap_or(u32::MAX),
            phase: Phase::Ready,
            at: if record.timestamp < 0 { now } else { record.timestamp.min(now) },
            ..Row::default()
        };
        let slot = self.table.insert(now, row, record.content);
        self.staged.keys.insert(Key::Row(slot));
        if only_expiring {
            self.stage_copy(slot);
        }
        true
    }

    fn lease(&mut self, now: i64, slot: Slot, lease_ms: i64) -> Lease {
        let record = self.table.record(slot).expect("a deliverable job has its record").clone();
        let row = self.change(slot, |row| {
            (row.phase, row.at, row.is_excused) = (Phase::Leased, now + lease_ms, false);
            row.lease = row.lease.wrapping_add(1);
        });
        let cursor = &self.sources.all[&row.source].cursor;
        Lease {
            receipt: Receipt { slot, id: row.id, lease: row.lease },
            topic: cursor.topic.clone(),
            partition: cursor.partition,
            offset: Offset(row.offset),
            attempt: u32::from(row.failures) + 1,
            lease_ms,
            record,
        }
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:016x}{:04x}", self.slot, self.id, self.lease)
    }
}

impl FromStr for Receipt {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_valid = text.len() == 28 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let bits = u128::from_str_radix(text, 16).ok().filter(|_| is_valid).ok_or(())?;
        Ok(Self { slot: (bits >> 80) as Slot, id: (bits >> 16) as u64, lease: bits as u16 })
    }
}

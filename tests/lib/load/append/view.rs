//! A consumer with `read_committed`: it leaves out what was aborted, as every client has to, by the broker's list of aborted
//! transactions and the markers in the log.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, anyhow};
use semel_kafka_wire::{ErrorCode, Records, messages as m};

use crate::batch::batches;
use crate::history::append::{Key, Value};
use crate::requests;
use crate::routed::{Place, Routed};
use crate::typed::{CONTROL, Client, TRANSACTIONAL};

/// The lists of a topic as far as they were read.
#[derive(Debug)]
pub(super) struct View {
    isolation: i8,
    positions: BTreeMap<i32, i64>,
    lists: BTreeMap<Key, Vec<Value>>,
}

impl View {
    /// Nothing read yet.
    pub(super) fn new(isolation: i8) -> Self {
        Self { isolation, positions: BTreeMap::new(), lists: BTreeMap::new() }
    }

    pub(super) fn list(&self, key: Key) -> &[Value] {
        self.lists.get(&key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn into_lists(self) -> BTreeMap<Key, Vec<Value>> {
        self.lists
    }

    /// Reads a partition until everything below `end` is decided and read. Errors: patience ends, or a record is none of ours.
    pub(super) fn advance(
        &mut self,
        client: &mut Routed,
        patient: &mut impl FnMut() -> bool,
        topic: &str,
        partition: i32,
        end: i64,
    ) -> Result<()> {
        let (leader, level) = (Place::Leader(topic.to_owned(), partition), self.isolation);
        loop {
            let position = *self.positions.entry(partition).or_default();
            if position >= end {
                return Ok(());
            }
            let fetched =
                client.ask(&leader, &mut *patient, |client| fetch(client, level, topic, partition, position));
            let fetched = fetched.map_err(|refusal| anyhow!("Fetch of {topic}-{partition}: {refusal:?}"))?;
            self.take(partition, &fetched)?;
            if !patient() {
                let at = self.positions.get(&partition);
                return Err(anyhow!("{topic}-{partition} stays undecided at {at:?}, below {end}"));
            }
        }
    }

    fn take(&mut self, partition: i32, fetched: &m::fetch::PartitionData) -> Result<()> {
        let Records::Bytes(bytes) = &fetched.records else { return Ok(()) };
        let position = self.positions.entry(partition).or_default();
        let mut listed: Vec<_> = fetched.aborted_transactions.iter().flatten().collect();
        listed.sort_by_key(|one| one.first_offset);
        let mut listed = listed.into_iter().peekable();
        // Producers whose transaction at this point of the log was aborted.
        let mut aborted = BTreeSet::new();
        for batch in batches(bytes) {
            // An answer begins with the whole batch in which the asked offset lies.
            if batch.last_offset < *position {
                continue;
            }
            *position = batch.last_offset + 1;
            while let Some(one) = listed.next_if(|one| one.first_offset <= batch.last_offset) {
                aborted.insert(one.producer_id);
            }
            if batch.attributes & CONTROL != 0 {
                // A marker ends the producer's transaction, and its next one may be committed.
                aborted.remove(&batch.producer_id());
                continue;
            }
            if batch.attributes & TRANSACTIONAL != 0 && aborted.contains(&batch.producer_id()) {
                continue;
            }
            for value in batch.values() {
                let text = std::str::from_utf8(value).context("a record of ours")?;
                let (key, value) = text.split_once(' ').context("a record of ours")?;
                self.lists.entry(key.parse()?).or_default().push(value.parse()?);
            }
        }
        Ok(())
    }
}

/// `Fetch` v11 without a session.
fn fetch(
    client: &mut Client,
    isolation_level: i8,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<(ErrorCode, m::fetch::PartitionData)> {
    let request = m::FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation_level,
        ..requests::fetch(topic, partition, offset, 1 << 20)
    };
    let answer = client.ask(11, request)?;
    if answer.error_code != ErrorCode::None {
        return Ok((answer.error_code, m::fetch::PartitionData::default()));
    }
    let topic = answer.responses.into_iter().next().context("a topic in the answer")?;
    let data = topic.partitions.into_iter().next().context("a partition in the answer")?;
    // Whoever was deposed and does not know it has a shorter log than its successor: a reason to ask elsewhere.
    let code = if data.error_code == ErrorCode::OffsetOutOfRange {
        ErrorCode::OffsetNotAvailable
    } else {
        data.error_code
    };
    Ok((code, data))
}

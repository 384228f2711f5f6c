//! Produce requests whose records each have an idempotency key of their own, made fast enough to measure a broker.

use std::io::Write as _;
use std::ops::Range;

use anyhow::{Result, ensure};

use crate::batch::{self, Batch};
use crate::clock;
use crate::wire::{self, Conn, Reader, code};

/// A key is its batch's number and its record's place, in hexadecimal: as long as a UUID without its hyphens.
const KEY_BYTES: usize = 32;
const NUMBER_BYTES: usize = 16;
/// Stands where a record key of as many bytes is put.
const RECORD_KEY: &[u8; 8] = b"customer";
/// As many as Kafka's idempotent producers have.
const IN_FLIGHT: u64 = 5;

/// One request, whose partition, keys and checksum are overwritten for each batch.
#[derive(Debug)]
pub struct KeyedRequest {
    frame: Vec<u8>,
    batch_at: usize,
    keys_at: Vec<usize>,
    record_keys_at: Vec<usize>,
}

impl KeyedRequest {
    /// For batches of `records` values of `value_bytes` each. Unless `is_keyed`, the header has another name of the same length.
    /// With `has_record_keys`, each record has one that Sarama's partitioner would put into its partition.
    #[must_use]
    pub fn new(
        topic: &str,
        records: usize,
        value_bytes: usize,
        is_keyed: bool,
        has_record_keys: bool,
    ) -> Self {
        let name = if is_keyed { "idempotency-key" } else { "correlation-key" };
        let (value, key) = (vec![b'v'; value_bytes], [b'0'; KEY_BYTES]);
        let record =
            ((has_record_keys.then_some(&RECORD_KEY[..]), Some(&value[..])), vec![(name, Some(&key[..]))]);
        let encoded = Batch::with_headers(clock::unix_ms(), &vec![record; records]).encode();
        let mut frame = wire::frame(0, 7, 0, &wire::produce_body(topic, -1, &[(0, &encoded)]));
        let batch_at = frame.len() - encoded.len();
        // One byte, the key's length, stands between a header's name and its value.
        let names = encoded.windows(name.len()).enumerate().filter(|(_, bytes)| *bytes == name.as_bytes());
        let keys_at: Vec<_> = names.map(|(at, _)| batch_at + at + name.len() + 1).collect();
        for (place, at) in keys_at.iter().enumerate() {
            frame[at + NUMBER_BYTES..at + KEY_BYTES].copy_from_slice(format!("{place:016x}").as_bytes());
        }
        let record_keys =
            encoded.windows(RECORD_KEY.len()).enumerate().filter(|(_, bytes)| bytes == RECORD_KEY);
        let record_keys_at = record_keys.map(|(at, _)| batch_at + at).collect();
        Self { frame, batch_at, keys_at, record_keys_at }
    }

    /// Sends the batches with these `numbers`, each to the partition of its number modulo `partitions`.
    ///
    /// # Errors
    /// The connection failed, or a batch was refused.
    pub fn send(&mut self, conn: &mut Conn, partitions: u64, numbers: Range<u64>) -> Result<()> {
        let (mut next, mut answer) = (numbers.start, Vec::new());
        let record_keys: Vec<_> =
            (0..partitions).filter_map(|partition| record_key(partition, partitions)).collect();
        for answered in numbers.clone() {
            while next < numbers.end.min(answered + IN_FLIGHT) {
                let partition = usize::try_from(next % partitions)?;
                for at in &self.record_keys_at {
                    self.frame[*at..at + RECORD_KEY.len()].copy_from_slice(record_keys[partition].as_bytes());
                }
                self.renumber(next, i32::try_from(partition)?);
                conn.stream.write_all(&self.frame)?;
                next += 1;
            }
            wire::read_frame_into(&mut conn.stream, &mut answer)?;
            let mut r = Reader(&answer);
            let (_correlation, _topics, _name, _partitions) = (r.i32()?, r.i32()?, r.str()?, r.i32()?);
            let (partition, code) = (r.i32()?, r.i16()?);
            ensure!(code == code::NONE, "batch {answered} to partition {partition}: error {code}");
        }
        Ok(())
    }

    fn renumber(&mut self, number: u64, partition: i32) {
        let digits = format!("{number:016x}");
        for at in &self.keys_at {
            self.frame[*at..at + NUMBER_BYTES].copy_from_slice(digits.as_bytes());
        }
        // The partition stands before the batch's length.
        self.frame[self.batch_at - 8..self.batch_at - 4].copy_from_slice(&partition.to_be_bytes());
        batch::seal(&mut self.frame[self.batch_at..]);
    }
}

/// One whose FNV-1a hash gives this partition.
fn record_key(partition: u64, partitions: u64) -> Option<String> {
    let hash = |key: &str| {
        key.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    };
    let mut keys = (0..u32::MAX).map(|number| format!("{number:08x}"));
    keys.find(|key| u64::from(hash(key).cast_signed().unsigned_abs()) % partitions == partition)
}

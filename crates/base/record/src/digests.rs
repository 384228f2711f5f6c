//! The digests of records with idempotency keys. They are stored in key indexes, so they never change.

use sha2::{Digest as _, Sha256};
use twox_hash::XxHash3_64;

use crate::{RecordView, idempotency::KeyedRecord};

const BLOCK_BYTES: usize = 64;
/// What fits into one block of SHA-256 beside the padding: a byte, and the length.
const SHORT_KEY_BYTES_MAX: usize = BLOCK_BYTES - 1 - size_of::<u64>();
/// SHA-256's initial hash value: FIPS 180-4, 5.3.3.
const INITIAL: [u32; 8] =
    [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a, 0x510e_527f, 0x9b05_688c, 0x1f83_d9ab, 0x5be0_cd19];
const KEYS_AT_ONCE: usize = 8;

/// The identity of an idempotency key: see [`KeyedRecord::key`].
#[must_use]
pub fn key_digest(key: &[u8]) -> u128 {
    let mut first = [0; 16];
    first.copy_from_slice(&Sha256::digest(key)[..16]);
    u128::from_be_bytes(first)
}

pub(crate) fn content_digest(view: &RecordView<'_>) -> u64 {
    of_parts(&parts(view))
}

/// Each part is hashed by itself, so that no byte can move from the key to the value. Null is all zeros.
#[inline]
fn parts(view: &RecordView<'_>) -> [[u8; 9]; 2] {
    let part = |bytes: Option<&[u8]>| {
        let mut part = [u8::from(bytes.is_some()); 9];
        part[1..].copy_from_slice(&bytes.map_or(0, XxHash3_64::oneshot).to_be_bytes());
        part
    };
    [part(view.key), part(view.value)]
}

#[inline]
fn of_parts(parts: &[[u8; 9]; 2]) -> u64 {
    XxHash3_64::oneshot(parts.as_flattened())
}

/// The keyed records of a batch.
///
/// Short keys are hashed several at a time. One by one, each hash would wait for the small stores that made its input, and
/// none would overlap with the next.
#[derive(Default)]
pub(crate) struct Digests {
    records: Vec<KeyedRecord>,
    waiting: [Waiting; KEYS_AT_ONCE],
    waiting_count: usize,
}

/// The inputs for the digests of a record.
struct Waiting {
    position: usize,
    /// The key, padded.
    block: [u8; BLOCK_BYTES],
    parts: [[u8; 9]; 2],
}

impl Default for Waiting {
    fn default() -> Self {
        Self { position: 0, block: [0; BLOCK_BYTES], parts: Default::default() }
    }
}

impl Digests {
    #[inline]
    pub(crate) fn push(&mut self, view: &RecordView<'_>, key: &[u8]) {
        if key.len() > SHORT_KEY_BYTES_MAX {
            return self.records.push(KeyedRecord::new(view, key));
        }
        let waiting = &mut self.waiting[self.waiting_count];
        waiting.position = self.records.len();
        waiting.block = [0; BLOCK_BYTES];
        waiting.block[..key.len()].copy_from_slice(key);
        waiting.block[key.len()] = 0x80;
        waiting.block[SHORT_KEY_BYTES_MAX + 1..].copy_from_slice(&(key.len() as u64 * 8).to_be_bytes());
        waiting.parts = parts(view);
        self.records.push(KeyedRecord { offset_delta: view.offset_delta, key: 0, content: 0 });
        self.waiting_count += 1;
        if self.waiting_count == KEYS_AT_ONCE {
            self.hash_waiting();
        }
    }

    pub(crate) fn finish(mut self) -> Vec<KeyedRecord> {
        self.hash_waiting();
        self.records
    }

    fn hash_waiting(&mut self) {
        let waiting = &self.waiting[..std::mem::take(&mut self.waiting_count)];
        let mut states = [INITIAL; KEYS_AT_ONCE];
        for (state, one) in states.iter_mut().zip(waiting) {
            sha2::block_api::compress256(state, std::slice::from_ref(&one.block));
        }
        for (state, one) in states.iter().zip(waiting) {
            let record = &mut self.records[one.position];
            record.key = state[..4].iter().fold(0, |key, word| key << 32 | u128::from(*word));
            record.content = of_parts(&one.parts);
        }
    }
}

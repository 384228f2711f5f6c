//! The bytes of a run: pages of a Bloom filter, then pages of entries in the order of their keys, each key once.
//!
//! ```text
//!   page    4092 bytes of content, padded with zeros | CRC-32C of the run's salt, the page's number and the content
//!   filter  127 blocks a page, each of 8 words of 32 bits
//!   entry   85 a page: key (16) | content hash (8) | offset (8) | producer id, or -1 outside of transactions (8) | time (8)
//! ```
//!
//! Numbers are big-endian. How many blocks and entries a run has stands in the manifest.

use semel_model::{Millis, Offset, ProducerId, Timestamp};

pub(super) const PAGE_BYTES: usize = 4096;
const CONTENT_BYTES: usize = PAGE_BYTES - 4;
pub(super) const ENTRY_BYTES: usize = 48;
pub(super) const BLOCK_BYTES: usize = 32;
pub(super) const ENTRIES_PER_PAGE: u64 = (CONTENT_BYTES / ENTRY_BYTES) as u64;
pub(super) const BLOCKS_PER_PAGE: u64 = (CONTENT_BYTES / BLOCK_BYTES) as u64;
/// 16 bits for each key: about one lookup in 800 of a key that is not there reads entries.
const KEYS_PER_BLOCK: u64 = 16;
/// An entry with its share of the filter.
pub(super) const DISK_BYTES_PER_KEY: u64 = 50;

pub(super) type Page = [u8; PAGE_BYTES];

/// A key, and the record that brought it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub key: u128,
    pub content: u64,
    pub offset: Offset,
    /// [`ProducerId::NONE`] unless the record is transactional.
    pub producer_id: ProducerId,
    /// The start of its window: the append, or a later moment.
    pub since: Timestamp,
}

impl Entry {
    pub(super) fn is_expired(&self, window: Millis, now: Timestamp) -> bool {
        self.since.plus(window) <= now
    }

    #[inline]
    pub(super) fn to_bytes(self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[..16].copy_from_slice(&self.key.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.content.to_be_bytes());
        bytes[24..32].copy_from_slice(&self.offset.0.to_be_bytes());
        bytes[32..40].copy_from_slice(&self.producer_id.0.to_be_bytes());
        bytes[40..].copy_from_slice(&self.since.0.to_be_bytes());
        bytes
    }

    #[inline]
    pub(super) fn from_bytes(bytes: &[u8; ENTRY_BYTES]) -> Self {
        let words = bytes.as_chunks::<8>().0;
        Self {
            key: key_of(bytes),
            content: u64::from_be_bytes(words[2]),
            offset: Offset(i64::from_be_bytes(words[3])),
            producer_id: ProducerId(i64::from_be_bytes(words[4])),
            since: Timestamp(i64::from_be_bytes(words[5])),
        }
    }
}

#[inline]
pub(super) fn key_of(entry: &[u8; ENTRY_BYTES]) -> u128 {
    u128::from_be_bytes(entry.as_chunks::<16>().0[0])
}

/// The half of a key that places it in a run. The other half sets the bits of the filter.
#[inline]
pub(super) const fn prefix(key: u128) -> u64 {
    (key >> 64) as u64
}

/// One block of a split-block Bloom filter: a key sets one bit in each word, so a lookup touches one cache line.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(32))]
pub(super) struct Block([u32; 8]);

impl Block {
    #[inline]
    pub(super) fn insert(&mut self, key: u128) {
        self.0.iter_mut().enumerate().for_each(|(number, word)| *word |= bit(key, number));
    }

    /// The bits that a key sets.
    #[inline]
    pub(super) fn of(key: u128) -> Self {
        let mut block = Self::default();
        block.insert(key);
        block
    }

    #[inline]
    pub(super) fn may_contain(&self, key: u128) -> bool {
        self.has_all(&Self::of(key))
    }

    #[inline]
    pub(super) fn has_all(&self, bits: &Self) -> bool {
        // Without an early exit, whose branch no processor could predict.
        self.0.iter().zip(&bits.0).fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }

    pub(super) fn to_bytes(self) -> [u8; BLOCK_BYTES] {
        let mut bytes = [0; BLOCK_BYTES];
        bytes.copy_from_slice(self.0.map(u32::to_be_bytes).as_flattened());
        bytes
    }

    pub(super) fn from_bytes(bytes: &[u8; BLOCK_BYTES]) -> Self {
        let words = bytes.as_chunks::<4>().0;
        Self(std::array::from_fn(|number| u32::from_be_bytes(words[number])))
    }
}

#[inline]
const fn bit(key: u128, word: usize) -> u32 {
    1 << ((key as u64 >> (5 * word)) & 31)
}

/// The sizes of a run's two parts, and the salt that ties its pages to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    pub salt: u64,
    pub blocks: u64,
    pub entries: u64,
}

impl Layout {
    /// Of a run that has no entries yet, and will get `entries_max` at the most.
    pub(super) const fn new(salt: u64, entries_max: u64) -> Self {
        Self { salt, blocks: entries_max / KEYS_PER_BLOCK + 1, entries: 0 }
    }

    /// The same with a filter of twice the size, which lets about one absent key in 28,000 pass.
    pub(super) const fn widened(self) -> Self {
        Self { blocks: 2 * self.blocks, ..self }
    }

    /// Grows with the key, so that a filter is written in one pass over sorted keys and needs no memory for that.
    #[inline]
    pub(super) fn block_of(&self, key: u128) -> u64 {
        ((u128::from(prefix(key)) * u128::from(self.blocks)) >> 64) as u64
    }

    pub(super) const fn filter_bytes(&self) -> u64 {
        self.blocks * BLOCK_BYTES as u64
    }

    pub(super) const fn filter_pages(&self) -> u64 {
        self.blocks.div_ceil(BLOCKS_PER_PAGE)
    }

    pub(super) const fn pages(&self) -> u64 {
        self.filter_pages() + self.entries.div_ceil(ENTRIES_PER_PAGE)
    }

    pub(super) const fn file_bytes(&self) -> u64 {
        self.pages() * PAGE_BYTES as u64
    }

    /// The entries of the page of this number in the file: one at least.
    pub(super) fn entries_in<'a>(&self, number: u64, page: &'a Page) -> &'a [[u8; ENTRY_BYTES]] {
        let left = self.entries - (number - self.filter_pages()) * ENTRIES_PER_PAGE;
        &page.as_chunks().0[..left.min(ENTRIES_PER_PAGE) as usize]
    }

    pub(super) fn blocks_in<'a>(&self, number: u64, page: &'a Page) -> &'a [[u8; BLOCK_BYTES]] {
        &page.as_chunks().0[..(self.blocks - number * BLOCKS_PER_PAGE).min(BLOCKS_PER_PAGE) as usize]
    }

    pub(super) fn stamp(&self, first: u64, pages: &mut [Page]) {
        for (number, page) in (first..).zip(pages) {
            let checksum = self.checksum(number, page);
            page[CONTENT_BYTES..].copy_from_slice(&checksum);
        }
    }

    pub(super) fn are_intact(&self, first: u64, pages: &[Page]) -> bool {
        (first..).zip(pages).all(|(number, page)| page[CONTENT_BYTES..] == self.checksum(number, page))
    }

    fn checksum(&self, number: u64, page: &Page) -> [u8; 4] {
        let place = crc32c::crc32c([self.salt, number].map(u64::to_be_bytes).as_flattened());
        crc32c::crc32c_append(place, &page[..CONTENT_BYTES]).to_be_bytes()
    }
}

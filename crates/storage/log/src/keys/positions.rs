//! The hash table of a tail.

use semel_env::prefetch;

const SLOTS: usize = 8;
/// On average. Beyond it too many lookups would go on to the next bucket.
const TAKEN_MAX: usize = 6;

/// Positions by the hashes of their keys, which the caller keeps.
///
/// A library's table does not tell where a hash leads. Here that is one cache line, which can be [asked for](Self::prefetch) while
/// earlier keys are looked up.
#[derive(Debug, Default)]
pub(super) struct Positions {
    buckets: Vec<Bucket>,
    len: usize,
}

/// Filled from the front. What does not fit goes to the next bucket that has room.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
struct Bucket {
    /// Odd; 0 in a free slot.
    tags: [u32; SLOTS],
    positions: [u32; SLOTS],
}

impl Positions {
    pub(super) fn memory_bytes(&self) -> usize {
        self.buckets.capacity() * size_of::<Bucket>()
    }

    /// Makes room for so many more.
    pub(super) fn reserve(&mut self, added: usize) {
        let needed = (self.len + added).div_ceil(TAKEN_MAX);
        if needed <= self.buckets.len() {
            return;
        }
        let buckets = vec![Bucket::default(); needed.max(2 * self.buckets.len())];
        for bucket in std::mem::replace(self, Self { buckets, len: 0 }).buckets {
            for (tag, position) in bucket.tags.into_iter().zip(bucket.positions).take(bucket.taken()) {
                self.set(tag, position, |_| false);
            }
        }
    }

    #[inline]
    pub(super) fn prefetch(&self, hash: u32) {
        self.buckets.get(self.home(hash | 1)).into_iter().for_each(prefetch);
    }

    /// The position with this hash that `is_wanted`.
    #[inline]
    pub(super) fn get(&self, hash: u32, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        if self.len == 0 {
            return None;
        }
        let (at, slot) = self.find(hash | 1, is_wanted);
        slot.map(|slot| self.buckets[at].positions[slot])
    }

    /// Adds `position`, in place of one with this hash that `is_replaced`. There must be [room](Self::reserve).
    #[inline]
    pub(super) fn set(&mut self, hash: u32, position: u32, is_replaced: impl Fn(u32) -> bool) {
        let (at, replaced) = self.find(hash | 1, is_replaced);
        let bucket = &mut self.buckets[at];
        let slot = replaced.unwrap_or_else(|| bucket.taken());
        (bucket.tags[slot], bucket.positions[slot]) = (hash | 1, position);
        self.len += usize::from(replaced.is_none());
    }

    /// The bucket and slot of the position that `is_wanted`, or else the first bucket with room.
    #[inline]
    fn find(&self, tag: u32, is_wanted: impl Fn(u32) -> bool) -> (usize, Option<usize>) {
        let mut at = self.home(tag);
        loop {
            let Bucket { tags, positions } = &self.buckets[at];
            // All slots at once first: nearly every key is new.
            if tags.iter().fold(false, |any, own| any | (*own == tag))
                && let Some(slot) = (0..SLOTS).find(|slot| tags[*slot] == tag && is_wanted(positions[*slot]))
            {
                return (at, Some(slot));
            }
            if tags[SLOTS - 1] == 0 {
                return (at, None);
            }
            at = if at + 1 == self.buckets.len() { 0 } else { at + 1 };
        }
    }

    #[inline]
    fn home(&self, tag: u32) -> usize {
        ((u64::from(tag) * self.buckets.len() as u64) >> 32) as usize
    }
}

impl Bucket {
    #[inline]
    fn taken(&self) -> usize {
        self.tags.iter().map(|tag| tag & 1).sum::<u32>() as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_latest_position_however_alike_the_hashes_are() {
        let hashes: [fn(u32) -> u32; 4] =
            [|key| key.wrapping_mul(0x9e37_79b9), |_| 0, |key| u32::MAX - key % 5, |key| key];
        for (hash, keys) in hashes.into_iter().flat_map(|hash| [1, 6, 7, 9, 300].map(|keys| (hash, keys))) {
            let mut table = Positions::default();
            assert_eq!(table.get(hash(0), |_| true), None);
            for position in 0..2 * keys {
                table.reserve(1);
                table.set(hash(position % keys), position, |other| other % keys == position % keys);
            }
            for key in 0..2 * keys {
                assert_eq!(
                    table.get(hash(key), |position| position % keys == key),
                    (key < keys).then_some(keys + key)
                );
            }
            assert_eq!(table.len, keys as usize);
        }
    }
}

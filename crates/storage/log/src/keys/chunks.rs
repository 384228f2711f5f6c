//! A list that takes its memory in small pieces of one size.

use std::ops::Index;

const CHUNK_ITEMS: usize = 1024;

/// A list that only grows. Tails and filters of many megabytes come and go all the time: as single allocations of ever different
/// sizes they leave holes, and the process holds twice its budget. Chunks are used again as they are.
#[derive(Debug)]
pub(super) struct Chunks<T> {
    /// All but the last are full.
    chunks: Vec<Vec<T>>,
    len: usize,
    /// How many items are expected in all.
    expected: usize,
}

impl<T> Chunks<T> {
    /// With `expected` items it has no spare room. With 0, its first chunk starts small.
    pub(super) const fn expecting(expected: usize) -> Self {
        Self { chunks: Vec::new(), len: 0, expected }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The items for which it has memory.
    pub(super) fn capacity(&self) -> usize {
        self.chunks.last().map_or(0, |last| self.len - last.len() + last.capacity())
    }

    #[inline]
    pub(super) fn push(&mut self, item: T) {
        let chunk = self.len / CHUNK_ITEMS;
        if chunk == self.chunks.len() {
            let room = match self.expected.saturating_sub(self.len) {
                0 if chunk > 0 => CHUNK_ITEMS,
                left => left.min(CHUNK_ITEMS),
            };
            self.chunks.push(Vec::with_capacity(room));
        }
        self.chunks[chunk].push(item);
        self.len += 1;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }
}

impl<T> Index<usize> for Chunks<T> {
    type Output = T;

    #[inline]
    fn index(&self, at: usize) -> &T {
        &self.chunks[at / CHUNK_ITEMS][at % CHUNK_ITEMS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_places_and_spare_room_is_less_than_a_chunk() {
        for (expected, len) in [(0, 0), (0, 3), (0, 2500), (2500, 2500), (10, 2500)] {
            let mut list = Chunks::expecting(expected);
            (0..len).for_each(|item| list.push(item));
            assert!(list.iter().copied().eq(0..len) && (0..len).all(|at| list[at] == at));
            let spare = list.capacity() - list.len();
            assert!(if expected == len { spare == 0 } else { spare < CHUNK_ITEMS.min(len) }, "{spare}");
        }
    }
}

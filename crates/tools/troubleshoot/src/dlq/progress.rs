//! Which letters of a partition were put back: a position in a consumer group, and in the note beside it what lies behind.
//!
//! ```text
//!   ████████░░░██░░█░░░░     █ put back  ░ not yet
//!   ────────▶   position 8: all before it is done
//!           ───┤├──┤├        note: 3 not, 2 done, 2 not, 1 done
//! ```
//!
//! Position and note are committed in the transaction that puts letters back, so they say neither more nor less than what
//! happened. Another topic of the same name begins anew: the note has the topic's id.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_client::GroupPosition;
use semel_model::{Offset, PartitionIndex};

/// The group that holds the positions of all topics. They count beside those of a topic's own group.
pub const GROUP: &str = "semel-dlq";
/// What a group's coordinator takes (`offset.metadata.max.bytes`).
const NOTE_BYTES_MAX: usize = 4096;

/// Too many runs of letters that were and were not put back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot save the replay's progress: there are too many gaps between the replayed records")]
pub struct TooScattered;

/// Of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    topic_id: String,
    /// First and last offset of each run that was put back, in order, with what lies between the letters. The first run begins
    /// before all offsets, so there always is one.
    done: BTreeMap<i64, i64>,
}

impl Progress {
    /// As it is known to the group, if it is. Nothing is before `start`.
    pub(crate) fn new(topic_id: &str, known: Option<&GroupPosition>, start: Offset) -> Self {
        let mut progress = Self { topic_id: topic_id.to_owned(), done: BTreeMap::new() };
        // Some of it may have been deleted.
        progress.insert(-1, start.get() - 1);
        let Some((position, note)) =
            known.and_then(|known| Some((known.offset, known.metadata.strip_prefix(topic_id)?)))
        else {
            return progress;
        };
        progress.insert(-1, position.get() - 1);
        let runs = BASE64.decode(note.trim_start()).unwrap_or_default();
        let (mut runs, mut at) = (numbers(&runs).into_iter(), position.get());
        while let (Some(gap), Some(length @ 1..)) = (runs.next(), runs.next()) {
            let first = at.saturating_add(gap);
            at = first.saturating_add(length);
            progress.insert(first, at - 1);
        }
        progress
    }

    /// Takes these and all between them for done.
    fn insert(&mut self, mut first: i64, mut last: i64) {
        // Runs that overlap or touch become one.
        while let Some((start, end)) = self.done.range(..=last.saturating_add(1)).next_back()
            && *end >= first - 1
        {
            let (start, end) = (*start, *end);
            self.done.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.done.insert(first, last);
    }

    /// Whether the letter at this offset was put back.
    #[must_use]
    pub fn has(&self, offset: i64) -> bool {
        self.done.range(..=offset).next_back().is_some_and(|(_, last)| *last >= offset)
    }

    /// Everything before was put back.
    pub(crate) fn position(&self) -> Offset {
        Offset(self.done.first_key_value().map_or(0, |(_, last)| last + 1))
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.done.iter().for_each(|(first, last)| self.insert(*first, *last));
    }

    pub(crate) fn add(&mut self, offset: i64) {
        self.insert(offset, offset);
    }

    /// No letter lies between these two: if both were put back, they are of one run.
    pub(crate) fn join(&mut self, earlier: i64, later: i64) {
        if earlier < later && self.has(earlier) && self.has(later) {
            self.insert(earlier, later);
        }
    }

    /// For the transaction that makes it so.
    pub(crate) fn commit(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<GroupPosition, TooScattered> {
        let position = self.position();
        let (mut runs, mut at) = (Vec::new(), position.get());
        for (first, last) in self.done.iter().skip(1) {
            push(&mut runs, first - at);
            push(&mut runs, last + 1 - first);
            at = last + 1;
        }
        let metadata = format!("{} {}", self.topic_id, BASE64.encode(&runs));
        if metadata.len() > NOTE_BYTES_MAX {
            return Err(TooScattered);
        }
        Ok(GroupPosition { metadata, ..GroupPosition::new(topic, partition, position) })
    }
}

/// Seven bits in each byte, the lowest first; the eighth says that more follow.
fn push(to: &mut Vec<u8>, number: i64) {
    let mut left = number.unsigned_abs();
    while left > 0x7f {
        to.push(left as u8 & 0x7f | 0x80);
        left >>= 7;
    }
    to.push(left as u8);
}

fn numbers(bytes: &[u8]) -> Vec<i64> {
    let (mut numbers, mut number, mut shift) = (Vec::new(), 0_i64, 0_u32);
    for byte in bytes {
        number |= i64::from(byte & 0x7f).checked_shl(shift).unwrap_or(0) & i64::MAX;
        shift += 7;
        if byte & 0x80 == 0 {
            numbers.push(number);
            (number, shift) = (0, 0);
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn again(progress: &Progress, start: i64) -> Progress {
        let known = progress.commit("dead", PartitionIndex(0)).unwrap();
        Progress::new("id", Some(&known), Offset(start))
    }

    #[test]
    fn another_topic_of_the_same_name_begins_anew() {
        let mut progress = Progress::new("id", None, Offset(0));
        (0..9).for_each(|offset| progress.add(offset));
        let known = progress.commit("dead", PartitionIndex(0)).unwrap();
        assert!(Progress::new("id", Some(&known), Offset(0)).has(8));
        assert!(!Progress::new("other", Some(&known), Offset(0)).has(0));
        // A note of somebody else's is none.
        let strange = GroupPosition { metadata: "id !".to_owned(), ..known };
        assert!(!Progress::new("id", Some(&strange), Offset(0)).has(9));
    }

    #[test]
    fn what_is_scattered_too_much_is_refused() {
        let mut progress = Progress::new("id", None, Offset(0));
        (0..1500).for_each(|offset| progress.add(2 * offset + 1));
        assert_eq!(again(&progress, 0), progress);
        (1500..1600).for_each(|offset| progress.add(2 * offset + 1));
        assert_eq!(progress.commit("dead", PartitionIndex(0)), Err(TooScattered));
    }

    proptest! {
        /// Letters lie at some offsets, with markers between them; some are put back in each run, in any choice.
        #[test]
        fn each_letter_is_put_back_once_whatever_is_chosen(
            gaps in proptest::collection::vec(1_i64..200, 1..80),
            runs in proptest::collection::vec((any::<u64>(), 0_i64..100), 1..8),
        ) {
            let places: Vec<i64> = gaps.iter().scan(-1, |at, gap| { *at += gap; Some(*at) }).collect();
            let mut progress = Progress::new("id", None, Offset(0));
            let (mut back, mut start) = (BTreeSet::new(), 0);
            for (choice, deleted) in runs {
                start += deleted;
                progress = again(&progress, start);
                let from = progress.position().get();
                let mut previous = from - 1;
                for (at, place) in places.iter().enumerate().filter(|(_, place)| **place >= from) {
                    prop_assert_eq!(progress.has(*place), back.contains(place), "{} of {:?}", place, progress);
                    if choice >> (at % 64) & 1 == 1 && !progress.has(*place) {
                        back.insert(*place);
                        progress.add(*place);
                    }
                    progress.join(previous, *place);
                    previous = *place;
                }
                // The position is before the first that is still to come.
                let open = places.iter().find(|place| **place >= start && !back.contains(place));
                prop_assert!(open.is_none_or(|open| progress.position().get() <= *open));
                // Letters that were deleted count as done.
                back.extend(places.iter().filter(|place| **place < start));
            }
        }
    }
}

//! One partition that this consumer has: where it is, what was read ahead, what is committed.
//!
//! ```text
//!   committed ≤ handled ≤ position ≤ fetch_from        (after a seek all begin anew)
//!   in the group  safe to   next to    next to
//!                 commit    hand out   ask for
//! ```

use std::{collections::VecDeque, sync::Arc};

use semel_model::{Offset, TopicId};
use semel_record::BatchError;

use super::{
    commits::Mark,
    exchange::{At, Fetched, Position, RequestId, TopicPartition},
    records::{Chunk, Record},
};

/// The most that the records of one poll take, unless it has only one.
const POLL_BYTES: usize = 32 << 20;

/// Whether it is known where to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The group is to say how far it has come.
    Committed,
    /// The leader is to say which offset this is.
    At(At),
    /// Nobody knows: the consumer waits for a seek.
    Unknown,
    /// At `position`.
    Known,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) place: Place,
    /// The next offset to hand out.
    pub(super) position: Offset,
    /// Everything below was handed out, and the consumer came back for more.
    handled: Offset,
    /// It has had a position.
    pub(super) is_begun: bool,
    /// What the group has, as far as is known since the last jump.
    committed: Option<Offset>,
    /// How often it went on somewhere else than behind the last record. Marks of before say nothing about what comes after.
    jumps: u64,
    /// Where the log ends for this consumer, as last heard.
    pub(super) end: Option<Offset>,
    /// By the user.
    pub(super) is_paused: bool,
    /// No poll gives more records.
    pub(super) most: usize,
    /// Whether the user has been told of it. Nothing is handed out before that.
    pub(super) is_announced: bool,
    /// To be given up: nothing more is handed out.
    pub(super) is_leaving: bool,
    /// Among those that may have something to hand out.
    pub(super) is_queued: bool,
    /// Read ahead.
    chunks: VecDeque<Chunk>,
    fetch_from: Offset,
    /// The log that it was last read from, unless it has got a position from elsewhere since.
    pub(super) log_id: Option<TopicId>,
    /// The one request about this partition's place or records that is under way.
    pub(super) asking: Option<RequestId>,
    /// In a row; the next attempt waits.
    pub(super) failures: u32,
    /// Whether one of those failures was final, which the user is told once.
    pub(super) is_refused: bool,
    pub(super) is_waiting: bool,
}

impl Partition {
    pub(super) fn new(place: Place) -> Self {
        Self {
            place,
            position: Offset(0),
            handled: Offset(0),
            is_begun: false,
            committed: None,
            jumps: 0,
            end: None,
            is_paused: false,
            most: usize::MAX,
            is_announced: false,
            is_leaving: false,
            is_queued: false,
            chunks: VecDeque::new(),
            fetch_from: Offset(0),
            log_id: None,
            asking: None,
            failures: 0,
            is_refused: false,
            is_waiting: false,
        }
    }

    /// Goes on from this offset, whatever was read ahead.
    pub(super) fn go_to(&mut self, offset: Offset) {
        self.place = Place::Known;
        self.is_begun = true;
        self.position = offset;
        self.handled = offset;
        self.fetch_from = offset;
        self.chunks.clear();
    }

    /// To the first record that is not done.
    pub(super) fn go_back(&mut self) {
        // The user may have committed more, and takes that back.
        self.jump(Place::Known);
        self.go_to(self.handled);
    }

    /// Goes on somewhere else: the next commit says so, even if it is behind the last.
    pub(super) fn jump(&mut self, to: Place) {
        self.place = to;
        self.log_id.take_if(|_| to != Place::Known);
        self.committed = None;
        self.jumps += 1;
    }

    /// A position as commits queue it.
    pub(super) const fn mark(&self, at: Position) -> Mark {
        Mark { at, jumps: self.jumps }
    }

    /// Whether the group does not have that yet.
    pub(super) fn is_news(&self, mark: &Mark) -> bool {
        self.committed.is_none_or(|committed| {
            let offset = mark.at.offset;
            let is_further = offset > committed || offset == committed && !mark.at.metadata.is_empty();
            mark.jumps == self.jumps && is_further
        })
    }

    /// Whether the group has a position that was reached since the last jump: all news lies beyond it.
    pub(super) fn knows_committed(&self) -> bool {
        self.committed.is_some()
    }

    /// The group has this.
    pub(super) fn committed(&mut self, mark: &Mark) {
        if mark.jumps == self.jumps {
            self.committed = Some(mark.at.offset);
        }
    }

    /// What a commit may say: how far the records have been handled.
    pub(super) fn handled(&self) -> Option<Offset> {
        (self.place == Place::Known).then_some(self.handled)
    }

    /// The consumer came back for more: what it got is done.
    pub(super) fn confirm(&mut self) {
        self.handled = self.position;
    }

    /// Read ahead, in bytes as on the wire.
    pub(super) fn buffered(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.bytes).sum()
    }

    /// Where to ask for more.
    pub(super) const fn fetch_from(&self) -> Offset {
        self.fetch_from
    }

    pub(super) fn take_in(&mut self, fetched: Fetched) {
        (self.end, self.log_id) = (Some(fetched.end_offset), fetched.log_id);
        if fetched.next_offset <= self.fetch_from {
            return;
        }
        let from = std::mem::replace(&mut self.fetch_from, fetched.next_offset);
        self.chunks.push_back(Chunk::new(from, fetched));
    }

    /// Drops what was read ahead: the next request begins at the position.
    pub(super) fn read_again(&mut self) {
        self.chunks.clear();
        self.fetch_from = self.position;
    }

    pub(super) fn is_readable(&self) -> bool {
        !self.is_paused && !self.is_leaving && self.is_announced && !self.chunks.is_empty()
    }

    /// Hands out up to `max` records and moves the position behind them; over what is not to be seen it moves by itself.
    ///
    /// Errors: [`BatchError`] before the first record; later ones come with the next call.
    pub(super) fn hand_out(
        &mut self,
        of: &TopicPartition,
        max: usize,
    ) -> Result<Vec<Record>, Arc<BatchError>> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(chunk) = self.chunks.front_mut() {
            let next = match chunk.peek() {
                Ok(next) => next,
                Err(_) if !records.is_empty() => break,
                Err(error) => return Err(error),
            };
            match next {
                Some(next) if records.len() >= max || bytes > 0 && bytes + next.bytes > POLL_BYTES => break,
                Some(next) => {
                    records.extend(chunk.take(of));
                    (self.position, bytes) = (next.offset.next(), bytes + next.bytes);
                }
                None => {
                    let is_done = self.handled == self.position;
                    self.position = self.position.max(chunk.next_offset);
                    if is_done {
                        self.handled = self.position;
                    }
                    self.chunks.pop_front();
                    // The others' turn comes now, and it would be decompressed again after that.
                    if !records.is_empty() && self.chunks.front().is_some_and(|next| next.is_compressed) {
                        break;
                    }
                }
            }
        }
        Ok(records)
    }

    /// Its turn has ended. Only the partition whose turn it is holds a decompressed batch.
    pub(super) fn leave_queue(&mut self) {
        self.is_queued = false;
        self.chunks.front_mut().into_iter().for_each(Chunk::close);
    }
}

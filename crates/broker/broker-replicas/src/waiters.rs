//! Who waits for a partition to move: producers for the high watermark, consumers for something to read.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use semel_model::Offset;
use semel_partition::acks::{AckKey, PendingAcks, WaitError};
use semel_runtime::changes::ChangeSet;
use tokio::{
    sync::{
        Notify,
        oneshot::{self, error::TryRecvError},
    },
    time::Instant,
};

use crate::{failure::Failure, wakeups};

type Outcome = Result<(), WaitError>;

/// The producers and consumers that wait for one partition. Locks nothing across an await.
#[derive(Default)]
pub struct Waiters {
    acks: Mutex<PendingAcks<oneshot::Sender<Outcome>>>,
    readers: Mutex<ReadWaiters>,
}

#[derive(Default)]
struct ReadWaiters {
    waiting: Vec<Reader>,
    /// At this length those who gave up are swept out, so that idle long polls don't pile up.
    sweep_at: usize,
}

enum Reader {
    Fetch(Weak<Notify>),
    /// A fetch session, and this partition's slot in it.
    Session(Weak<ChangeSet>, usize),
}

impl Reader {
    fn is_waiting(&self) -> bool {
        match self {
            Self::Fetch(notify) => notify.strong_count() > 0,
            Self::Session(changes, _) => changes.strong_count() > 0,
        }
    }

    fn mark(&self) {
        if let Self::Session(changes, slot) = self
            && let Some(changes) = changes.upgrade()
        {
            changes.mark(*slot);
        }
    }

    fn wake(&self) {
        match self {
            Self::Fetch(notify) => notify.upgrade().iter().for_each(wakeups::wake_task),
            Self::Session(changes, _) => {
                changes.upgrade().iter().for_each(|changes| wakeups::wake_task(changes.reader()))
            }
        }
    }
}

impl Waiters {
    /// Registers a producer for `high_watermark >= until`. The caller checks, under the partition's lock, that it
    /// has not been reached yet.
    pub(crate) fn until_high_watermark(self: &Arc<Self>, until: Offset) -> AckWait {
        let (sender, receiver) = oneshot::channel();
        let key = self.acks.lock().insert(until, sender);
        AckWait { waiters: self.clone(), key, receiver, ended: false }
    }

    /// Registers a consumer for the next change. It registers first and reads then, so no change is missed.
    pub fn on_change(&self, notify: &Arc<Notify>) {
        self.register(Reader::Fetch(Arc::downgrade(notify)));
    }

    /// As [`on_change`](Self::on_change), for a fetch session. It stays registered across fetches until the partition changes.
    pub fn watch(&self, changes: &Arc<ChangeSet>, slot: usize) {
        if changes.reset(slot) {
            self.register(Reader::Session(Arc::downgrade(changes), slot));
        }
    }

    fn register(&self, reader: Reader) {
        let mut readers = self.readers.lock();
        if readers.waiting.len() >= readers.sweep_at {
            readers.waiting.retain(Reader::is_waiting);
            readers.sweep_at = readers.waiting.len() * 2 + 8;
        }
        readers.waiting.push(reader);
    }

    /// The high watermark or the last stable offset moved.
    pub fn moved(&self, high_watermark: Offset) {
        // First, because a producer may fetch its record as soon as it is acknowledged.
        let readers = self.take_readers();
        let mut acks = self.acks.lock();
        while let Some(sender) = acks.pop_acknowledged(high_watermark) {
            wakeups::acknowledge(sender);
        }
        drop(acks);
        readers.for_each(|reader| reader.wake());
    }

    /// Something a reader may want to see changed: watermarks, log start, leadership.
    pub fn changed(&self) {
        self.take_readers().for_each(|reader| reader.wake());
    }

    /// Marks their sessions under the lock, so that a caller who finds no readers knows that they are marked.
    fn take_readers(&self) -> impl Iterator<Item = Reader> + use<> {
        let mut readers = self.readers.lock();
        readers.waiting.iter().for_each(Reader::mark);
        // The usual single reader leaves the list its memory.
        let last = readers.waiting.pop();
        let others =
            if readers.waiting.is_empty() { Vec::new() } else { std::mem::take(&mut readers.waiting) };
        others.into_iter().chain(last)
    }

    /// Ends every wait: the partition can't move here any more.
    pub(crate) fn fail(&self, error: WaitError) {
        let acks = self.acks.lock().take_all();
        for sender in acks {
            let _ = sender.send(Err(error));
        }
        self.changed();
    }

    #[cfg(test)]
    fn producers_waiting(&self) -> usize {
        self.acks.lock().count()
    }
}

/// One producer's wait. Dropping it (a time-out, a closed connection) takes it out of the list.
pub struct AckWait {
    waiters: Arc<Waiters>,
    key: AckKey,
    receiver: oneshot::Receiver<Outcome>,
    /// Taken out of the list by whoever ended the wait.
    ended: bool,
}

impl AckWait {
    /// Waits for the acknowledgement; false if `deadline` came first.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    pub async fn acknowledged_by(mut self, deadline: Instant) -> Result<bool, Failure> {
        // Most batches of a request are acknowledged with its first, and need no timer.
        let outcome = match self.receiver.try_recv() {
            Ok(outcome) => Ok(outcome),
            Err(TryRecvError::Closed) => Ok(Err(WaitError::NoLongerLeader)),
            Err(TryRecvError::Empty) => tokio::time::timeout_at(deadline, self.done()).await,
        };
        self.ended = outcome.is_ok();
        match outcome {
            Ok(Ok(())) => Ok(true),
            Ok(Err(error)) => Err(Failure::new(error.code(), error.to_string())),
            Err(_) => Ok(false),
        }
    }

    /// Ends when the high watermark has passed, or can't any more.
    async fn done(&mut self) -> Outcome {
        (&mut self.receiver).await.unwrap_or(Err(WaitError::NoLongerLeader))
    }
}

impl Drop for AckWait {
    fn drop(&mut self) {
        if !self.ended {
            self.waiters.acks.lock().remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Wake},
    };

    use super::*;

    #[tokio::test]
    async fn producers_are_answered_in_offset_order_and_never_early() {
        let waiters = Arc::new(Waiters::default());
        let mut five = waiters.until_high_watermark(Offset(5));
        let mut three = waiters.until_high_watermark(Offset(3));
        waiters.moved(Offset(4));
        assert_eq!(three.done().await, Ok(()));
        assert!(five.receiver.try_recv().is_err());
        waiters.fail(WaitError::Storage);
        assert_eq!(five.done().await, Err(WaitError::Storage));
    }

    #[test]
    fn a_session_knows_of_a_record_before_its_producer_is_answered() {
        struct Producer(Arc<ChangeSet>, Mutex<Option<bool>>);
        impl Wake for Producer {
            fn wake(self: Arc<Self>) {
                *self.1.lock() = Some(self.0.has_changed(0));
            }
        }
        let (waiters, producer) =
            (Arc::new(Waiters::default()), Arc::new(Producer(Arc::new(ChangeSet::new(1)), Mutex::new(None))));
        waiters.watch(&producer.0, 0);
        let mut ack = waiters.until_high_watermark(Offset(1));
        assert!(
            Pin::new(&mut ack.receiver).poll(&mut Context::from_waker(&producer.clone().into())).is_pending()
        );
        waiters.moved(Offset(1));
        assert_eq!(*producer.1.lock(), Some(true));
    }

    #[tokio::test]
    async fn a_wait_that_is_given_up_leaves_nothing_behind() {
        let waiters = Arc::new(Waiters::default());
        for offset in 0..1000 {
            drop(waiters.until_high_watermark(Offset(offset)));
            waiters.on_change(&Arc::new(Notify::new()));
        }
        assert_eq!(waiters.producers_waiting(), 0);
        assert!(waiters.readers.lock().waiting.len() < 20);
    }

    #[tokio::test]
    async fn a_reader_that_registered_before_the_change_is_woken() {
        let waiters = Waiters::default();
        let notify = Arc::new(Notify::new());
        waiters.on_change(&notify);
        waiters.changed();
        notify.notified().await;
    }
}

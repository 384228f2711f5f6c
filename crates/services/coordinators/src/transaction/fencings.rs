//! Which client holds a transactional id, and who took it from whom. Kept in memory for diagnosis; it decides nothing.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use semel_proto::v1::{self, ClientIdentity};
use semel_runtime::recent::{Recent, WINDOW, millis};
use semel_txn::TransactionalId;
use tokio::time::Instant;

/// Beyond so many ids, those that began longest ago are forgotten.
const IDS_MAX: usize = 20_000;
/// Longer ids are not followed, and longer client ids are cut: a client may send any.
const NAME_BYTES_MAX: usize = 512;
const SUCCESSORS_MAX: usize = 10;

/// The histories of transactional ids.
pub(crate) struct Fencings(Mutex<Recent<TransactionalId, History>>);

#[derive(Clone, Default)]
struct History {
    holder: Option<Holder>,
    last: Option<Fencing>,
    /// When successors came, the newest first.
    successors: VecDeque<Instant>,
    /// The requests that were refused as fenced since `last`, and when the latest was.
    refused: Option<(u64, Instant)>,
}

#[derive(Clone)]
struct Holder {
    client: ClientIdentity,
    /// The client that held the id before; `None` if that is unknown.
    predecessor: Option<ClientIdentity>,
    since: Instant,
}

#[derive(Clone)]
struct Fencing {
    cause: &'static str,
    at: Instant,
    fenced: Option<ClientIdentity>,
    by: ClientIdentity,
}

impl Fencings {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Recent::new(IDS_MAX)))
    }

    /// Notes that a new producer has begun. `is_successor`: the id had one before.
    pub(crate) fn began(&self, id: &TransactionalId, mut client: ClientIdentity, is_successor: bool) {
        client.client_id.truncate(client.client_id.floor_char_boundary(NAME_BYTES_MAX));
        self.change(id, |history, now| {
            if !is_successor {
                *history = History::default();
            }
            let predecessor = history.holder.take().map(|holder| holder.client);
            if is_successor {
                history.fence(Fencing {
                    cause: "successor",
                    at: now,
                    fenced: predecessor.clone(),
                    by: client.clone(),
                });
                history.successors.truncate(SUCCESSORS_MAX - 1);
                history.successors.push_front(now);
            }
            history.holder = Some(Holder { client, predecessor, since: now });
        });
    }

    /// Notes that an operator has aborted the id's transaction.
    pub(crate) fn aborted(&self, id: &TransactionalId, mut by: ClientIdentity) {
        by.client_id.truncate(by.client_id.floor_char_boundary(NAME_BYTES_MAX));
        self.change(id, |history, at| {
            let fenced = history.holder.as_ref().map(|holder| holder.client.clone());
            history.fence(Fencing { cause: "operator", at, fenced, by });
        });
    }

    /// Notes that a request was refused as fenced.
    pub(crate) fn refused(&self, id: &TransactionalId) {
        self.change(id, |history, now| {
            history.refused = Some((history.refused.map_or(1, |(count, _)| count + 1), now))
        });
    }

    /// The id's client and its last fencing. `timed_out` is the time since its last transaction that timed out, which only the core knows.
    pub(crate) fn of(
        &self,
        id: &TransactionalId,
        timed_out: Option<Duration>,
    ) -> (Option<ClientIdentity>, Option<v1::Fencing>) {
        let (history, now) = (self.lock().get(id).cloned().unwrap_or_default(), Instant::now());
        let refused_within =
            |age| history.refused.filter(|(_, at)| now - *at <= age).map_or(0, |(count, _)| count);
        let fencing = |cause: &str, age, fenced, by| v1::Fencing {
            cause: cause.to_owned(),
            age_ms: millis(age),
            fenced,
            by,
            refused_requests: refused_within(age),
            recent_successors: history.successors.iter().filter(|at| now - **at < WINDOW).count() as u32,
        };
        let noted =
            history.last.clone().map(|last| fencing(last.cause, now - last.at, last.fenced, Some(last.by)));
        let timed_out = timed_out.map(|age| {
            let holder = history.holder.clone();
            let fenced = holder.and_then(|holder| {
                if now - holder.since >= age { Some(holder.client) } else { holder.predecessor }
            });
            fencing("timeout", age, fenced, None)
        });
        // A producer that starts again after a timeout is its own successor; the timeout is what went wrong.
        let is_restart = |timeout: &v1::Fencing, last: &v1::Fencing| {
            timeout.age_ms < millis(WINDOW)
                && last.cause == "successor"
                && last.recent_successors == 1
                && last.refused_requests == 0
        };
        let last = match (timed_out, noted) {
            (Some(timeout), Some(last)) if last.age_ms < timeout.age_ms && !is_restart(&timeout, &last) => {
                Some(last)
            }
            (timeout, last) => timeout.or(last),
        };
        (history.holder.map(|holder| holder.client), last)
    }

    fn change(&self, id: &TransactionalId, change: impl FnOnce(&mut History, Instant)) {
        if id.as_str().len() <= NAME_BYTES_MAX {
            let now = Instant::now();
            change(self.lock().touch(id.clone(), now, History::default), now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Recent<TransactionalId, History>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl History {
    fn fence(&mut self, fencing: Fencing) {
        self.last = Some(fencing);
        self.refused = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_fencing_names_both_clients() {
        let (fencings, id) = (Fencings::new(), TransactionalId::from("t"));
        let client = |name: &str| ClientIdentity { client_id: name.to_owned(), ..Default::default() };
        let last = |timed_out| {
            let fencing = fencings.of(&id, timed_out).1?;
            let name = |client: Option<ClientIdentity>| client.unwrap_or_default().client_id;
            Some(format!(
                "{} {}>{} {}",
                fencing.cause,
                name(fencing.by),
                name(fencing.fenced),
                fencing.refused_requests
            ))
        };
        fencings.began(&id, client("a"), false);
        assert_eq!(last(None), None);
        fencings.began(&id, client("b"), true);
        assert_eq!(last(Some(Duration::from_secs(60))).unwrap(), "timeout >a 0");
        assert_eq!(last(Some(WINDOW)).unwrap(), "successor b>a 0");
        fencings.refused(&id);
        assert_eq!(last(Some(Duration::from_secs(60))).unwrap(), "successor b>a 1");
        fencings.aborted(&id, client("operator"));
        assert_eq!(last(None).unwrap(), "operator operator>b 0");
    }
}

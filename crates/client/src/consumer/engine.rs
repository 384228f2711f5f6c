//! The background task of a consumer: it carries requests and answers, and tells the time. The core decides.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use semel_client_core::consumer::{
    CommitError, CommitId, Consumer as Core, Output, Polled, Refused, Request, RequestId, Response,
};
use semel_env::Clock;
use semel_model::{Millis, Timestamp};
use tokio::{
    sync::{Notify, oneshot},
    task::{AbortHandle, JoinSet},
};

use super::{
    calls::{Calls, refused},
    fetches::Fetches,
};

/// How long a consumer that was dropped may take to say good-bye.
const FAREWELL: Duration = Duration::from_secs(10);

/// What a consumer's user and its task share. The user takes records straight out of it, without waiting for the task.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
    /// For the task: the core has something to do.
    work: Notify,
    /// For the user: another poll may give something.
    pub(super) news: Notify,
}

#[derive(Debug)]
struct State {
    core: Core,
    /// Who waits for commits.
    commits: BTreeMap<CommitId, oneshot::Sender<Result<(), CommitError>>>,
    /// The user is gone.
    is_abandoned: bool,
    is_closed: bool,
}

impl Shared {
    pub(super) fn new(core: Core, clock: Arc<dyn Clock>) -> Self {
        let state = State { core, commits: BTreeMap::new(), is_abandoned: false, is_closed: false };
        Self { state: Mutex::new(state), clock, work: Notify::new(), news: Notify::new() }
    }

    fn now(&self) -> Timestamp {
        Timestamp(i64::try_from(self.clock.monotonic().as_millis()).unwrap_or(i64::MAX))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The core is whole between any two calls, so a panic elsewhere doesn't spoil it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the core something, and has done what it wants done.
    pub(super) fn with<T>(&self, ask: impl FnOnce(&mut Core, Timestamp) -> T) -> T {
        let mut state = self.lock();
        let answer = ask(&mut state.core, self.now());
        let has_work = state.core.has_outputs();
        drop(state);
        if has_work {
            self.work.notify_one();
        }
        answer
    }

    /// Begins a commit. Its end comes to the receiver.
    pub(super) fn commit(
        &self,
        begin: impl FnOnce(&mut Core, Timestamp) -> Result<CommitId, CommitError>,
    ) -> oneshot::Receiver<Result<(), CommitError>> {
        let (to, result) = oneshot::channel();
        let mut state = self.lock();
        match begin(&mut state.core, self.now()) {
            Ok(id) => drop(state.commits.insert(id, to)),
            // The receiver is at hand.
            Err(error) => drop(to.send(Err(error))),
        }
        drop(state);
        self.work.notify_one();
        result
    }

    /// The user is gone, and the task sees to the rest.
    pub(super) fn abandon(&self) {
        let mut state = self.lock();
        let now = self.now();
        state.core.abandon(now);
        state.is_abandoned = true;
        drop(state);
        self.work.notify_one();
    }
}

/// What is to be done before the next wait.
struct Todo {
    outputs: Vec<Output>,
    wait: Option<Duration>,
}

impl State {
    fn next(&mut self, now: Timestamp) -> Todo {
        if self.core.deadline().is_some_and(|at| at <= now) {
            self.core.tick(now);
        }
        while self.is_abandoned && !self.is_closed {
            match self.core.poll(now, 1) {
                // Nobody hears of rebalances any more.
                Ok(Polled::Rebalance(_) | Polled::Records(_)) | Err(_) => {}
                Ok(Polled::Nothing) => break,
                Ok(Polled::Closed) => self.is_closed = true,
            }
        }
        let mut outputs = self.core.outputs();
        outputs.retain(|output| match output {
            Output::Committed { id, result } => {
                if let Some(to) = self.commits.remove(id) {
                    // It may have stopped waiting.
                    let _ = to.send(result.clone());
                }
                false
            }
            Output::Send { .. } | Output::Cancel(_) => true,
        });
        let wait =
            self.core.deadline().map(|at| Millis(at.get().saturating_sub(now.get()).max(0)).duration());
        Todo { outputs, wait }
    }
}

type Answers = Vec<(RequestId, Result<Response, Refused>)>;

/// Works until the consumer is closed or was dropped.
pub(super) async fn run(shared: Arc<Shared>, calls: Calls) {
    let mut fetches = Fetches::new(calls.clone());
    let mut tasks = JoinSet::new();
    let mut handles = BTreeMap::<RequestId, AbortHandle>::new();
    let mut farewell = None;
    loop {
        let (todo, is_closed, is_abandoned) = {
            let mut state = shared.lock();
            (state.next(shared.now()), state.is_closed, state.is_abandoned)
        };
        for output in todo.outputs {
            match output {
                Output::Send {
                    id,
                    request: Request::Fetch { partition, offset, log_id, max_bytes, wait },
                    ..
                } => {
                    fetches.begin(id, partition, offset, log_id, max_bytes, wait);
                }
                Output::Send { id, request, timeout } => {
                    let (calls, timeout) = (calls.clone(), timeout.duration());
                    let handle = tasks.spawn(async move {
                        let answer = calls.make(request, timeout).await;
                        (id, answer.map_err(|failed| refused(&failed)))
                    });
                    handles.insert(id, handle);
                }
                Output::Cancel(id) => match handles.remove(&id) {
                    Some(task) => task.abort(),
                    None => fetches.cancel(id),
                },
                Output::Committed { .. } => {}
            }
        }
        if is_closed {
            return;
        }
        if is_abandoned {
            farewell.get_or_insert_with(|| tokio::time::Instant::now() + FAREWELL);
        }
        let until = farewell.unwrap_or_else(|| tokio::time::Instant::now() + Duration::from_secs(3600));
        let answers: Answers = tokio::select! {
            () = shared.work.notified() => continue,
            Some(done) = tasks.join_next() => match done {
                Ok((id, answer)) => {
                    handles.remove(&id);
                    vec![(id, answer)]
                }
                // It was taken back.
                Err(_) => continue,
            },
            answers = fetches.next() => answers,
            () = tokio::time::sleep(todo.wait.unwrap_or(Duration::from_secs(3600))) => Answers::new(),
            () = tokio::time::sleep_until(until) => {
                if is_abandoned {
                    return;
                }
                continue;
            }
        };
        {
            let mut state = shared.lock();
            let now = shared.now();
            for (id, answer) in answers {
                state.core.answer(now, id, answer);
            }
        }
        shared.news.notify_one();
    }
}

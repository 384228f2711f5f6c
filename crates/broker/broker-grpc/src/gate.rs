//! Keeps calls away from a broker that starts or stops.

use std::{borrow::Borrow, convert::Infallible, ops::Deref, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _};
use parking_lot::RwLock;
use semel_broker_ops::{Failure, Operations};
use semel_kafka_wire::ErrorCode;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// How long acknowledgements that are waited for may take once the gate closes; as the Kafka listener's.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// Has a `T` from the broker's start to its stop. Before and after, calls fail with BROKER_NOT_AVAILABLE.
pub struct Gate<T> {
    state: RwLock<State<T>>,
    closed: CancellationToken,
}

enum State<T> {
    Starting,
    Open {
        inner: Arc<T>,
        /// Each request that waits for its acknowledgement has a clone.
        in_flight: mpsc::Sender<Infallible>,
        /// Ends when they all have ended.
        done: mpsc::Receiver<Infallible>,
    },
    Closed,
}

/// A request that the closing waits for, until dropped.
pub struct InFlight {
    _sender: mpsc::Sender<Infallible>,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self { state: RwLock::new(State::Starting), closed: CancellationToken::new() }
    }
}

impl<T> Gate<T> {
    /// Lets calls through. Panics if it was opened before: a second broker behind one gate is a mistake of whoever starts it.
    pub fn open(&self, inner: Arc<T>) {
        let mut state = self.state.write();
        assert!(matches!(*state, State::Starting), "the gRPC services have or had a broker already");
        let (in_flight, done) = mpsc::channel(1);
        *state = State::Open { inner, in_flight, done };
    }

    /// When this returns nothing is appended any more, streams are told to end, and acknowledgements that were waited for have been
    /// given, or can't be soon. The logs may be closed then.
    pub async fn close(&self) {
        // Whoever appends holds the lock for reading.
        let was = std::mem::replace(&mut *self.state.write(), State::Closed);
        self.closed.cancel();
        let State::Open { in_flight, mut done, .. } = was else { return };
        drop(in_flight);
        if tokio::time::timeout(CLOSE_GRACE, done.recv()).await.is_err() {
            tracing::warn!("gRPC producers still wait for acknowledgements, closing anyway");
        }
    }

    /// Cancelled when the gate closes.
    pub fn closed(&self) -> CancellationToken {
        self.closed.clone()
    }

    /// Errors: BROKER_NOT_AVAILABLE.
    pub fn get(&self) -> Result<Arc<T>, Failure> {
        match &*self.state.read() {
            State::Open { inner, .. } => Ok(inner.clone()),
            State::Starting => Err(starting()),
            State::Closed => Err(stopping()),
        }
    }

    /// As [`get`](Self::get), with a guard that the closing waits for.
    pub fn enter(&self) -> Result<(Arc<T>, InFlight), Failure> {
        let ((), in_flight) = self.write(|_| Ok(()))?;
        Ok((self.get()?, in_flight))
    }

    /// Does something that changes a log, and that must not wait for anything: the gate does not close meanwhile. The guard is to be
    /// kept as long as the closing should wait for what follows.
    pub(crate) fn write<R>(
        &self,
        write: impl FnOnce(&T) -> Result<R, Failure>,
    ) -> Result<(R, InFlight), Failure> {
        match &*self.state.read() {
            State::Open { inner, in_flight, .. } => {
                Ok((write(inner)?, InFlight { _sender: in_flight.clone() }))
            }
            State::Starting => Err(starting()),
            State::Closed => Err(stopping()),
        }
    }

    /// `stream` until the gate closes. The last item says so then: it is not an end as the client asked for.
    pub(crate) fn until_closed<M: Send + 'static, S: Stream<Item = Result<M, Status>> + Send + 'static>(
        &self,
        stream: S,
    ) -> impl Stream<Item = Result<M, Status>> + Send + use<T, M, S> {
        let closed = self.closed.clone();
        let last =
            futures::stream::once(async move { closed.is_cancelled().then(|| Err(stopping().into())) });
        stream.take_until(self.closed.clone().cancelled_owned()).chain(last.filter_map(std::future::ready))
    }
}

/// The gate of a broker's operations, behind `dyn`: rustc would otherwise prove all of the broker `Sync` for each method of a service.
#[derive(Clone)]
pub(crate) struct OperationsGate(Arc<dyn Borrow<Gate<Operations>> + Send + Sync>);

impl OperationsGate {
    pub(crate) fn new(gate: Arc<Gate<Operations>>) -> Self {
        Self(gate)
    }
}

impl Deref for OperationsGate {
    type Target = Gate<Operations>;

    fn deref(&self) -> &Self::Target {
        (*self.0).borrow()
    }
}

fn starting() -> Failure {
    Failure::new(ErrorCode::BrokerNotAvailable, "the broker is starting, try again shortly")
}

/// The refusal of a broker that stops.
#[must_use]
pub fn stopping() -> Failure {
    Failure::new(ErrorCode::BrokerNotAvailable, "the broker is stopping")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_gate_without_a_broker_refuses_and_closes_at_once() {
        let gate = Gate::<()>::default();
        let refusal = |gate: &Gate<()>| gate.get().map(drop).unwrap_err();
        assert_eq!(refusal(&gate).code, ErrorCode::BrokerNotAvailable);
        assert!(refusal(&gate).message.contains("starting"));
        gate.close().await;
        assert!(refusal(&gate).message.contains("stopping"));
        assert!(gate.write(|()| Ok(())).is_err());
        assert!(gate.closed.is_cancelled());
    }
}

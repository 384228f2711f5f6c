//! Reusable buffers for large requests. Allocators return such blocks to the system, and mapping their pages again costs more than
//! receiving the request.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{runtime::Handle, time::Instant};

/// The address space of one buffer. Only the pages that a request has filled take memory.
pub(crate) const BUFFER_BYTES: usize = 64 << 20;
/// A buffer that is not used for this long is freed. Under a backlog, large requests are seconds apart.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// A bounded cache. A request that finds it empty uses the allocator, so nobody waits for it.
#[derive(Debug)]
pub(crate) struct LargeBuffers(Mutex<State>);

#[derive(Debug)]
struct State {
    /// How many more can be leased.
    available: usize,
    /// With the time at which each is freed.
    idle: Vec<(BytesMut, Instant)>,
}

/// The right to one of the buffers.
#[derive(Debug)]
pub(crate) struct Lease(Arc<LargeBuffers>);

struct Frame(BytesMut, Lease);

impl LargeBuffers {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(State { available: bytes_max / BUFFER_BYTES, idle: Vec::new() }))
    }

    /// An empty buffer of exactly `capacity` bytes, which `reserve` extends in place up to [`BUFFER_BYTES`].
    pub(crate) fn lease(self: &Arc<Self>, capacity: usize) -> Option<(BytesMut, Lease)> {
        let mut state = self.state();
        state.available = state.available.checked_sub(1)?;
        let mut buffer = state.idle.pop().map(|(buffer, _)| buffer).unwrap_or_default();
        drop(state);
        buffer.clear();
        buffer.reserve(BUFFER_BYTES);
        drop(buffer.split_off(capacity));
        Some((buffer, Lease(self.clone())))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lease {
    /// The buffer returns to the cache when the last part of the result is dropped.
    pub(crate) fn freeze(self, buffer: BytesMut) -> Bytes {
        Bytes::from_owner(Frame(buffer, self))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.state().available += 1;
    }
}

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let (buffers, expiry) = (self.1.0.clone(), Instant::now() + IDLE_MAX);
        buffers.state().idle.push((std::mem::take(&mut self.0), expiry));
        runtime.spawn(async move {
            tokio::time::sleep_until(expiry).await;
            // Freed after the lock is released.
            let _expired: Vec<_> = buffers.state().idle.extract_if(.., |(_, at)| *at <= expiry).collect();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_buffer_grows_in_place_is_reused_and_is_freed_when_idle() {
        let buffers = Arc::new(LargeBuffers::new(BUFFER_BYTES));
        let (mut buffer, lease) = buffers.lease(4).unwrap();
        let address = buffer.as_ptr();
        buffer.extend_from_slice(b"abcd");
        buffer.reserve(96);
        assert_eq!((buffer.as_ptr(), buffer.capacity()), (address, 100));
        let part = lease.freeze(buffer).slice(2..);
        assert!(buffers.lease(4).is_none());
        drop(part);

        let (buffer, lease) = buffers.lease(200).unwrap();
        assert_eq!((buffer.as_ptr(), buffer.len(), buffer.capacity()), (address, 0, 200));
        drop(lease.freeze(buffer));
        assert_eq!(buffers.state().idle.len(), 1);
        let deadline = Instant::now() + 30 * IDLE_MAX;
        while !buffers.state().idle.is_empty() {
            assert!(Instant::now() < deadline);
            tokio::time::sleep(IDLE_MAX / 10).await;
        }
    }
}

//! Keeps a running cluster from deleting the cut that is being restored.

use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::{self, JoinHandle},
    time::Duration,
};

use futures::executor::block_on;
use semel_bucket::{Bucket, backup::Hold};
use semel_env::{Clock as _, RealClock};
use semel_model::Millis;
use sha2::{Digest as _, Sha256};

/// How long an interrupted restore can be resumed for certain.
const LIFETIME: Millis = Millis(24 * 3_600_000);
const RENEWAL_INTERVAL: Duration = Duration::from_hours(1);

/// A hold that is being renewed. Unless it is released, it lapses a day later.
pub(crate) struct Holder {
    bucket: Bucket,
    id: u64,
    stop: Sender<()>,
    renewer: JoinHandle<()>,
}

impl Holder {
    /// All runs and nodes of one restore have the same `name`. `None` with keys that cannot write.
    pub(crate) fn new(bucket: &Bucket, number: u64, name: &str) -> Result<Option<Self>, semel_bucket::Error> {
        let hash = Sha256::digest(name);
        let (id, to) = (u64::from_be_bytes(std::array::from_fn(|at| hash[at])), bucket.clone());
        let write =
            move || block_on(Hold { number, until: RealClock::new().now().plus(LIFETIME), id }.write(&to));
        match write() {
            Ok(()) => {}
            Err(error) if error.is_unavailable() => return Err(error),
            Err(_) => return Ok(None),
        }
        let (stop, stopped) = mpsc::channel();
        let renewer = thread::spawn(move || {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The last one lasts for many more attempts.
                drop(write());
            }
        });
        Ok(Some(Self { bucket: bucket.clone(), id, stop, renewer }))
    }

    /// Deletes the holds of all its runs and nodes, if it can.
    pub(crate) fn release(self) {
        drop(self.stop);
        drop(self.renewer.join());
        let holds = block_on(Hold::list(&self.bucket)).unwrap_or_default();
        let keys: Vec<_> = holds.iter().filter(|hold| hold.id == self.id).map(Hold::key).collect();
        drop(block_on(self.bucket.delete(&keys)));
    }
}

/// The name of a restore that has none from its user. `target` is its directory or topic.
pub(crate) fn on_this_host(target: &str) -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default() + target
}

//! Both ends of a snapshot of idempotency keys, which a follower gets when its leader's log no longer has their records.
//!
//! [`Flow::needs_keys`](semel_partition::feed::Flow::needs_keys) decides when. The chunks are read and written without the partition's
//! lock.

use semel_env::Disk;
use semel_log::keys::{KeyExport, KeyImport};
use semel_model::{LeaderEpoch, Timestamp};
use semel_partition::{Error, ServedBy};

use crate::{FollowError, Store};

impl<D: Disk> Store<D> {
    /// The leader of `leader_epoch` begins a snapshot. A chunk may be sent only if it still leads after reading it.
    ///
    /// Errors: those of a leader's epoch check; [`Error::NotLeaderOrFollower`] if keys were just turned off.
    pub fn export_keys(&self, leader_epoch: LeaderEpoch) -> Result<KeyExport<D>, Error> {
        self.replica.validate_fetch_epoch(Some(leader_epoch), ServedBy::Leader)?;
        self.log.keys().map(|keys| keys.export()).ok_or(Error::NotLeaderOrFollower)
    }

    /// A follower begins to take a snapshot.
    ///
    /// Errors: [`Error::NotLeaderOrFollower`] if keys were just turned off.
    pub fn import_keys(&self) -> Result<KeyImport<D>, FollowError> {
        Ok(self.log.keys().map(|keys| keys.import()).ok_or(Error::NotLeaderOrFollower)?)
    }

    /// A follower replaces its keys by the snapshot that the leader which it [follows](semel_partition::Replica::follows) says it has
    /// sent. Durable when it returns.
    pub fn take_keys(&mut self, import: Option<KeyImport<D>>, now: Timestamp) -> Result<(), FollowError> {
        let import = import.filter(KeyImport::is_complete).ok_or(FollowError::KeysIncomplete)?;
        Ok(self.install_keys(import, now)?)
    }
}

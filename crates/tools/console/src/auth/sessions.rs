//! The sessions of those who have logged in. They are kept in memory only.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_client::Cluster;
use semel_runtime::budget::Principal;
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use super::provider::LogoutUrl;
use crate::{
    api::{lag_history::LagHistory, traffic::TrafficHistory},
    error::{Failure, Result},
    schemas::access::RegistryLogin,
    state::random_token,
};

const SESSIONS_MAX: usize = 256;
/// A further login of a principal ends its session that was used longest ago.
const SESSIONS_OF_PRINCIPAL_MAX: usize = 16;
/// A session ends when it has had no request for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// One user's client of the cluster, and what that user has read.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) cluster: Cluster,
    /// `None` for those who have not logged in.
    pub(crate) principal: Option<String>,
    pub(crate) registry_login: Option<RegistryLogin>,
    pub(super) logout_url: Option<LogoutUrl>,
    /// Cancelled when it ends, which ends its streams.
    pub(crate) ended: CancellationToken,
    pub(crate) traffic: Mutex<TrafficHistory>,
    pub(crate) lag: Mutex<LagHistory>,
}

impl Session {
    pub(crate) fn new(cluster: Cluster, principal: Option<String>) -> Self {
        Self {
            cluster,
            principal,
            registry_login: None,
            logout_url: None,
            ended: CancellationToken::new(),
            traffic: Mutex::default(),
            lag: Mutex::default(),
        }
    }
}

impl From<&Session> for Principal {
    fn from(session: &Session) -> Self {
        Self::User(session.principal.as_deref().unwrap_or_default().into())
    }
}

/// By the hash of their ids, so that the time of a look-up tells nothing about an id.
#[derive(Debug)]
pub(crate) struct Sessions {
    lifetime: Duration,
    entries: Mutex<BTreeMap<[u8; 32], Entry>>,
}

#[derive(Debug)]
struct Entry {
    session: Arc<Session>,
    expires_at: Duration,
    used_at: Duration,
}

impl Entry {
    fn is_valid(&self, now: Duration) -> bool {
        now < self.expires_at.min(self.used_at + IDLE_TIMEOUT)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.session.ended.cancel();
    }
}

impl Sessions {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: Mutex::default() }
    }

    /// Returns the new session's id. Errors: there are too many; nobody's login ends another user's session.
    pub(crate) fn insert(&self, session: Arc<Session>, now: Duration) -> Result<String> {
        let mut entries = self.entries.lock();
        let own = entries.iter().filter(|(_, entry)| entry.session.principal == session.principal);
        let own: Vec<_> = own.map(|(key, entry)| (entry.used_at, *key)).collect();
        if let Some((_, oldest)) = own.iter().min().filter(|_| own.len() >= SESSIONS_OF_PRINCIPAL_MAX) {
            entries.remove(oldest);
        }
        if entries.len() >= SESSIONS_MAX {
            return Err(Failure::busy(format!(
                "the console has reached its limit of {SESSIONS_MAX} sessions"
            )));
        }
        let id = random_token();
        entries.insert(key(&id), Entry { session, expires_at: now + self.lifetime, used_at: now });
        Ok(id)
    }

    pub(crate) fn get(&self, id: &str, now: Duration) -> Option<Arc<Session>> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(&key(id)).filter(|entry| entry.is_valid(now))?;
        entry.used_at = now;
        Some(Arc::clone(&entry.session))
    }

    pub(crate) fn remove(&self, id: &str) -> Option<Arc<Session>> {
        self.entries.lock().remove(&key(id)).map(|entry| Arc::clone(&entry.session))
    }

    pub(crate) fn expire(&self, now: Duration) {
        self.entries.lock().retain(|_, entry| entry.is_valid(now));
    }
}

fn key(id: &str) -> [u8; 32] {
    Sha256::digest(id).into()
}

//! Logging in: one header for all calls to all nodes, renewed before it expires.

mod credentials;
mod header;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

pub use credentials::{Credentials, Token};
use header::LoginHeader;

use crate::{Cluster, error::Failed};

/// The pause after a failed renewal, while the old login still counts.
const RENEWAL_BACKOFF: Duration = Duration::from_secs(1);

/// A client's login.
pub(crate) struct Session {
    credentials: Credentials,
    current: Mutex<Option<Arc<LoginHeader>>>,
    /// One permit, so that a hundred waiting calls log in once.
    renewal: Arc<tokio::sync::Semaphore>,
}

impl Session {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self { credentials, current: Mutex::default(), renewal: Arc::new(tokio::sync::Semaphore::new(1)) }
    }

    pub(crate) fn is_renewable(&self) -> bool {
        self.credentials.are_renewable()
    }

    /// The header for a call to `address`. A call waits only if there is no valid one; else it is renewed in the background.
    pub(crate) async fn header(
        self: &Arc<Self>,
        cluster: &Cluster,
        address: &str,
    ) -> Result<Arc<LoginHeader>, Failed> {
        if let Some(header) = self.valid(cluster) {
            if cluster.clock().monotonic() >= header.renew_at {
                self.renew(cluster, address);
            }
            return Ok(header);
        }
        let _permit = self.renewal.acquire().await;
        if let Some(header) = self.valid(cluster) {
            return Ok(header);
        }
        let header = Arc::new(LoginHeader::obtain(&self.credentials, cluster, address).await?);
        *self.current() = Some(Arc::clone(&header));
        Ok(header)
    }

    /// Forgets a header that a node has refused, unless it has been replaced already.
    pub(crate) fn discard(&self, refused: &LoginHeader) {
        self.current().take_if(|current| current.value == refused.value);
    }

    fn renew(self: &Arc<Self>, cluster: &Cluster, address: &str) {
        let Ok(permit) = Arc::clone(&self.renewal).try_acquire_owned() else { return };
        let (session, cluster, address) = (Arc::clone(self), cluster.clone(), address.to_owned());
        tokio::spawn(async move {
            match LoginHeader::obtain(&session.credentials, &cluster, &address).await {
                Ok(header) => *session.current() = Some(Arc::new(header)),
                Err(failed) => {
                    tracing::warn!(error = %failed.error, "cannot renew the login, keeping the current one");
                    let retry_at = cluster.clock().monotonic() + RENEWAL_BACKOFF;
                    if let Some(header) = &mut *session.current() {
                        Arc::make_mut(header).renew_at = retry_at;
                    }
                }
            }
            drop(permit);
        });
    }

    fn valid(&self, cluster: &Cluster) -> Option<Arc<LoginHeader>> {
        let now = cluster.clock().monotonic();
        self.current().clone().filter(|header| now < header.expires_at)
    }

    fn current(&self) -> MutexGuard<'_, Option<Arc<LoginHeader>>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

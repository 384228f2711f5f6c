//! Copies schemas between the source's registry and this cluster's, with their ids.
//!
//! A pass refreshes a `view` of each registry, finds the `changes`, writes them, and compares again. Nothing is stored, so any
//! broker can take over.

mod changes;
mod check;
mod connect;
mod owners;
mod session;
mod view;
mod write;

use std::time::Duration;

use semel_metadata::mirror::Mirror;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::check::check;
use self::{connect::Addresses, owners::Owners, session::Session};
use crate::{catalog::Side, kafka_client::Cluster, node::Node};

/// How long the supervisor waits for a pass before it goes on with its other work.
const PASS_WAIT: Duration = Duration::from_millis(500);
/// How long a request is repeated during an outage or a rate limit.
const RETRY_LIMIT: Duration = Duration::from_secs(5);

/// Keeps one mirror's schemas in sync.
#[derive(Default)]
pub(crate) struct SchemaCopier {
    /// The registries and the direction that the other fields are about.
    route: Option<(Addresses, bool)>,
    idle: Option<Session>,
    running: Option<AbortOnDropHandle<Session>>,
    last: Option<Result<usize, String>>,
}

impl SchemaCopier {
    /// Returns the number of versions in sync: as of the last pass, or with `is_final` as of one that begins after this call.
    pub(crate) async fn copy(
        &mut self,
        node: &Node,
        cluster: &Cluster,
        mirror: &Mirror,
        to: Side,
        is_final: bool,
    ) -> Result<usize, String> {
        if mirror.spec.schema_registry_url.is_empty() {
            *self = Self::default();
            return Ok(0);
        }
        let addresses = Addresses::read(node, cluster, &mirror.spec).await?;
        let route = (addresses.clone(), matches!(to, Side::Source));
        if self.route.as_ref() != Some(&route) {
            *self = Self { route: Some(route), ..Self::default() };
        }
        if is_final {
            self.finish_pass().await;
        }
        if self.running.is_none() {
            let mut session = self.idle.take().map_or_else(|| Session::new(&addresses, to), Ok)?;
            session.owners = Owners::of(&node.image());
            self.running = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                Box::pin(session.pass(is_final)).await;
                session
            })));
        }
        let _ = timeout(if is_final { Duration::MAX } else { PASS_WAIT }, self.finish_pass()).await;
        self.last.clone().unwrap_or(Ok(0))
    }

    /// The versions that the last pass has left out, unless another is running.
    pub(crate) fn missed(&self) -> &[String] {
        self.idle.as_ref().map_or(&[], |session| &session.missed)
    }

    /// Cancel-safe: the pass goes on.
    async fn finish_pass(&mut self) {
        let Some(running) = &mut self.running else { return };
        let finished = running.await;
        self.last = Some(match &finished {
            Ok(session) => session.result.clone(),
            Err(error) => Err(format!("cannot copy schemas: {error}")),
        });
        (self.running, self.idle) = (None, finished.ok());
    }
}

//! The REST listener.

mod handler;

use std::{io, pin::Pin, sync::Arc};

use semel_node::{
    identity::node,
    transport::http::{Limits, Listener},
};
use semel_runtime::{critical, health::Health, metrics::Registry};
use semel_tls::Speaks;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::handler::Handler;
use crate::Config;

/// A registry with a bound listener, which does not serve yet.
#[derive(Debug)]
pub struct SchemaRegistry {
    config: Config,
    listener: Listener,
}

impl SchemaRegistry {
    /// The node's identity and certificates must be installed first.
    pub fn new(config: Config, listener: TcpListener) -> io::Result<Self> {
        let tls = config.encryption.certificates().map(|tls| {
            let has_ca = tls.can_serve(Speaks::ToRequested);
            (tls.clone(), if has_ca { Speaks::ToRequested } else { Speaks::ToAnybody })
        });
        Ok(Self { config, listener: Listener::new(listener, tls, Limits::new("registry_connections"))? })
    }

    /// Its URL for clients on this host.
    #[must_use]
    pub fn url(&self) -> String {
        self.listener.url()
    }

    /// Serves until `stop` is cancelled. With `health` it loads the schemas now, and reports there when it is ready. Without it, it does
    /// not contact the cluster before the first request.
    pub fn serve(
        self,
        metrics: &Registry,
        health: Option<&Health>,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.warn_of_exposure();
        let handler = Arc::new(Handler::new(self.config, &self.listener, metrics));
        let (service, readiness) =
            (handler.service.clone(), health.map(|health| health.component("registry")));
        let serving = self.listener.serve(handler, stop);
        Box::pin(async move {
            let following =
                critical::task("schema topic reader", async move { service.store.follow(readiness).await });
            let _following = AbortOnDropHandle::new(tokio::spawn(following));
            serving.await;
        })
    }

    fn warn_of_exposure(&self) {
        let address = self.listener.address();
        if !address.ip().is_loopback() && node::own().is_closed() && !self.listener.is_encrypted() {
            tracing::warn!(%address, "credentials are sent to the schema registry unencrypted, unless it is behind a TLS proxy");
        }
    }
}

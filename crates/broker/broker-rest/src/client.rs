//! A connected client.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use semel_transport::grpc::Peer;
use tokio_util::sync::CancellationToken;

/// The other end of a connection.
pub(crate) struct Client {
    pub(crate) peer: Peer,
    pub(crate) address: SocketAddr,
    pub(crate) disconnect: CancellationToken,
    /// This user's further logins on the connection are not audited.
    pub(crate) first_user: OnceLock<Arc<str>>,
}

impl Client {
    pub(crate) fn new(peer: Peer, address: SocketAddr) -> Self {
        Self { peer, address, disconnect: CancellationToken::new(), first_user: OnceLock::new() }
    }
}

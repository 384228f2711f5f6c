//! A connected HTTP client.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use tokio_util::sync::CancellationToken;

use crate::transport::grpc::Peer;

/// The reason for refusing a client that has presented no credential.
pub const LOGIN_REQUIRED: &str =
    "log in with HTTP Basic authentication, a bearer token or a client certificate";
/// The `WWW-Authenticate` header that asks for a password.
pub const BASIC_CHALLENGE: &str = r#"Basic realm="Semel", charset="UTF-8""#;

/// The other end of a connection. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    /// What the connection proves about the client.
    pub peer: Peer,
    /// The client's address.
    pub address: SocketAddr,
    /// This user's further logins on the connection need not be audited.
    pub first_user: Arc<OnceLock<Arc<str>>>,
    pub(super) disconnect: CancellationToken,
}

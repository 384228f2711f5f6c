//! Released functions that Semel no longer calls.

use crate::authn::{Authenticator, Login, Refused};

impl Authenticator {
    /// Verifies the `authorization` header of a gRPC call.
    pub async fn login(&self, authorization: &str, is_encrypted: bool) -> Result<Login, Refused> {
        self.verify_header(authorization, is_encrypted, None).await
    }
}

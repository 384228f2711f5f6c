//! HTTP Basic authentication against the SCRAM credentials in the metadata. It needs no broker, and no PLAIN mechanism.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use parking_lot::Mutex;
use semel_budget::Principal;
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::ClusterImage;
use semel_runtime::audit;
use semel_sasl::{Credential, Mechanism, Plain};

use super::{LISTENER, LoginError, refused};
use crate::workers;

pub(super) struct Passwords {
    /// By user: a digest of the last verified password and of the stored keys, so that a change of either takes effect at once.
    verified: Mutex<BTreeMap<Arc<str>, Vec<u8>>>,
    digest_key: String,
}

impl Passwords {
    pub(super) fn new() -> Self {
        Self { verified: Mutex::default(), digest_key: RealEntropy.uuid().to_string() }
    }

    /// `encoded` is `USER:PASSWORD` in base64. Returns the user.
    pub(super) async fn verify(
        &self,
        image: &ClusterImage,
        encoded: &str,
        address: SocketAddr,
    ) -> Result<Arc<str>, LoginError> {
        let plain = BASE64.decode(encoded.trim()).ok().and_then(|pair| Plain::parse_basic(&pair).ok());
        let plain =
            plain.ok_or_else(|| refused("the Authorization header must have USER:PASSWORD in base64"))?;
        let (user, stored) = (Arc::<str>::from(plain.user()), image.user_configs(plain.user()).clone());
        let keys = Mechanism::ALL.map(|mechanism| stored.get(mechanism.name()).map(|keys| keys.to_string()));
        let digest = plain.digest(&format!("{}{keys:?}", self.digest_key));
        if self.verified.lock().get(&user) == Some(&digest) {
            return Ok(user);
        }
        let matches = move || {
            plain.matches(|mechanism| Credential::parse(mechanism, stored.get(mechanism.name())?).ok())
        };
        if !workers::run(&Principal::Unauthenticated, matches).await.map_err(LoginError::Unchecked)? {
            let reason = "invalid user name or password".to_owned();
            return Err(LoginError::Refused { user: Some(user.to_string()), reason });
        }
        audit::login(&user, "Basic", LISTENER, Some(address));
        let mut verified = self.verified.lock();
        verified.retain(|known, _| !image.user_configs(known).is_empty());
        verified.insert(user.clone(), digest);
        Ok(user)
    }
}

//! The header by which a call logs in, for each kind of credentials.

use std::{fs::File, path::Path, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_env::{Entropy as _, RealEntropy};
use semel_model::causes;
use semel_proto::v1::{self, ErrorCode, authentication_service_client::AuthenticationServiceClient};
use semel_sasl::{
    Mechanism,
    node::{Purpose, Secrets},
    scram_client::ScramClient,
};
use tonic::codegen::http::{HeaderName, HeaderValue, header::AUTHORIZATION};

use super::credentials::{Credentials, Kind};
use crate::{
    Cluster,
    error::{Failed, Fate, Safety},
};

const NODE: HeaderName = HeaderName::from_static(semel_sasl::node::HEADER);
/// Nodes take a proof for 15 minutes; the rest is for clocks that differ.
const NODE_PROOF_LIFETIME: Duration = Duration::from_secs(60);
/// How long a token file goes unread.
const TOKEN_FILE_INTERVAL: Duration = Duration::from_secs(1);
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// A login. Its times are on the client's monotonic clock.
#[derive(Clone)]
pub(crate) struct LoginHeader {
    pub(crate) name: HeaderName,
    /// Marked as sensitive.
    pub(crate) value: HeaderValue,
    pub(super) renew_at: Duration,
    pub(super) expires_at: Duration,
}

impl LoginHeader {
    /// Logs in for a call to `address`.
    ///
    /// Errors: `SASL_AUTHENTICATION_FAILED` if the credentials can't be used; else one that may be retried.
    pub(super) async fn obtain(
        credentials: &Credentials,
        cluster: &Cluster,
        address: &str,
    ) -> Result<Self, Failed> {
        let started = cluster.clock().monotonic();
        let unusable = |text: &str| refused(address, text);
        let (name, value, lifetime) = match &*credentials.0 {
            Kind::Scram { mechanism, user, password } => {
                let (value, lifetime) = scram(cluster, address, *mechanism, user, password).await?;
                (AUTHORIZATION, value, lifetime)
            }
            Kind::Plain { .. } if cluster.config().tls.is_none() => {
                return Err(unusable("PLAIN would send the password in the clear: use TLS, or SCRAM"));
            }
            Kind::Plain { user, .. } if user.contains(':') => {
                return Err(unusable("a user with a colon in its name cannot log in by PLAIN: use SCRAM"));
            }
            Kind::Plain { user, password } => {
                let pair = BASE64.encode([user.as_bytes(), b":", password].concat());
                (AUTHORIZATION, format!("Basic {pair}"), Duration::MAX)
            }
            Kind::Token(token) => (AUTHORIZATION, bearer(token).map_err(unusable)?, Duration::MAX),
            Kind::TokenFile(path) => {
                let value =
                    read_token(path).await.map_err(|why| unusable(&format!("{}: {why}", path.display())));
                (AUTHORIZATION, value?, Duration::MAX)
            }
            Kind::TokenProvider(provider) => {
                let token = match tokio::time::timeout(timeout(cluster), provider()).await {
                    Ok(Ok(token)) => token,
                    Ok(Err(error)) => return Err(no_token(address, &causes::one_line(&*error))),
                    Err(_) => return Err(no_token(address, "it does not respond")),
                };
                (AUTHORIZATION, bearer(&token.value).map_err(unusable)?, token.lifetime)
            }
            Kind::NodeSecret(secrets) => {
                let secrets = Secrets::parse(secrets)
                    .map_err(|error| unusable(&format!("the node secret cannot be used: {error}")))?;
                (NODE, secrets.prove(Purpose::Node, cluster.now()), NODE_PROOF_LIFETIME)
            }
        };
        let mut value = HeaderValue::try_from(value)
            .map_err(|_| unusable("the credentials are not a valid header value"))?;
        value.set_sensitive(true);
        let is_file = matches!(*credentials.0, Kind::TokenFile(_));
        let renew_after = if is_file { TOKEN_FILE_INTERVAL } else { lifetime / 5 * 4 };
        let [renew_at, expires_at] = [renew_after, lifetime].map(|after| started.saturating_add(after));
        Ok(Self { name, value, renew_at, expires_at })
    }
}

/// The header's value and its lifetime.
async fn scram(
    cluster: &Cluster,
    address: &str,
    mechanism: Mechanism,
    user: &str,
    password: &Arc<[u8]>,
) -> Result<(String, Duration), Failed> {
    // Only brokers know the users; the header then counts at coordinators too.
    let broker = &if cluster.is_broker(address) { address.to_owned() } else { cluster.any() };
    // Not the cluster's entropy, which a test may have seeded.
    let client = ScramClient::new(mechanism, user, &RealEntropy.uuid().simple().to_string());
    let first = client.client_first();
    let request =
        v1::ChallengeRequest { mechanism: mechanism.name().to_owned(), client_first: first.clone().into() };
    let mut service = AuthenticationServiceClient::new(cluster.transport(broker)?);
    let challenge = match cluster.settle_within(timeout(cluster), broker, service.challenge(request)).await {
        Ok(challenge) => challenge,
        Err(failed) if failed.may_retry(Safety::Read) => return Err(failed.before_asking()),
        Err(failed) if failed.code() == ErrorCode::UnsupportedVersion => {
            return Err(refused(broker, "this server does not accept logins over gRPC"));
        }
        Err(failed) => return Err(refused(broker, &crate::cluster::reason(&failed))),
    };
    let lifetime = Duration::from_millis(challenge.lifetime_ms.try_into().unwrap_or(0));
    let password = Arc::clone(password);
    let last = tokio::task::spawn_blocking(move || client.client_final(&password, &challenge.server_first))
        .await
        .map_err(|error| refused(broker, &error.to_string()))?
        .map_err(|error| refused(broker, &error.to_string()))?;
    Ok((format!("{} {} {}", mechanism.name(), BASE64.encode(first), BASE64.encode(last)), lifetime))
}

async fn read_token(path: &Path) -> Result<String, String> {
    let path = path.to_owned();
    let read = move || {
        // UTF-16 takes two bytes for each character, and two for its byte order mark.
        let text = File::open(path)
            .and_then(|file| semel_model::input::read_text(file, 2 * TOKEN_BYTES_MAX as u64 + 2));
        bearer(&text.map_err(|error| error.to_string())?).map_err(str::to_owned)
    };
    tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?
}

/// The header's value for a token as an editor or a shell may have saved it (RFC 6750).
fn bearer(text: &str) -> Result<String, &'static str> {
    let token = text.trim_start_matches('\u{feff}').trim();
    if token.is_empty() {
        Err("the token is empty")
    } else if text.len() > TOKEN_BYTES_MAX {
        Err("the token is longer than 64 KiB")
    } else if !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte)) {
        Err("this is not a token: give the access token alone, without quotes, JSON or the word Bearer")
    } else {
        Ok(format!("Bearer {token}"))
    }
}

/// Shorter than that of the call which waits, so that the error names what has failed.
fn timeout(cluster: &Cluster) -> Duration {
    cluster.config().request_timeout / 2
}

fn refused(address: &str, text: &str) -> Failed {
    Failed::answered(address, v1::Error::new(ErrorCode::SaslAuthenticationFailed, text))
}

fn no_token(address: &str, why: &str) -> Failed {
    let error = v1::Error::new(ErrorCode::NetworkException, format!("the token provider has failed: {why}"));
    Failed { address: address.to_owned(), error: Box::new(error), fate: Fate::NotSent }
}

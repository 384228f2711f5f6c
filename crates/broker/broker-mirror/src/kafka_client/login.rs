//! The SASL exchange, on a new connection and before a session expires (KIP-368).

use std::time::Duration;

use semel_env::{Entropy as _, RealEntropy};
use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest},
};
use semel_sasl::{ITERATIONS, Mechanism, scram_client::ScramClient};
use tokio::{task::spawn_blocking, time::Instant};

use crate::kafka_client::{
    Connection, Error,
    connection::ResponseLimits,
    credentials::{Credentials, Login},
    error::printable,
};

/// Kafka refuses a second re-authentication within this time.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Connection {
    pub(crate) async fn reauthenticate(&mut self) -> Result<(), Error> {
        let result = match Credentials::load(&self.endpoint).await?.login {
            Some(login) => self.log_in(&login).await,
            None => Err(self.login_failed("they no longer use SASL")),
        };
        // A session cannot change its user or mechanism, so a new connection may succeed.
        result.map_err(|error| Error::unavailable(format!("cannot renew the session: {error}")))
    }

    pub(crate) async fn log_in(&mut self, login: &Login) -> Result<(), Error> {
        let started = Instant::now();
        self.choose_mechanism(login.mechanism()).await?;
        let last = match login {
            Login::Plain { user, password } => self.authenticate(format!("\0{user}\0{password}")).await?,
            Login::Scram { mechanism, user, password } => {
                self.scram(*mechanism, user, password.clone()).await?
            }
            Login::Bearer { token, extensions } => {
                let response =
                    self.authenticate(format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01")).await?;
                // A refusal comes as a challenge (RFC 7628).
                if !response.auth_bytes.is_empty() {
                    return Err(
                        self.login_failed("the token was refused; check its expiry, issuer and audience")
                    );
                }
                response
            }
        };
        let lifetime = u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        let due = lifetime.and_then(|ms| started.checked_add(Duration::from_millis(ms / 4 * 3)));
        self.reauthenticate_at = due.map(|due| due.max(Instant::now() + REAUTHENTICATION_INTERVAL_MIN));
        Ok(())
    }

    async fn choose_mechanism(&mut self, mechanism: &str) -> Result<(), Error> {
        let version = self.version(ApiKey::SaslHandshake, 1..=1)?;
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let response = self.exchange(request, version, ResponseLimits::HANDSHAKE).await?;
        Err(match response.error_code {
            ErrorCode::None => return Ok(()),
            ErrorCode::UnsupportedSaslMechanism if !response.mechanisms.is_empty() => {
                let offered = printable(&response.mechanisms.join(", "));
                self.login_failed(&format!(
                    "the listener does not offer {mechanism}; set sasl.mechanism to one of {offered}"
                ))
            }
            ErrorCode::UnsupportedSaslMechanism | ErrorCode::IllegalSaslState => {
                self.login_failed("the listener does not use SASL; set security.protocol to SSL or PLAINTEXT")
            }
            code => Error::refused(&format!("cannot log in to {}", self.address), code),
        })
    }

    async fn scram(
        &mut self,
        mechanism: Mechanism,
        user: &str,
        password: String,
    ) -> Result<SaslAuthenticateResponse, Error> {
        let nonce = format!("{:016x}{:016x}", RealEntropy.next_u64(), RealEntropy.next_u64());
        let client = ScramClient::new(mechanism, user, &nonce);
        let challenge = self.authenticate(client.client_first()).await?.auth_bytes;
        let (proof, signature) =
            spawn_blocking(move || client.final_messages(password.as_bytes(), &challenge, ITERATIONS))
                .await
                .map_err(|_| Error::unavailable(format!("the login to {} was interrupted", self.address)))?
                .map_err(|cause| self.login_failed(&cause.to_string()))?;
        let response = self.authenticate(proof).await?;
        if response.auth_bytes.split(|byte| *byte == b',').next() != Some(signature.as_bytes()) {
            return Err(self.login_failed("the broker's SCRAM signature does not match the password"));
        }
        Ok(response)
    }

    async fn authenticate(&mut self, message: String) -> Result<SaslAuthenticateResponse, Error> {
        let version = self.version(ApiKey::SaslAuthenticate, 0..=2)?;
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let response = self.exchange(request, version, ResponseLimits::HANDSHAKE).await?;
        // The broker's own message is left out, because it may quote what it was sent.
        match response.error_code {
            ErrorCode::None => Ok(response),
            ErrorCode::SaslAuthenticationFailed => {
                Err(self
                    .login_failed("authentication failed; check the user name and password, or the token"))
            }
            code => Err(Error::refused(&format!("cannot log in to {}", self.address), code)),
        }
    }

    fn login_failed(&self, cause: &str) -> Error {
        Error::permanent(format!(
            "cannot log in to {} with the credentials {:?}: {cause}",
            self.address, self.endpoint.credentials
        ))
    }
}

//! The verification of one listener's logins.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::membership::Membership;
use semel_env::{Clock as _, Entropy as _, RealClock, RealEntropy};
use semel_metadata::{ClusterImage, config::Effective};
use semel_model::{ANONYMOUS, Millis};
use semel_node::identity::{
    passwords::{PasswordCheck, PasswordVerifier},
    workers::{Busy, TOKENS},
};
use semel_runtime::metrics::Registry;
use semel_sasl::{
    AuthScheme, Authorization, Bearer, Credential, Denied, Greeting, InvalidAuthorization, InvalidMessage,
    Mechanism, Plain,
    jwt::{InvalidToken, KeySet, Verified},
    stateless,
};

use crate::authn::{
    config::{Config, Error, OAuthBearer, duration},
    jwks::{self, Jwks},
};

/// The largest message of SCRAM or PLAIN, in bytes.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Verifies the passwords, tokens and certificates of one listener. It writes no audit line: its caller knows the client's address.
pub struct Authenticator {
    config: Config,
    image: Box<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
    issuer: Option<(Arc<OAuthBearer>, Jwks)>,
    clock: RealClock,
    passwords: PasswordVerifier,
}

/// A verified user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The name, without `User:`.
    pub user: Arc<str>,
    /// Its name in SASL.
    pub mechanism: &'static str,
    /// Until the token is refused or `connections.max.reauth.ms` ends; never zero.
    pub lifetime: Option<Duration>,
}

/// Why a login is refused. Its text may be told to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The listener does not offer it.
    #[error("the mechanism {0} is not enabled")]
    NotEnabled(&'static str),
    /// The header is of no known form.
    #[error("expected a login by Bearer, Basic, SCRAM-SHA-256 or SCRAM-SHA-512")]
    Malformed,
    /// A password came without TLS, and was not looked at.
    #[error("PLAIN needs a TLS connection")]
    Unencrypted,
    /// A message of PLAIN or OAUTHBEARER is wrong.
    #[error(transparent)]
    Message(#[from] InvalidMessage),
    /// A password or a proof is wrong, or there is no such user.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// A header of SCRAM is wrong or too old.
    #[error(transparent)]
    Scram(#[from] stateless::Error),
    /// A token is wrong.
    #[error(transparent)]
    Token(#[from] InvalidToken),
    /// The certificate is valid, and is nobody's.
    #[error("no rule in ssl.principal.mapping.rules maps the certificate's subject to a user name")]
    Unmapped,
    /// The token's key is not among those at hand.
    #[error("the keys of the token's issuer cannot be fetched")]
    KeysUnavailable,
    /// Its turn did not come in time.
    #[error("too many logins are waiting")]
    Busy,
}

impl Refused {
    /// Whether the same login may succeed later.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::KeysUnavailable | Self::Busy)
    }
}

impl Authenticator {
    /// `settings` are those of the listener, with no mechanism if it has no SASL. With OAUTHBEARER it must be called within a runtime, and
    /// begins to fetch the issuer's keys.
    pub fn new(
        listener: &str,
        settings: &Effective,
        has_tls: bool,
        membership: Arc<Membership>,
        registry: &Registry,
    ) -> Result<Arc<Self>, Error> {
        let config = Config::of(settings, has_tls)?;
        Ok(Arc::new(Self::start(listener, config, Box::new(move || membership.metadata.image()), registry)))
    }

    pub(crate) fn start(
        listener: &str,
        config: Config,
        image: Box<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
        registry: &Registry,
    ) -> Self {
        let metrics = jwks::Metrics::new(registry);
        let issuer = config.oauthbearer.clone().map(|oauthbearer| {
            let keys = Jwks::start(listener, oauthbearer.source.clone(), oauthbearer.refresh, metrics);
            (Arc::new(oauthbearer), keys)
        });
        let passwords = PasswordVerifier::new(if config.has_plain { &Mechanism::ALL } else { &config.scram });
        Self { config, image, issuer, clock: RealClock::new(), passwords }
    }

    /// Whether [`new`](Self::new) would succeed. Contacts nobody.
    pub fn check(settings: &Effective, has_tls: bool) -> Result<(), Error> {
        Config::of(settings, has_tls).map(drop)
    }

    /// The listener's settings.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Whether the listener has SASL.
    #[must_use]
    pub fn has_mechanisms(&self) -> bool {
        self.has_passwords() || self.config.has_oauthbearer()
    }

    /// Whether the listener has PLAIN or SCRAM.
    #[must_use]
    pub fn has_passwords(&self) -> bool {
        self.config.has_plain || !self.config.scram.is_empty()
    }

    /// A user's credential for a challenge of SCRAM; a decoy if there is none.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Credential {
        let image = (self.image)();
        // The cluster's id is the same at every broker, and is told to no client before its login.
        let decoy = Credential::decoy(mechanism, image.cluster_id().unwrap_or_default().as_bytes(), user);
        let stored = image.user_configs(user).get(mechanism.name());
        stored.and_then(|keys| Credential::parse(mechanism, keys).ok()).unwrap_or(decoy)
    }

    /// The first step of SCRAM over gRPC: the server-first-message, and how long the header that is made of it counts.
    pub fn challenge(&self, mechanism: &str, client_first: &[u8]) -> Result<(String, Duration), Refused> {
        let (greeting, credential) =
            self.greet(Mechanism::named(mechanism).ok_or(Refused::Malformed)?, client_first)?;
        let answer =
            stateless::challenge(greeting, credential, self.clock.now(), RealEntropy.uuid().as_u128());
        Ok((answer, duration(stateless::LIFETIME)))
    }

    /// Verifies the `Authorization` header of an HTTP request or a gRPC call. `is_confidential`: whether its connection may carry a password.
    ///
    /// For a header that was accepted `age` ago, it checks that the user still has that password, or the issuer that key.
    pub async fn verify_header(
        &self,
        header: &str,
        is_confidential: bool,
        age: Option<Duration>,
    ) -> Result<Login, Refused> {
        if !is_confidential && AuthScheme::of(header) == Some(AuthScheme::Basic) {
            return Err(Refused::Unencrypted);
        }
        let authorization = Authorization::parse(header).map_err(|invalid| match invalid {
            InvalidAuthorization::Malformed => Refused::Malformed,
            InvalidAuthorization::Message(why) => why.into(),
        })?;
        match authorization {
            Authorization::Bearer(bearer) => self.verify_token(bearer).await,
            // Few HTTP clients know SCRAM, so every mechanism with passwords enables Basic.
            Authorization::Basic(_) if !self.has_passwords() => Err(Refused::NotEnabled(Plain::NAME)),
            Authorization::Basic(plain) => match self.password_login(plain).await {
                // One that is not cached was changed or deleted, and busy workers must not keep it alive.
                Err(Refused::Busy) if age.is_some() => Err(Denied::Credentials.into()),
                result => result,
            },
            Authorization::Scram { mechanism, client_first, client_final } => {
                let (greeting, credential) = self.greet(mechanism, &client_first)?;
                let user = greeting.user().to_owned();
                let age = i64::try_from(age.unwrap_or_default().as_millis()).unwrap_or(0);
                stateless::check(greeting, credential, &client_final, self.clock.now().plus(Millis(-age)))?;
                Ok(self.accept(&user, mechanism.name(), None))
            }
        }
    }

    /// Whose password an `authorization` header says it proves, for the audit log of a refusal.
    #[must_use]
    pub fn claimed_user(authorization: &str) -> Option<String> {
        Authorization::parse(authorization).ok()?.claimed_user()
    }

    /// Verifies a SASL PLAIN message that came over TLS.
    pub async fn verify_password(&self, plain: Plain) -> Result<Login, Refused> {
        if !self.config.has_plain {
            return Err(Refused::NotEnabled(Plain::NAME));
        }
        self.password_login(plain).await
    }

    /// Verifies a token. One that is signed by an unknown key waits for a new fetch of the keys.
    pub async fn verify_token(&self, bearer: Bearer) -> Result<Login, Refused> {
        let (issuer, jwks) = self.issuer.as_ref().ok_or(Refused::NotEnabled(Bearer::NAME))?;
        let bearer = Arc::new(bearer);
        let verify = |keys: Option<Arc<KeySet>>| {
            let (issuer, bearer, clock) = (issuer.clone(), bearer.clone(), self.clock);
            TOKENS.run(move || {
                issuer.validator.validate(&issuer.rules, bearer.token(), keys.as_deref(), clock.now())
            })
        };
        let mut verdict = verify(jwks.keys()).await.map_err(|Busy| Refused::Busy)?;
        if verdict == Err(InvalidToken::UnknownKey) {
            let keys = jwks.fresh_keys().await.ok_or(Refused::KeysUnavailable)?;
            verdict = verify(Some(keys)).await.map_err(|Busy| Refused::Busy)?;
        }
        let Verified { subject, expires } = verdict?;
        bearer.check_identity(&subject)?;
        let left = duration(expires.since(self.clock.now())).max(Duration::from_millis(1));
        Ok(self.accept(&subject, Bearer::NAME, Some(left)))
    }

    /// The user of a verified certificate with this subject (RFC 2253), by `ssl.principal.mapping.rules`.
    pub fn user_of_certificate(&self, subject: &str) -> Result<Arc<str>, Refused> {
        match self.config.principal_rules.user(subject) {
            Some(user) if !user.is_empty() => Ok(user.into()),
            // It has alternative names only.
            Some(_) if subject.is_empty() => Ok(ANONYMOUS.into()),
            Some(_) | None => Err(Refused::Unmapped),
        }
    }

    async fn password_login(&self, plain: Plain) -> Result<Login, Refused> {
        let login = self.accept(plain.user(), Plain::NAME, None);
        match self.passwords.verify(&(self.image)(), plain).await {
            Ok(PasswordCheck::Verified | PasswordCheck::Cached) => Ok(login),
            Ok(PasswordCheck::Wrong) => Err(Denied::Credentials.into()),
            Err(Busy) => Err(Refused::Busy),
        }
    }

    fn greet<'a>(
        &self,
        mechanism: Mechanism,
        message: &'a [u8],
    ) -> Result<(Greeting<'a>, Credential), Refused> {
        if !self.config.scram.contains(&mechanism) {
            return Err(Refused::NotEnabled(mechanism.name()));
        }
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(Denied::Malformed.into());
        }
        let greeting = Greeting::parse(message)?;
        let credential = self.credential(greeting.user(), mechanism);
        Ok((greeting, credential))
    }

    fn accept(&self, user: &str, mechanism: &'static str, left: Option<Duration>) -> Login {
        Login {
            user: user.into(),
            mechanism,
            lifetime: left.into_iter().chain(self.config.lifetime_max).min(),
        }
    }
}

//! The verification of one listener's logins.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_broker_membership::Membership;
use semel_env::{Clock as _, Entropy as _, RealClock, RealEntropy};
use semel_metadata::{ClusterImage, config::Effective};
use semel_metrics::Registry;
use semel_model::{ANONYMOUS, Millis};
use semel_sasl::{
    Bearer, Credential, Denied, Greeting, InvalidMessage, Mechanism, Plain,
    jwt::{InvalidToken, KeySet, Verified},
    stateless,
};

use crate::{
    config::OAuthBearer,
    config::{Config, Error, duration},
    jwks::{self, Jwks},
    workers::{PASSWORDS, TOKENS},
};

/// The largest message of SCRAM or PLAIN, in bytes.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Verifies the passwords, tokens and certificates of one listener. It writes no audit line: its caller knows the client's address.
pub struct Authenticator {
    config: Config,
    image: Box<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
    issuer: Option<(Arc<OAuthBearer>, Jwks)>,
    clock: RealClock,
    /// By user: the digest of the password that was verified last. Guesses, which keep the workers busy, then delay no user that is at work.
    verified: Mutex<BTreeMap<Arc<str>, Vec<u8>>>,
    digest_key: String,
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
        Self {
            config,
            image,
            issuer,
            clock: RealClock::new(),
            verified: Mutex::default(),
            digest_key: RealEntropy.uuid().to_string(),
        }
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
        !self.config.scram.is_empty() || self.config.has_plain || self.config.has_oauthbearer()
    }

    /// A user's credential for a challenge of SCRAM; a decoy if there is none.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Credential {
        let image = (self.image)();
        // The cluster's id is the same at every broker, and is told to no client before its login.
        let decoy = Credential::decoy(mechanism, image.cluster_id().unwrap_or_default().as_bytes(), user);
        stored(&image, user, mechanism).unwrap_or(decoy)
    }

    /// The first step of SCRAM over gRPC: the server-first-message, and how long the header that is made of it counts.
    pub fn challenge(&self, mechanism: &str, client_first: &[u8]) -> Result<(String, Duration), Refused> {
        let (greeting, credential) =
            self.greet(Mechanism::named(mechanism).ok_or(Refused::Malformed)?, client_first)?;
        let answer =
            stateless::challenge(greeting, credential, self.clock.now(), RealEntropy.uuid().as_u128());
        Ok((answer, duration(stateless::LIFETIME)))
    }

    /// Verifies the `authorization` header of a gRPC call. `Basic` takes milliseconds, so its result is worth keeping.
    pub async fn login(&self, authorization: &str, is_encrypted: bool) -> Result<Login, Refused> {
        self.review(authorization, is_encrypted, None).await
    }

    /// The same for a header that was accepted `age` ago: whether its user still has that password, or its issuer that key.
    #[doc(hidden)]
    pub async fn review(
        &self,
        authorization: &str,
        is_encrypted: bool,
        age: Option<Duration>,
    ) -> Result<Login, Refused> {
        let (scheme, rest) = authorization.split_once(' ').ok_or(Refused::Malformed)?;
        let decode = |text: &str| BASE64.decode(text.trim()).map_err(|_| Refused::Malformed);
        if scheme.eq_ignore_ascii_case("Bearer") {
            self.verify_token(Bearer::parse_header(authorization)?).await
        } else if scheme.eq_ignore_ascii_case("Basic") {
            if !is_encrypted {
                return Err(Refused::Unencrypted);
            }
            let plain = Plain::parse_basic(&decode(rest)?)?;
            // One that is not recognised was changed or deleted, and busy workers must not keep it alive.
            let is_final =
                |why| if age.is_some() && why == Refused::Busy { Denied::Credentials.into() } else { why };
            self.verify_password(plain).await.map_err(is_final)
        } else {
            let mechanism = Mechanism::named(&scheme.to_ascii_uppercase()).ok_or(Refused::Malformed)?;
            let (first, last) = rest.split_once(' ').ok_or(Refused::Malformed)?;
            let first = decode(first)?;
            let (greeting, credential) = self.greet(mechanism, &first)?;
            let user = greeting.user().to_owned();
            let age = i64::try_from(age.unwrap_or_default().as_millis()).unwrap_or(0);
            stateless::check(greeting, credential, &decode(last)?, self.clock.now().plus(Millis(-age)))?;
            Ok(self.accept(&user, mechanism.name(), None))
        }
    }

    /// Whose password an `authorization` header says it proves, for the audit log of a refusal.
    #[must_use]
    pub fn claimed_user(authorization: &str) -> Option<String> {
        let mut words = authorization.split(' ');
        let (scheme, first) = (words.next()?, BASE64.decode(words.next()?).ok()?);
        if scheme.eq_ignore_ascii_case("Basic") {
            return Some(Plain::parse_basic(&first).ok()?.user().to_owned());
        }
        Some(Greeting::parse(&first).ok()?.user().to_owned())
    }

    /// Verifies a password that came over TLS.
    pub async fn verify_password(&self, plain: Plain) -> Result<Login, Refused> {
        if !self.config.has_plain {
            return Err(Refused::NotEnabled(Plain::NAME));
        }
        let (login, image) = (self.accept(plain.user(), Plain::NAME, None), (self.image)());
        let keys = Mechanism::ALL.map(|mechanism| {
            image.user_configs(plain.user()).get(mechanism.name()).map(|keys| keys.to_string())
        });
        let digest = plain.digest(&format!("{}{keys:?}", self.digest_key));
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if verified().get(&login.user) == Some(&digest) {
            return Ok(login);
        }
        if !PASSWORDS.run(move || plain.matches(|mechanism| stored(&image, plain.user(), mechanism))).await? {
            return Err(Denied::Credentials.into());
        }
        verified().insert(login.user.clone(), digest);
        Ok(login)
    }

    /// Verifies a token. One that is signed by an unknown key waits for a new fetch of the keys.
    pub async fn verify_token(&self, bearer: Bearer) -> Result<Login, Refused> {
        let (issuer, jwks) = self.issuer.as_ref().ok_or(Refused::NotEnabled(Bearer::NAME))?;
        let bearer = Arc::new(bearer);
        let verify = |keys: Option<Arc<KeySet>>| {
            let (issuer, bearer, clock) = (issuer.clone(), bearer.clone(), self.clock);
            TOKENS.run(move || {
                issuer.validator.verify_with(&issuer.rules, bearer.token(), keys.as_deref(), clock.now())
            })
        };
        let mut verdict = verify(jwks.keys()).await?;
        if verdict == Err(InvalidToken::UnknownKey) {
            let keys = jwks.fresh_keys().await.ok_or(Refused::KeysUnavailable)?;
            verdict = verify(Some(keys)).await?;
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

fn stored(image: &ClusterImage, user: &str, mechanism: Mechanism) -> Option<Credential> {
    Credential::parse(mechanism, image.user_configs(user).get(mechanism.name())?).ok()
}

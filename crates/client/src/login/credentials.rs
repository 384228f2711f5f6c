//! The kinds of login.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_sasl::Mechanism;

pub(super) type ProviderError = Box<dyn std::error::Error + Send + Sync>;
type Provider = dyn Fn() -> BoxFuture<'static, Result<Token, ProviderError>> + Send + Sync;

/// How a client logs in, at brokers and coordinators alike. A client certificate needs none: see [`Config::tls`](crate::Config::tls).
///
/// Credentials are checked when they are first used, which is while connecting. `Debug` shows no secret.
///
/// ```no_run
/// # async fn example(password: String) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Config, Connector, Credentials};
/// let credentials = Credentials::scram_sha_512("billing", password);
/// let cluster = Connector::new(Config::default()).credentials(credentials).connect(&["broker-1:9190"]).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Credentials(pub(super) Arc<Kind>);

pub(super) enum Kind {
    Scram { mechanism: Mechanism, user: String, password: Arc<[u8]> },
    Plain { user: String, password: Vec<u8> },
    Token(String),
    TokenFile(PathBuf),
    TokenProvider(Box<Provider>),
    NodeSecret(Vec<u8>),
}

/// A bearer token from a [provider](Credentials::token_provider). `Debug` does not show it.
///
/// ```
/// # use semel_client::Token;
/// let token = Token::new("eyJhbGciOi...", std::time::Duration::from_secs(300));
/// ```
#[derive(Clone)]
pub struct Token {
    pub(super) value: String,
    pub(super) lifetime: Duration,
}

impl Credentials {
    /// SCRAM-SHA-512. The password is never sent; without TLS, whoever records a call can repeat its login for up to an hour.
    ///
    /// ```
    /// let credentials = semel_client::Credentials::scram_sha_512("billing", "pencil");
    /// ```
    #[must_use]
    pub fn scram_sha_512(user: impl Into<String>, password: impl AsRef<[u8]>) -> Self {
        Self::scram(Mechanism::Sha512, user.into(), password.as_ref())
    }

    /// SCRAM-SHA-256, otherwise as [`Credentials::scram_sha_512`].
    ///
    /// ```
    /// let credentials = semel_client::Credentials::scram_sha_256("billing", "pencil");
    /// ```
    #[must_use]
    pub fn scram_sha_256(user: impl Into<String>, password: impl AsRef<[u8]>) -> Self {
        Self::scram(Mechanism::Sha256, user.into(), password.as_ref())
    }

    /// PLAIN, which sends the password itself. Without [`Config::tls`](crate::Config::tls) connecting fails, and nothing is sent.
    ///
    /// ```
    /// let credentials = semel_client::Credentials::plain("billing", "pencil");
    /// ```
    #[must_use]
    pub fn plain(user: impl Into<String>, password: impl AsRef<[u8]>) -> Self {
        Self(Arc::new(Kind::Plain { user: user.into(), password: password.as_ref().to_vec() }))
    }

    /// OAUTHBEARER with one token, for a client that ends before the token does.
    ///
    /// ```
    /// let credentials = semel_client::Credentials::token("eyJhbGciOi...");
    /// ```
    #[must_use]
    pub fn token(token: impl Into<String>) -> Self {
        Self(Arc::new(Kind::Token(token.into())))
    }

    /// OAUTHBEARER with the token in a file that something else renews, as Kubernetes does. A new token counts within a second,
    /// and at once if a node refuses the old one; while the file is missing or empty the old one is used.
    ///
    /// ```
    /// let credentials = semel_client::Credentials::token_file("/var/run/secrets/tokens/semel");
    /// ```
    #[must_use]
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self(Arc::new(Kind::TokenFile(path.into())))
    }

    /// OAUTHBEARER with tokens from `provider`. It is called for the first token, when 80 % of a token's lifetime have passed, and
    /// when a node refuses a token; never twice at once. Its errors are retried, as those of the network are.
    ///
    /// ```
    /// # use semel_client::{Credentials, Token};
    /// # async fn ask_the_issuer() -> std::io::Result<(String, u64)> { Ok((String::new(), 300)) }
    /// let credentials = Credentials::token_provider(|| async {
    ///     let (access_token, expires_in) = ask_the_issuer().await?;
    ///     Ok::<_, std::io::Error>(Token::new(access_token, std::time::Duration::from_secs(expires_in)))
    /// });
    /// ```
    #[must_use]
    pub fn token_provider<F, E>(provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Token, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        Self(Arc::new(Kind::TokenProvider(Box::new(move || {
            let token = provider();
            Box::pin(async move { token.await.map_err(Into::into) })
        }))))
    }

    /// The identity of a node, to which no ACL and no quota applies: for making the first user and its rights. `secrets` is the
    /// content of the nodes' `semel.node.secret.file`; it is never sent.
    ///
    /// ```no_run
    /// let credentials = semel_client::Credentials::node_secret(std::fs::read("/etc/semel/node.secret")?);
    /// # Ok::<_, std::io::Error>(())
    /// ```
    #[must_use]
    pub fn node_secret(secrets: impl AsRef<[u8]>) -> Self {
        Self(Arc::new(Kind::NodeSecret(secrets.as_ref().to_vec())))
    }

    fn scram(mechanism: Mechanism, user: String, password: &[u8]) -> Self {
        Self(Arc::new(Kind::Scram { mechanism, user, password: password.into() }))
    }

    /// Whether a new login could succeed where the last one was refused.
    pub(super) fn are_renewable(&self) -> bool {
        match *self.0 {
            Kind::Scram { .. } | Kind::TokenFile(_) | Kind::TokenProvider(_) => true,
            Kind::Plain { .. } | Kind::Token(_) | Kind::NodeSecret(_) => false,
        }
    }
}

impl Token {
    /// A token that is valid for `lifetime` from now: OAuth's `expires_in`.
    ///
    /// ```
    /// let token = semel_client::Token::new("eyJhbGciOi...", std::time::Duration::from_secs(300));
    /// ```
    #[must_use]
    pub fn new(token: impl Into<String>, lifetime: Duration) -> Self {
        Self { value: token.into(), lifetime }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Kind::Scram { mechanism, user, .. } => write!(f, "{} as {user:?}", mechanism.name()),
            Kind::Plain { user, .. } => write!(f, "PLAIN as {user:?}"),
            Kind::Token(_) => f.write_str("a token"),
            Kind::TokenFile(path) => write!(f, "the token in {}", path.display()),
            Kind::TokenProvider(_) => f.write_str("tokens of a provider"),
            Kind::NodeSecret(_) => f.write_str("the node secret"),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}

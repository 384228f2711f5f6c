//! The flags of the OpenID Connect login.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Parameters that the security of the login depends on, or that have flags of their own.
const RESERVED: [&str; 13] = [
    "client_id",
    "client_secret",
    "code",
    "code_challenge",
    "code_challenge_method",
    "code_verifier",
    "grant_type",
    "nonce",
    "redirect_uri",
    "refresh_token",
    "response_mode",
    "response_type",
    "state",
];

/// The console as a client of an OpenID Connect provider.
#[derive(Args, Clone, Debug, Default)]
pub struct OidcConfig {
    /// The OpenID Connect provider whose tokens the cluster accepts
    #[arg(
        id = "oidc_issuer",
        long = "oidc-issuer",
        value_name = "URL",
        required = false,
        requires = "oidc_client_id"
    )]
    pub(crate) issuer: String,
    /// The console's client id at the OpenID Connect provider
    #[arg(
        id = "oidc_client_id",
        long = "oidc-client-id",
        value_name = "ID",
        required = false,
        requires = "oidc_issuer"
    )]
    pub(super) client_id: String,
    /// A file that contains the client secret; omit it for a public client
    #[arg(
        id = "oidc_client_secret_file",
        long = "oidc-client-secret-file",
        value_name = "FILE",
        requires = "oidc_issuer"
    )]
    pub(super) client_secret_file: Option<PathBuf>,
    /// The scopes to request, separated by spaces
    #[arg(long = "oidc-scope", value_name = "SCOPES", default_value = "openid", requires = "oidc_issuer")]
    pub(super) scope: String,
    /// A PEM file with the provider's CA certificates, used instead of the system's
    #[arg(long = "oidc-ca-file", value_name = "FILE", requires = "oidc_issuer")]
    pub(super) ca_file: Option<PathBuf>,
    /// An extra parameter for the authorization request, such as audience=semel; can be repeated
    #[arg(long = "oidc-auth-param", value_name = "NAME=VALUE", requires = "oidc_issuer", value_parser = auth_parameter)]
    pub(super) auth_parameters: Vec<(String, String)>,
    /// An extra parameter for token requests, such as resource=urn:semel; can be repeated
    #[arg(long = "oidc-token-param", value_name = "NAME=VALUE", requires = "oidc_issuer", value_parser = parameter)]
    pub(super) token_parameters: Vec<(String, String)>,
    /// Which of the provider's tokens to send to the cluster [default: access]
    #[arg(long = "oidc-token", value_name = "KIND", value_enum, requires = "oidc_issuer")]
    token_kind: Option<TokenKind>,
    /// How to send the client secret [default: basic, unless the provider supports only post]
    #[arg(
        long = "oidc-client-auth",
        value_name = "METHOD",
        value_enum,
        requires = "oidc_client_secret_file"
    )]
    pub(super) client_auth: Option<ClientAuth>,
    /// When a user logs out, also end their session at the provider
    #[arg(long = "oidc-logout", requires = "oidc_issuer")]
    pub(super) logout: bool,
    /// The URL to open when a user logs out, for a provider without a standard logout endpoint
    #[arg(long = "oidc-logout-url", value_name = "URL", requires = "oidc_issuer", conflicts_with = "logout")]
    pub(super) logout_url: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// The access token
    Access,
    /// The ID token, for a provider whose access tokens are opaque
    Id,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAuth {
    /// In the Authorization header
    #[value(alias = "client_secret_basic")]
    Basic,
    /// In the request body
    #[value(alias = "client_secret_post")]
    Post,
}

impl OidcConfig {
    pub(super) fn token_kind(&self) -> TokenKind {
        self.token_kind.unwrap_or(TokenKind::Access)
    }
}

fn auth_parameter(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("scope", _)) => Err("use --oidc-scope to set the scope".to_owned()),
        // This removes the default prompt.
        Some((name @ "prompt", "")) => Ok((name.to_owned(), String::new())),
        _ => parameter(text),
    }
}

fn parameter(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split_once('=') {
        Some((name, _)) if RESERVED.contains(&name) => {
            Err(format!("the parameter {name} cannot be overridden"))
        }
        Some((name, value)) if is_name(name) && !value.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

//! Logins and sessions. The cluster checks every login; the console only keeps the client that it was made with.

mod login;
mod oidc;
mod options;
mod provider;
mod sessions;
mod tokens;

pub(crate) use login::{login, logout, session};
pub(crate) use oidc::{CALLBACK_PATH, begin, callback};
pub use options::OidcConfig;
pub(crate) use provider::Provider;
pub(crate) use sessions::{Session, Sessions};
pub(crate) use tokens::Renewer;

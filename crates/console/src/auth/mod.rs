//! Logins and sessions. The cluster checks every login; the console only keeps the client that it was made with.

mod login;
mod oidc;
mod provider;
mod sessions;

pub(crate) use login::{login, logout, session};
pub(crate) use oidc::{CALLBACK_PATH, begin, callback};
pub(crate) use provider::Provider;
pub(crate) use sessions::{Session, Sessions};

//! The audit log: logins, denials and administrative changes, as lines of the node's log with the target [`TARGET`].

use std::{fmt::Display, net::SocketAddr};

use tracing::field::debug;

/// For log filters and collectors.
pub const TARGET: &str = "semel::audit";
/// Of the lines that record a change. The limit on repeated lines spares them: only who has a right can cause one.
pub const CHANGES: &str = "semel::audit::change";

/// Of denials, which have a limit of their own for each user.
pub const DENIALS: &str = "semel::audit::denial";

/// A client has logged in, by a SASL mechanism or by `certificate`.
pub fn login(user: &str, mechanism: &str, listener: &str, host: Option<SocketAddr>) {
    tracing::info!(target: TARGET, event = "login", ?user, mechanism, listener, host = host.map(display), "logged in");
}

/// A login has failed. `user` is who the client said it is, if it got that far; `why` must hold no secret.
pub fn login_failed(
    user: Option<&str>,
    mechanism: &str,
    listener: &str,
    host: Option<SocketAddr>,
    why: &dyn Display,
) {
    let user = user.map(|user| debug(&user[..user.floor_char_boundary(256)]));
    tracing::warn!(target: TARGET, event = "login_failed", user, ?mechanism, listener, host = host.map(display), reason = %why, "login failed");
}

/// An administrative change was made. `by` names the client; `what` must hold no secret, and clients' text only escaped.
pub fn change(by: &dyn Display, action: &str, what: std::fmt::Arguments<'_>) {
    tracing::info!(target: CHANGES, event = "change", action, by = ?by.to_string(), "{what}");
}

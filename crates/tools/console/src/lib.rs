//! The web console: the pages in `assets/`, and the JSON API that `assets/api.d.ts` describes.
//!
//! It is a client of the cluster like any other, through [`semel_client`]. It must never hold a cluster login of its own beside those of its
//! users, decide what a user may do (the cluster's ACLs do), or build markup: the API returns data, and the pages show it as text.
//!
//! Invariants:
//! - whatever is read from the cluster or the schema registry belongs to one session, and no other sees it;
//! - no request reaches a handler before `guard` has checked its host, its origin, its CSRF token and the read-only mode;
//! - connections, sessions, bodies, pages, searches and streams are bounded, in size and in time.
//!
//! Start with [`Console`], then `routes`. `records::scan` marks each record as committed, aborted or open.

mod api;
mod arguments;
mod assets;
mod auth;
mod config;
mod cookies;
mod error;
mod extract;
mod guard;
mod memory;
mod page;
mod records;
mod routes;
mod schemas;
mod server;
mod state;

pub use arguments::Arguments;
pub use auth::OidcConfig;
pub use config::{Config, Logins, Upstream};
pub use server::{Console, DEFAULT_PORT, StartError};

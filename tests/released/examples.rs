//! The released examples of `semel-client` and `semel-sql`. They are never run: the guard is that they compile.
#![allow(unused, deprecated, clippy::all, clippy::pedantic, reason = "frozen, and not written for our lints")]

use semel_sql::sqlx;

include!("c12d60a/examples.rs");

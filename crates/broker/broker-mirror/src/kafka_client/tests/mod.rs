//! The client against scripted brokers on loopback.

mod connections;
mod credentials;
mod mock;
mod requests;

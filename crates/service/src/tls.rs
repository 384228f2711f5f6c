//! The certificates of this process.
//!
//! They are the process's and no argument, so that no server or channel can be left out: once they are installed, all gRPC that it
//! serves or calls is mutual TLS.

use std::sync::OnceLock;

pub use semel_tls::{Error, Settings, Speaks, Tls};

static OWN: OnceLock<Tls> = OnceLock::new();

/// To be called once, before anything listens or connects. `None`: plain text.
pub fn install(settings: Option<&Settings>) -> Result<(), Error> {
    if let Some(tls) = settings.map(Tls::load).transpose()? {
        OWN.get_or_init(|| tls);
    }
    Ok(())
}

/// What was installed.
#[must_use]
pub fn own() -> Option<&'static Tls> {
    OWN.get()
}

//! The expiry of the command's own client certificate. No node reports it: a node only closes the connection.

use jiff::Timestamp;
use semel_client::{Tls, TlsSettings};

/// The `tls.crt` in `--tls-dir`.
pub(crate) struct ClientCertificate {
    pub(crate) path: String,
    /// Negative once it has expired.
    pub(crate) valid_for_ms: i64,
}

impl ClientCertificate {
    /// `None` without a client certificate, or if the files are unusable, which connecting reports.
    pub(crate) fn read(settings: Option<&TlsSettings>) -> Option<Self> {
        let [own, _] = Tls::load_client(settings?).ok()?.expiries().ok()?;
        let not_after_ms = i64::try_from(own.not_after.as_millis()).ok()?;
        let valid_for_ms = not_after_ms.saturating_sub(Timestamp::now().as_millisecond());
        Some(Self { path: own.path.display().to_string(), valid_for_ms })
    }

    pub(crate) const fn has_expired(&self) -> bool {
        self.valid_for_ms < 0
    }
}

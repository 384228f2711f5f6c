//! The memory of responses that browsers have yet to read.

use std::sync::LazyLock;

use bytes::Bytes;
use semel_budget::{Budget, Permit, Share, buffer_bytes};

use crate::auth::Session;

static RESPONSES: LazyLock<Budget> = LazyLock::new(|| Budget::new("console_response_bytes", buffer_bytes()));

/// Taken while whole records are encoded: JSON may need six bytes for one.
pub(crate) const ENCODING_BYTES: usize = 64 << 20;

pub(crate) fn of(session: &Session) -> Share {
    RESPONSES.of(session)
}

/// The same bytes, which count until they are written.
pub(crate) fn charged(share: &Share, bytes: Bytes) -> Bytes {
    Bytes::from_owner(Charged { _permit: share.charge(bytes.len()), bytes })
}

struct Charged {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

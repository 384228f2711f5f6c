//! The memory of responses that browsers have yet to read.

use std::sync::LazyLock;

use semel_runtime::budget::{Budget, Share, buffer_bytes};

use crate::auth::Session;

static RESPONSES: LazyLock<Budget> = LazyLock::new(|| Budget::new("console_response_bytes", buffer_bytes()));

/// Taken while whole records are read and encoded: JSON may need six bytes for one.
pub(crate) const ENCODING_BYTES: usize = 64 << 20;

pub(crate) fn of(session: &Session) -> Share {
    RESPONSES.of(session)
}

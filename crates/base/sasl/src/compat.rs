//! Released items that the product no longer uses.

use semel_model::Timestamp;

use crate::node::{Purpose, Secrets};

impl Secrets {
    /// The header's value for a call at `now`.
    #[must_use]
    pub fn proof(&self, now: Timestamp) -> String {
        self.prove(Purpose::Node, now)
    }

    /// Whether a header was made with one of the secrets, within 15 minutes of `now` either way.
    #[must_use]
    pub fn accepts(&self, header: &str, now: Timestamp) -> bool {
        self.verify(Purpose::Node, header, now)
    }
}

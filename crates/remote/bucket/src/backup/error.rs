//! Why a backup could not be read or written.

use semel_object_storage::cut::StoreError;

/// Its text is a complete line.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The store failed, or has no such object.
    #[error(transparent)]
    Store(#[from] crate::Error),
    /// An object is not as it was written.
    #[error("object {key} is damaged: {reason}")]
    Damaged {
        /// Under the cluster's prefix.
        key: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// An object is intact, but this build does not understand it.
    #[error("object {key} was written by a newer version of Semel")]
    Unsupported {
        /// Under the cluster's prefix.
        key: String,
    },
    /// The cut with this number is not [related](semel_object_storage::cut::history::is_related) to the cluster that would delete it.
    #[error("{}", semel_object_storage::cut::history::unrelated(*.0))]
    Unrelated(u64),
}

impl Error {
    /// Whether an object is missing or damaged, so that a retry would not help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) => error.is_not_found(),
            Self::Damaged { .. } => true,
            Self::Unsupported { .. } | Self::Unrelated(_) => false,
        }
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        if error.is_damage() { Self::Damaged(error.to_string()) } else { Self::Failed(error.to_string()) }
    }
}

//! What concerns groups of every kind: listing, describing, deleting.

pub mod count;
pub mod delete;
pub mod describe;
pub mod history;
pub mod inspect;
pub mod list;

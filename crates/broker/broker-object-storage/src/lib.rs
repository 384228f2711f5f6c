//! A broker's use of the object store: the [`bucket`] itself, [`tiering`], the continuous [`backup`], and the [`api`] that describes them.

pub mod api;
pub mod backup;
pub mod bucket;
pub mod tiering;

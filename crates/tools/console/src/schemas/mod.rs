//! The schema registry: [`access`] decides whose credentials reach it, [`decode`] reads records with it, and [`subjects`] and
//! [`changes`] serve its pages.

pub(crate) mod access;
pub(crate) mod changes;
pub(crate) mod decode;
pub(crate) mod subjects;
pub(crate) mod unions;

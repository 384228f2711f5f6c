//! The gRPC interfaces of Semel: code generated from `proto/`, and the only conversions between it and the
//! domain's types.
//!
//! [`v1`] is public: log, admin, cluster. `internal` is between Semel's own nodes; it and its conversions come with the default
//! feature `internal`. This crate must never decide anything: a conversion either succeeds or names what is malformed.
//!
//! Start with `proto/semel/v1/log.proto`; [`error`] carries Kafka's error names through a gRPC status.

#[cfg(feature = "internal")]
pub mod acl;
#[cfg(feature = "internal")]
mod availability;
pub mod error;
#[cfg(feature = "internal")]
pub mod files;
#[cfg(feature = "internal")]
mod history;
mod lineage;
#[cfg(feature = "internal")]
pub mod listeners;
#[cfg(feature = "internal")]
pub mod metadata;
#[cfg(feature = "internal")]
mod mirror;
#[cfg(feature = "internal")]
mod notes;
#[cfg(feature = "internal")]
pub mod pieces;
mod readers;
#[cfg(feature = "internal")]
pub mod recovery;
#[cfg(feature = "internal")]
mod tier;
mod unary;
#[cfg(feature = "internal")]
pub mod version;

/// The header of a Fetch stream that has the `log_id` of its messages.
pub const LOG_ID_HEADER: &str = "semel-log-id";

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::large_enum_variant,
    clippy::doc_markdown,
    clippy::disallowed_types,
    rust_2018_idioms
)]
mod generated {
    pub mod semel {
        pub mod v1 {
            tonic::include_proto!("semel.v1");
        }
        pub mod diagnosis {
            pub mod v1 {
                tonic::include_proto!("semel.diagnosis.v1");
            }
        }
        pub mod jobs {
            pub mod v1 {
                tonic::include_proto!("semel.jobs.v1");
            }
        }
        pub mod keys {
            pub mod v1 {
                tonic::include_proto!("semel.keys.v1");
            }
        }
        pub mod mirror {
            pub mod v1 {
                tonic::include_proto!("semel.mirror.v1");
            }
        }
        pub mod reassign {
            pub mod v1 {
                tonic::include_proto!("semel.reassign.v1");
            }
        }
        pub mod recovery {
            pub mod v1 {
                tonic::include_proto!("semel.recovery.v1");
            }
        }
        pub mod storage {
            pub mod v1 {
                tonic::include_proto!("semel.storage.v1");
            }
        }
        pub mod waves {
            pub mod v1 {
                tonic::include_proto!("semel.waves.v1");
            }
        }
        #[cfg(feature = "internal")]
        pub mod internal {
            pub mod availability {
                pub mod v1 {
                    tonic::include_proto!("semel.internal.availability.v1");
                }
            }
            pub mod v1 {
                tonic::include_proto!("semel.internal.v1");
            }
        }
    }
}

/// The public package `semel.diagnosis.v1`.
pub use generated::semel::diagnosis::v1 as diagnosis_v1;
/// The package `semel.internal.availability.v1`, between Semel's own nodes.
#[cfg(feature = "internal")]
pub use generated::semel::internal::availability::v1 as availability_v1;
/// The public package `semel.jobs.v1`.
pub use generated::semel::jobs::v1 as jobs_v1;
/// The public package `semel.keys.v1`, which the client does not re-export.
pub use generated::semel::keys::v1 as keys_v1;
/// The public package `semel.mirror.v1`.
pub use generated::semel::mirror::v1 as mirror_v1;
/// The public package `semel.reassign.v1`.
pub use generated::semel::reassign::v1 as reassign_v1;
/// The public package `semel.recovery.v1`, which the client does not re-export.
pub use generated::semel::recovery::v1 as recovery_v1;
/// The public package `semel.storage.v1`.
pub use generated::semel::storage::v1 as storage_v1;
pub use generated::semel::v1;
/// The public package `semel.waves.v1`.
pub use generated::semel::waves::v1 as waves_v1;

/// Between Semel's own nodes. Like every released package, it grows only by a new package.
#[cfg(feature = "internal")]
pub mod internal {
    pub use super::generated::semel::internal::v1;
}

/// Every message and service, as an encoded `FileDescriptorSet`, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

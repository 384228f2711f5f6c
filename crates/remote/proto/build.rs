//! Generates the Rust code of `proto/` with protox, so that nobody needs `protoc`.

use std::{error::Error, path::PathBuf};

const PUBLIC: &[&str] = &[
    "semel/v1/error.proto",
    "semel/v1/log.proto",
    "semel/v1/admin.proto",
    "semel/v1/cluster.proto",
    "semel/v1/transactions.proto",
    "semel/v1/groups.proto",
    "semel/v1/health.proto",
    "semel/v1/security.proto",
    "semel/v1/inspection.proto",
    "semel/v1/messaging.proto",
    "semel/recovery/v1/recovery.proto",
    "semel/reassign/v1/reassign.proto",
    "semel/keys/v1/keys.proto",
    "semel/jobs/v1/jobs.proto",
    "semel/mirror/v1/mirror.proto",
    "semel/waves/v1/waves.proto",
    "semel/storage/v1/storage.proto",
    "semel/diagnosis/v1/diagnosis.proto",
];

const INTERNAL: &[&str] = &[
    "semel/internal/v1/probe.proto",
    "semel/internal/v1/readers.proto",
    "semel/internal/v1/metadata.proto",
    "semel/internal/v1/controller.proto",
    "semel/internal/v1/history.proto",
    "semel/internal/v1/mirror.proto",
    "semel/internal/v1/tier.proto",
    "semel/internal/v1/once.proto",
    "semel/internal/v1/backup.proto",
    "semel/internal/v1/hold.proto",
    "semel/internal/v1/raft.proto",
    "semel/internal/v1/coordinator.proto",
    "semel/internal/v1/replication.proto",
    "semel/internal/v1/authentication.proto",
    "semel/internal/availability/v1/availability.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    // A link to the repository's `proto/`, which `cargo package` replaces by the files.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    let files = if cfg!(feature = "internal") { [PUBLIC, INTERNAL].concat() } else { PUBLIC.to_vec() };
    println!("cargo::rerun-if-changed={}", root.display());
    let descriptors = protox::compile(files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), prost_message_bytes(&descriptors))?;
    // Payloads are `Bytes`: slices of the frame they came in, never copies. Maps keep one order in every run.
    tonic_prost_build::configure().bytes(".").btree_map(".").compile_fds(descriptors)?;
    for entry in std::fs::read_dir(out)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            std::fs::write(&path, erase_unary_types(&std::fs::read_to_string(&path)?))?;
        }
    }
    Ok(())
}

/// Routes unary methods through `src/unary.rs`. Each generated method names its codec once, before its call.
fn erase_unary_types(stubs: &str) -> String {
    const CODEC: &str = "tonic_prost::ProstCodec::default()";
    let mut methods = stubs.split(CODEC);
    let mut result = methods.next().unwrap_or_default().to_owned();
    for method in methods {
        let erased = method
            .replace("self.inner.unary(", "crate::unary::call(&mut self.inner, ")
            .replace("grpc.unary(method,", "grpc.unary(crate::unary::ErasedMethod::new(method),");
        result += if erased == method { CODEC } else { "crate::unary::ErasedCodec" };
        result += &erased;
    }
    result
}

/// The descriptor set as bytes, for gRPC reflection.
fn prost_message_bytes(descriptors: &impl prost::Message) -> Vec<u8> {
    descriptors.encode_to_vec()
}

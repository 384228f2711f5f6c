//! `semel cluster upgrade`: the last step of an upgrade, which raises `metadata.version`.

use semel_client::{
    Cluster,
    v1::{
        self, ErrorCode,
        describe_cluster_response::{Version, version::Node},
    },
};
use semel_metadata::{feature::METADATA_VERSION, version::LATEST};
use serde_json::{Value, json};

use crate::{failure::Failure, output::Io, wait::Wait};

/// The level that the cluster is at.
pub(crate) async fn level(admin: &semel_client::Admin) -> Result<i32, Failure> {
    let features = admin.describe_features().await?;
    Ok(features.iter().find(|feature| feature.name == METADATA_VERSION).map_or(0, |feature| feature.level))
}

pub(crate) async fn run(cluster: &Cluster, dry_run: bool, io: &mut Io) -> Result<(), Failure> {
    let from = raise(cluster, dry_run, &mut Wait::new(0), io).await?;
    let to = from.max(LATEST.into());
    if io.is_json {
        return io.json(&json!({"from": from, "metadata_version": to, "validated_only": dry_run}));
    }
    io.print(&match (from == to, dry_run) {
        (true, _) => format!("{METADATA_VERSION} is {from} already\n"),
        (false, true) => format!("every node supports {METADATA_VERSION} {to}; it stays at {from}\n"),
        (false, false) => format!("{METADATA_VERSION} raised from {from} to {to}\n"),
    })
}

/// Raises the level to the newest of this build, as soon as every node supports that. Returns the level before.
pub(crate) async fn raise(
    cluster: &Cluster,
    dry_run: bool,
    wait: &mut Wait,
    io: &mut Io,
) -> Result<i32, Failure> {
    let from = level(&cluster.admin()).await?;
    if from < LATEST.into() && !dry_run {
        io.confirm(&[format!(
            "raise {METADATA_VERSION} from {from} to {LATEST}, after which no earlier release can join"
        )])?;
    }
    while from < LATEST.into() {
        let feature = v1::update_features_request::Feature {
            name: METADATA_VERSION.to_owned(),
            level: LATEST.into(),
            allow_downgrade: false,
        };
        let request = v1::UpdateFeaturesRequest { features: vec![feature], validate_only: dry_run };
        match cluster.admin().update_features(request).await {
            Ok(()) => break,
            Err(error) if error.code() == Some(ErrorCode::InvalidUpdateVersion) => {
                let next = "checkeach node's version: semel cluster brokers, semel cluster quorum";
                let failure = || Failure::advised(Failure::chain(&error).to_string(), next);
                wait.longer("not every node runs this release yet", failure, io).await?;
            }
            Err(error) => wait.longer("the controllers do not respond", || error.into(), io).await?,
        }
    }
    Ok(from)
}

/// A node's build, as a table's cell and as JSON.
pub(crate) fn version_of(versions: &[Version], node: Node) -> (String, Value) {
    let Some(known) = versions.iter().find(|version| version.node.as_ref() == Some(&node)) else {
        return ("-".to_owned(), Value::Null);
    };
    let release = Some(known.release.as_str()).filter(|release| !release.is_empty());
    let (min, max) = (known.min_metadata_version, known.max_metadata_version);
    (
        release.map_or_else(|| "unknown".to_owned(), |release| format!("{release} (metadata {min}-{max})")),
        json!({"release": release, "min_metadata_version": min, "max_metadata_version": max}),
    )
}

//! The object store, used through `semel backup` as an operator would.

use std::{fmt::Write as _, path::Path, process::Stdio};

use anyhow::Context as _;
use serde_json::Value;

use super::{RestoreArguments, site::DISKS};
use crate::nodes::{self, child_command, setting_variable};

const URL: &str = "semel.object.store.url";

/// Where the clusters of one bank keep their backups.
pub(super) struct Backups {
    /// The store's settings, including its URL.
    pub(super) settings: Vec<(String, String)>,
    url: String,
}

/// The cut that was restored.
pub(super) struct RestoredCut {
    pub(super) number: i64,
    pub(super) time_ms: i64,
}

pub(super) fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((URL, _)) => Err("give the URL with --store"),
        Some((name, value)) if name.starts_with("semel.object.store.") => Ok((name.into(), value.into())),
        _ => Err("expected semel.object.store.NAME=VALUE"),
    }
}

impl Backups {
    pub(super) fn open(arguments: &RestoreArguments, data: &Path) -> anyhow::Result<Self> {
        let url = match &arguments.store {
            Some(url) => url.clone(),
            None => {
                let folder = data.join("store");
                std::fs::create_dir_all(&folder)
                    .with_context(|| format!("cannot create {}", folder.display()))?;
                file_url(&folder.canonicalize()?)
            }
        };
        let settings = arguments.set.iter().cloned().chain([(URL.to_owned(), url.clone())]).collect();
        Ok(Self { settings, url })
    }

    /// The time of the cluster's newest cut, in milliseconds.
    pub(super) async fn newest(&self, cluster_id: &str) -> anyhow::Result<Option<i64>> {
        let cuts = self.run("list", &[format!("--cluster-id={cluster_id}")]).await?;
        cuts.as_array().and_then(|cuts| cuts.last()).map(|cut| number(cut, "time_ms")).transpose()
    }

    /// Writes the disks of a new site from the cluster's newest cut.
    pub(super) async fn restore(
        &self,
        cluster_id: &str,
        site: &Path,
        brokers: u32,
    ) -> anyhow::Result<RestoredCut> {
        let (mut options, mut disks) = (vec![format!("--cluster-id={cluster_id}")], site.join(DISKS));
        std::fs::create_dir_all(&disks)?;
        if nodes::separate_programs()?.is_some() {
            let ids: Vec<_> = (1..=brokers).map(|id| id.to_string()).collect();
            options.extend([format!("--brokers={}", ids.join(",")), "--controllers=1".to_owned()]);
        } else {
            disks.push(nodes::SINGLE_NODE);
        }
        // The teller keeps its count of transfers as an offset, which a restore would move behind a gap.
        options.extend([format!("--to={}", disks.display()), "--offset-gap=0".to_owned()]);
        let report = self.run("restore", &options).await?;
        Ok(RestoredCut { number: number(&report, "cut")?, time_ms: number(&report, "time_ms")? })
    }

    async fn run(&self, verb: &str, options: &[String]) -> anyhow::Result<Value> {
        let output = child_command(&std::env::current_exe().context("cannot find this program")?)
            .args(["backup", verb, "--output=json", &format!("--from={}", self.url)])
            .args(options)
            .envs(self.settings.iter().map(setting_variable))
            .stdin(Stdio::null())
            .output()
            .await?;
        let error = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "`semel backup {verb}` failed: {}", error.trim());
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

fn number(object: &Value, field: &str) -> anyhow::Result<i64> {
    object.get(field).and_then(Value::as_i64).with_context(|| format!("`semel backup` reported no {field}"))
}

fn file_url(folder: &Path) -> String {
    let mut url = "file://".to_owned();
    for byte in folder.as_os_str().as_encoded_bytes() {
        if byte.is_ascii_alphanumeric() || b"/-_.".contains(byte) {
            url.push(char::from(*byte));
        } else {
            let _ = write!(url, "%{byte:02X}");
        }
    }
    url
}

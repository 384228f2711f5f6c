//! The bank's services as processes.

use std::path::Path;

use anyhow::Context as _;
use semel_client::TlsSettings;

use super::ServiceArguments;
use crate::nodes::Process;

/// Starts one of the bank's services.
pub(super) fn launch(
    data: &Path,
    arguments: &ServiceArguments,
    tls: Option<&TlsSettings>,
) -> anyhow::Result<Process> {
    let own = std::env::current_exe().context("cannot find this program")?;
    let name = arguments.service.name();
    let mut words: Vec<String> = ["demo", "bank-service", name, "--server", &arguments.server]
        .into_iter()
        .chain([
            "--bank",
            &arguments.bank,
            "--database",
            arguments.database.expose(),
            "--accounts",
            &arguments.accounts.to_string(),
        ])
        .map(str::to_owned)
        .collect();
    if arguments.at_least_once {
        words.push("--at-least-once".to_owned());
    }
    words.extend(arguments.receipts.then(|| "--receipts".to_owned()));
    words.extend(
        arguments.node_secret_file.iter().map(|file| format!("--node-secret-file={}", file.display())),
    );
    let mut process = Process::new(data, name, own, words);
    process.launch(tls)?;
    Ok(process)
}

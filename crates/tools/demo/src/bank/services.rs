//! The bank's services as processes.

use std::path::Path;

use anyhow::Context as _;
use semel_sql::ConnectionString;

use super::{Service, ServiceArguments};
use crate::nodes::Process;

/// One of the bank's services.
pub(super) fn process(data: &Path, arguments: &ServiceArguments) -> anyhow::Result<Process> {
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
    Ok(Process::new(data, name, own, words))
}

impl Service {
    /// What it is told.
    pub(super) fn arguments(
        self,
        server: &str,
        bank: &str,
        database: &ConnectionString,
        accounts: u32,
        at_least_once: bool,
        node_secret_file: Option<&Path>,
    ) -> ServiceArguments {
        let (server, bank, database) = (server.to_owned(), bank.to_owned(), database.to_owned());
        let node_secret_file = node_secret_file.map(Path::to_owned);
        ServiceArguments {
            service: self,
            server,
            bank,
            database,
            accounts,
            at_least_once,
            receipts: false,
            node_secret_file,
        }
    }
}

//! `semel setup`: the certificates and configuration files of a secure cluster, in one directory on the operator's machine.
//!
//! ```text
//! ca.crt  ca.key  admin/tls/  HOST/tls/  HOST/broker.toml  HOST/controller.toml  …
//! ```
//!
//! The directory is all the state there is, and its files may be edited.

mod authority;
mod directory;
mod hosts;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;

use self::{
    authority::{Authority, Holder},
    directory::Directory,
    hosts::Host,
};

/// The common name of every host's certificate.
const NODE: &str = "semel-node";
/// That of the first super user.
const ADMIN: &str = "admin";

/// Options of `semel setup`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// The directory that has the CA and the hosts' files
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Create a CA, an administrator's certificate, and each host's certificate and configuration files
    #[command(after_help = "Examples:\n  semel setup init semel-1 semel-2 semel-3")]
    Init {
        /// The names or addresses under which the hosts reach each other; the first three run the controllers
        #[arg(value_name = "HOST", required = true, value_parser = Host::parse)]
        hosts: Vec<Host>,
    },
    /// Once the cluster has started, change the controllers' files so that they can never create another
    #[command(after_help = "Examples:\n  semel setup started")]
    Started,
    /// Create the certificate and configuration files of another host
    #[command(after_help = "Examples:\n  semel setup add semel-4")]
    Add {
        /// The name or address under which the other hosts reach it
        #[arg(value_parser = Host::parse)]
        host: Host,
        /// The id of its broker and controller [default: one above the highest in the directory]
        #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
        id: Option<i32>,
    },
    /// Create a certificate for a client, which logs in as User:CN=NAME, or for a listener with this host name
    #[command(after_help = "Examples:\n  semel setup certificate billing")]
    Certificate {
        /// The common name
        #[arg(value_parser = Host::parse)]
        name: Host,
    },
    /// Renew every certificate in the directory for a year, with the same names and a new key
    #[command(after_help = "Examples:\n  semel setup renew")]
    Renew,
    /// Create a new CA for later certificates, and trust it beside the old one
    #[command(after_help = "Examples:\n  semel setup rotate-ca\n  semel setup rotate-ca --finish")]
    RotateCa {
        /// Stop trusting the old CA, after all certificates have been renewed
        #[arg(long)]
        finish: bool,
    },
}

/// Returns what to print.
pub fn run(Arguments { dir, command }: &Arguments, is_json: bool) -> Result<String> {
    let mut directory = Directory::new(dir);
    let next = match command {
        Command::Init { hosts } => init(&mut directory, hosts)?,
        Command::Started => {
            hosts::replace_voters(&mut directory)?;
            "Copy each host's controller.toml to /etc/semel on that host. No restart is needed."
        }
        Command::Add { host, id } => add(&mut directory, host, *id)?,
        Command::Certificate { name } => {
            ensure!(name.as_str() != NODE, "a certificate for {NODE} is a node's: use `semel setup add`");
            directory.check_free(name.as_str())?;
            let holder = Holder::new(name.as_str(), name);
            Authority::load(&directory)?.issue(&mut directory, name.as_str(), &holder)?;
            "Give that tls directory to its owner."
        }
        Command::Renew => renew(&mut directory)?,
        Command::RotateCa { finish: false } => {
            Authority::rotate(&mut directory)?;
            "Copy each host's tls directory to /etc/semel, and give ca.crt to every client. Then run `semel setup renew`."
        }
        Command::RotateCa { finish: true } => {
            Authority::load(&directory)?.retire_others(&mut directory)?;
            "Copy each host's tls directory to /etc/semel, and then give ca.crt to every client."
        }
    };
    let written = directory.written();
    Ok(if is_json {
        format!("{:#}\n", json!({"written": written}))
    } else {
        format!("{}\n{next}\n", written.iter().map(|name| format!("wrote {name}\n")).collect::<String>())
    })
}

fn init(directory: &mut Directory, hosts: &[Host]) -> Result<&'static str> {
    if let Some(known) = hosts::in_directory(directory)?.first() {
        bail!(
            "{} already has a cluster with the host {}: use `semel setup add` or `semel setup renew`, or another --dir",
            directory.path("").display(),
            known.name
        );
    }
    for (at, host) in hosts.iter().enumerate() {
        ensure!(!hosts[..at].contains(host), "the host {} is given twice", host.as_str());
        ensure!(host.as_str() != ADMIN, "{ADMIN} is the directory of the administrator's certificate");
        directory.check_free(host.as_str())?;
    }
    let authority = Authority::load_or_create(directory)?;
    if !directory.has(&format!("{ADMIN}/tls/tls.crt")) {
        authority.issue(directory, ADMIN, &Holder::client(ADMIN))?;
    }
    // An even number tolerates no more failures than one fewer.
    let voters = &hosts[..if hosts.len() < 3 { 1 } else { 3 }];
    let controllers: Vec<_> = voters.iter().map(Host::controller_address).collect();
    for (id, host) in (1..).zip(hosts) {
        authority.issue(directory, host.as_str(), &Holder::new(NODE, host))?;
        hosts::write(directory, host, id, &controllers, voters.contains(host), None)?;
    }
    Ok(
        "Copy the contents of each host's directory to /etc/semel on that host. Keep ca.key safe, and off the hosts.",
    )
}

fn add(directory: &mut Directory, host: &Host, id: Option<i32>) -> Result<&'static str> {
    let known = hosts::in_directory(directory)?;
    let newest = known.iter().max_by_key(|one| one.id).with_context(|| {
        format!(
            "{} has no HOST/broker.toml: run `semel setup init`, or copy a host's /etc/semel/broker.toml into its directory",
            directory.path("").display()
        )
    })?;
    let authority = Authority::load(directory)?;
    if id.is_none() {
        let is_unknown =
            |(name, holder): &(String, Holder)| holder.is(NODE) && known.iter().all(|one| one.name != *name);
        if let Some((name, _)) = authority.holders(directory)?.into_iter().find(is_unknown) {
            bail!(
                "{name}/broker.toml is missing, so the id of that host is unknown: choose a free one with --id"
            );
        }
    }
    let id = id.unwrap_or(newest.id.saturating_add(1));
    if let Some(owner) = known.iter().find(|one| one.id == id) {
        bail!("the host {} has the id {id}", owner.name);
    }
    directory.check_free(host.as_str())?;
    authority.issue(directory, host.as_str(), &Holder::new(NODE, host))?;
    hosts::write(directory, host, id, &newest.controllers, false, Some(&newest.name))?;
    Ok(
        "These files have the [settings] of the host with the highest id, and none of its other edits. Copy the contents of \
        that directory to /etc/semel on the host.",
    )
}

fn renew(directory: &mut Directory) -> Result<&'static str> {
    let authority = Authority::load(directory)?;
    // All are read first, so that a bad one stops the command before anything has changed.
    for (name, holder) in authority.holders(directory)? {
        authority.issue(directory, &name, &holder)?;
    }
    Ok("Copy each host's tls directory to /etc/semel on that host. No restart is needed.")
}

//! The flags that select a schema registry.

use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches, parser::ValueSource};
use serde::{Deserialize, Serialize};

pub(crate) const HEADING: &str = "Schema registry";
/// The clap id of `--registry`.
const URL_FLAG: &str = "registry";

// Also the table `registry` of a profile. A doc comment would replace the command's description.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[command(next_help_heading = HEADING)]
#[group(skip)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct RegistryFlags {
    /// The schema registry, Semel's or any with Confluent's REST API [default: Semel's, on port 8081 of the --server host]
    #[arg(id = URL_FLAG, long, value_name = "URL,…", env = "SEMEL_REGISTRY_URL", hide_env_values = true, global = true)]
    pub(crate) url: Option<String>,
    /// Log in to the registry with this user name or API key
    #[arg(
        id = "registry-user",
        long,
        value_name = "NAME",
        requires = "registry-password-file",
        global = true
    )]
    pub(crate) user: Option<String>,
    /// A file with that user's password or API secret
    #[arg(
        id = "registry-password-file",
        long,
        value_name = "FILE",
        requires = "registry-user",
        global = true
    )]
    pub(crate) password_file: Option<PathBuf>,
    /// Log in to the registry with the bearer token in this file
    #[arg(
        id = "registry-token-file",
        long,
        value_name = "FILE",
        conflicts_with = "registry-user",
        global = true
    )]
    pub(crate) token_file: Option<PathBuf>,
    /// Send the cluster login to the registry; by default only Semel's registry on a --server host receives it, over TLS or loopback
    #[arg(id = "registry-forward-login", long, conflicts_with_all = ["registry-user", "registry-token-file"], global = true)]
    pub(crate) forward_login: bool,
    /// A PEM file with the registry's CAs, instead of the system's
    #[arg(id = "registry-ca-file", long, value_name = "FILE", global = true)]
    pub(crate) ca_file: Option<PathBuf>,
}

/// A command's [`RegistryFlags`].
#[derive(Clone, Debug)]
pub struct RegistryArgs {
    pub(crate) flags: RegistryFlags,
    /// Whether the URL is on the command line itself.
    pub(crate) is_url_given: bool,
}

impl RegistryFlags {
    /// Fills in what is missing from `saved`, unless that describes another registry.
    pub(crate) fn or(self, saved: Self) -> Self {
        if self.url.is_some() && self.url != saved.url {
            return self;
        }
        let (url, ca_file) = (saved.url.clone(), self.ca_file.clone().or(saved.ca_file.clone()));
        Self { url, ca_file, ..if self.has_login() { self } else { saved } }
    }

    pub(crate) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.password_file, &mut self.token_file, &mut self.ca_file].into_iter().flatten()
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        serde_json::json!({
            "url": self.url, "user": self.user, "password_file": shown(&self.password_file), "token_file": shown(&self.token_file),
            "forward_login": self.forward_login, "ca_file": shown(&self.ca_file),
        })
    }

    const fn has_login(&self) -> bool {
        self.user.is_some() || self.token_file.is_some() || self.forward_login
    }
}

impl RegistryArgs {
    /// With what is missing taken from the profile.
    pub(crate) fn or(&self, saved: Option<&RegistryFlags>) -> RegistryFlags {
        saved.cloned().into_iter().fold(self.flags.clone(), RegistryFlags::or)
    }
}

impl Args for RegistryArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        RegistryFlags::augment_args(command).next_help_heading(None)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RegistryArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_url_given = matches.value_source(URL_FLAG) == Some(ValueSource::CommandLine);
        let mut flags = RegistryFlags::from_arg_matches(matches)?;
        // An empty variable is how scripts unset it.
        flags.url.take_if(|url| url.is_empty() && !is_url_given);
        Ok(Self { flags, is_url_given })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

//! `semel profile`: named connection settings in a file of the user's.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    consent::Confirm,
    failure::Failure,
    flags,
    global::Global,
    login::LoginFlags,
    output::{Io, Table},
    registry_flags::{RegistryArgs, RegistryFlags},
};

/// The subcommands of `profile`.
#[derive(Subcommand, Debug)]
pub enum ProfileCommand {
    /// List profiles
    #[command(visible_alias = "ls")]
    List,
    /// Show a profile
    Show {
        /// The profile; by default the one in use
        name: Option<String>,
    },
    /// Create or change a profile: it saves the --server, --timeout, TLS, login and registry flags given here; no secret is copied
    Set {
        /// The profile
        name: String,
        /// Remove a setting from the profile
        #[arg(long, value_name = "SETTING", value_delimiter = ',',
              value_parser = ["server", "tls-dir", "tls-server-name", "timeout", "user", "password-file", "mechanism", "token-file",
                              "node-secret-file", "client-id", "registry"])]
        unset: Vec<String>,
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Choose the profile for commands without --profile or SEMEL_PROFILE
    Use {
        /// The profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile
    #[command(visible_alias = "rm")]
    Delete {
        /// The profile
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

/// The content of `profiles.toml`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct ProfileFile {
    /// The profile for commands that name none.
    current: Option<String>,
    #[serde(default)]
    profiles: BTreeMap<String, Profile>,
}

/// Values for the global flags of the same names.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Profile {
    server: Option<FlagText>,
    #[serde(alias = "tls_dir")]
    tls_dir: Option<PathBuf>,
    #[serde(alias = "tls_server_name")]
    tls_server_name: Option<String>,
    timeout: Option<FlagText>,
    user: Option<String>,
    #[serde(alias = "password_file")]
    password_file: Option<PathBuf>,
    mechanism: Option<String>,
    #[serde(alias = "token_file")]
    token_file: Option<PathBuf>,
    #[serde(alias = "node_secret_file")]
    node_secret_file: Option<PathBuf>,
    #[serde(alias = "client_id")]
    client_id: Option<String>,
    registry: Option<RegistryFlags>,
}

/// A value as its flag takes it. In the file it may also be a number or a list.
#[derive(Debug, Deserialize, Serialize)]
#[serde(from = "toml::Value")]
struct FlagText(String);

impl From<toml::Value> for FlagText {
    fn from(value: toml::Value) -> Self {
        Self(match value {
            toml::Value::String(text) => text,
            toml::Value::Array(list) => {
                list.into_iter().map(|one| Self::from(one).0).collect::<Vec<_>>().join(",")
            }
            other => other.to_string(),
        })
    }
}

/// Fills in from the profile in use what neither a flag nor a variable gave.
pub(crate) fn apply(global: &mut Global, io: &mut Io) -> Result<(), Failure> {
    let path = match (global.profile_file.clone(), global.named_profile()) {
        // A container's user often has a home that it cannot enter.
        (Some(path), None) if !path.exists() => return Ok(()),
        (None, None) => return Ok(()),
        (path, _) => path.ok_or_else(no_home)?,
    };
    let file = ProfileFile::load(&path, io)?;
    let Some(name) = file.in_use(global) else { return Ok(()) };
    let profile = file.get(&name, &path)?;
    let given = global.given;
    if let Some(FlagText(server)) =
        profile.server.as_ref().filter(|_| !given.server && !given.server_variable)
    {
        global.server = semel_model::input::list(server).map(str::to_owned).collect();
    }
    if let Some(FlagText(timeout)) = profile.timeout.as_ref().filter(|_| !given.timeout) {
        global.timeout = flags::seconds(1..=flags::DAY_SECONDS)(timeout)
            .map_err(|why| Failure::other(format!("{}: timeout of profile {name}: {why}", path.display())))?;
    }

    global.tls_dir = global.tls_dir.take().or_else(|| Some(located(profile.tls_dir.as_ref()?, &path)));
    global.tls_server_name = global.tls_server_name.take().or_else(|| profile.tls_server_name.clone());
    global.login_sources.profile = profile.login(&path);
    // Another cluster's records must not be decoded with this profile's registry.
    let is_same_cluster = global.named_profile().is_some()
        || profile.server.as_ref().is_none_or(|FlagText(own)| {
            Global { server: vec![own.clone()], ..global.clone() }.servers().ok() == global.servers().ok()
        });
    if let Some(mut saved) = profile.registry.clone().filter(|_| is_same_cluster) {
        saved.files().for_each(|file| *file = located(file, &path));
        global.saved_registry = Some(saved);
    }
    // Whoever names a profile may have forgotten the variable, and would act on the wrong cluster.
    if given.server_variable && profile.server.is_some() && global.named_profile().is_some() {
        io.tell_line(&format!(
            "SEMEL_SERVER={} overrides the server of profile {name}",
            global.server.join(",")
        ));
    }
    Ok(())
}

pub(crate) fn run(command: ProfileCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let path = global.profile_file.clone().ok_or_else(no_home)?;
    let mut file = ProfileFile::load(&path, io)?;
    let (message, result) = match command {
        ProfileCommand::List => return file.print(None, &path, global, io),
        ProfileCommand::Show { name } => {
            let name = name.or_else(|| file.in_use(global)).ok_or_else(|| {
                Failure::advised(
                    "no profile is in use",
                    "give a profile name, or set a default: semel profile use NAME",
                )
            })?;
            file.get(&name, &path)?;
            return file.print(Some(&name), &path, global, io);
        }
        ProfileCommand::Set { name, unset, registry } => {
            if name.trim().is_empty() {
                return Err(Failure::other("a profile needs a name"));
            }
            let profile = file.profiles.entry(name.clone()).or_default();
            profile.change(global, registry, &unset)?;
            let result = profile.json(&name, file.current.as_ref() == Some(&name));
            (format!("profile {name} saved in {}", path.display()), result)
        }
        ProfileCommand::Use { name, .. } => {
            let message = match &name {
                Some(name) => file.get(name, &path).map(|_| format!("profile {name} is in use"))?,
                None => "no profile is in use".to_owned(),
            };
            file.current = name;
            (message, json!({"current": file.current}))
        }
        ProfileCommand::Delete { name, .. } => {
            file.get(&name, &path)?;
            let action = format!("delete profile {name}");
            if io.flags.dry_run {
                return crate::dry_run::print_dry_run(&[action], io);
            }
            io.confirm(&[action])?;
            file.profiles.remove(&name);
            file.current.take_if(|current| *current == name);
            (format!("profile {name} deleted"), json!({"name": name, "deleted": true}))
        }
    };
    file.save(&path).map_err(|cause| Failure::other(format!("cannot write {}: {cause}", path.display())))?;
    io.report(&message, &result)
}

impl ProfileFile {
    /// A file that is not there has no profiles.
    fn load(path: &Path, io: &mut Io) -> Result<Self, Failure> {
        let text = match io.read(path) {
            Err(Failure::Read { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            read => read?,
        };
        toml::from_str(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let (line, why) = (before.split('\n').count(), error.message().replace('\n', ": "));
            Failure::other(format!("{}, line {line}: {why}", path.display()))
        })
    }

    /// Replaces the file in one step, so that no reader sees half of it. A symbolic link stays one.
    fn save(&self, path: &Path) -> io::Result<()> {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let text = toml::to_string(self).map_err(io::Error::other)?;
        let draft = path.with_extension(format!("{}.tmp", std::process::id()));
        let mut file = fs::File::create(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(draft, path)
    }

    fn in_use(&self, global: &Global) -> Option<String> {
        global.named_profile().map(str::to_owned).or_else(|| self.current.clone())
    }

    fn get(&self, name: &str, path: &Path) -> Result<&Profile, Failure> {
        self.profiles.get(name).ok_or_else(|| {
            Failure::advised(
                format!("there is no profile {name} in {}", path.display()),
                match semel_model::input::nearest(name, self.profiles.keys().map(String::as_str)) {
                    Some(near) => format!("did you mean {near}?"),
                    None => format!("create it: semel profile set {name} --server HOST:PORT"),
                },
            )
        })
    }

    /// Prints all profiles, or `only` that one.
    fn print(&self, only: Option<&str>, path: &Path, global: &Global, io: &mut Io) -> Result<(), Failure> {
        let in_use = self.in_use(global);
        let shown = self.profiles.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        let mut rows: Vec<Value> =
            shown.map(|(name, one)| one.json(name, in_use.as_ref() == Some(name))).collect();
        if io.is_json {
            return io.json(&if only.is_some() { rows.swap_remove(0) } else { rows.into() });
        }
        if rows.is_empty() {
            io.tell_line(&format!(
                "no profiles in {}; create one: semel profile set NAME --server HOST:PORT",
                path.display()
            ));
            return Ok(());
        }
        let mut titles =
            vec!["PROFILE", "SERVER", "TLS DIR", "TLS SERVER NAME", "TIMEOUT", "LOGIN", "IN USE"];
        titles.extend(rows.iter().any(|row| row.get("registry").is_some()).then_some("REGISTRY"));
        let mut table = Table::new(&titles);
        for row in rows {
            let cells = ["name", "server", "tls_dir", "tls_server_name", "timeout"]
                .map(|key| row[key].as_str().unwrap_or("-"));
            let login =
                ["user", "token_file", "node_secret_file"].into_iter().find_map(|key| row[key].as_str());
            table.row(
                cells
                    .into_iter()
                    .chain([login.unwrap_or("-"), if row["in_use"] == true { "yes" } else { "" }])
                    .chain(row["registry"]["url"].as_str())
                    .map(str::to_owned),
            );
        }
        io.print(&table.render())
    }
}

impl Profile {
    /// Takes over the global flags that are on the command line itself; variables are not saved.
    fn change(&mut self, global: &Global, registry: RegistryArgs, unset: &[String]) -> Result<(), Failure> {
        let (given, RegistryArgs { flags: mut registry, is_url_given }) = (global.given, registry);
        registry.url.take_if(|_| !is_url_given);
        let has_registry = registry != RegistryFlags::default();
        if unset.is_empty()
            && !has_registry
            && !global.has_login_flag()
            && !(given.server || given.tls_dir || given.tls_server_name || given.timeout)
        {
            return Err(Failure::other(
                "nothing to save: give --server, --tls-dir, --tls-server-name, --timeout, --registry or a login flag",
            ));
        }
        let is_unset = |name: &str| unset.iter().any(|one| one.eq_ignore_ascii_case(name));
        self.server.take_if(|_| is_unset("server"));
        self.tls_dir.take_if(|_| is_unset("tls-dir"));
        self.tls_server_name.take_if(|_| is_unset("tls-server-name"));
        self.timeout.take_if(|_| is_unset("timeout"));
        if given.server {
            self.server = Some(FlagText(global.servers()?.join(",")));
        }
        if let Some(dir) = global.tls_dir.as_ref().filter(|_| given.tls_dir) {
            self.tls_dir = Some(absolute(dir)?);
        }
        if given.tls_server_name {
            self.tls_server_name.clone_from(&global.tls_server_name);
        }
        if given.timeout {
            self.timeout = Some(FlagText(format!("{}s", global.timeout)));
        }
        self.registry.take_if(|_| is_unset("registry"));
        if has_registry {
            if let Some(url) = &registry.url {
                semel_registry_client::Registry::new(url, None)?;
            }
            for file in registry.files() {
                *file = absolute(file)?;
            }
            self.registry = Some(registry.or(self.registry.take().unwrap_or_default()));
        }
        self.change_login(&global.login_sources.command_line, is_unset)
    }

    fn change_login(&mut self, given: &LoginFlags, is_unset: impl Fn(&str) -> bool) -> Result<(), Failure> {
        if given.kinds() > 1 {
            return Err(Failure::other(
                "a profile has one login: give one of --user, --token-file and --node-secret-file",
            ));
        }
        // Nothing of the old login is kept for another one.
        let is_another = given.kinds() > 0 && (given.user.is_none() || given.user != self.user);
        for (name, saved, given) in
            [("user", &mut self.user, &given.user), ("mechanism", &mut self.mechanism, &given.mechanism)]
        {
            *saved = given.clone().or(saved.take().filter(|_| !is_another && !is_unset(name)));
        }
        for (name, saved, given) in [
            ("password-file", &mut self.password_file, &given.password_file),
            ("token-file", &mut self.token_file, &given.token_file),
            ("node-secret-file", &mut self.node_secret_file, &given.node_secret_file),
        ] {
            let given = given.as_deref().map(absolute).transpose()?;
            *saved = given.or(saved.take().filter(|_| !is_another && !is_unset(name)));
        }
        self.client_id = given.client_id.clone().or(self.client_id.take().filter(|_| !is_unset("client-id")));
        Ok(())
    }

    /// `file` is that of the profiles.
    fn login(&self, file: &Path) -> LoginFlags {
        let locate = |path: &Option<PathBuf>| path.as_ref().map(|path| located(path, file));
        LoginFlags {
            user: self.user.clone(),
            password_file: locate(&self.password_file),
            mechanism: self.mechanism.clone(),
            token_file: locate(&self.token_file),
            node_secret_file: locate(&self.node_secret_file),
            client_id: self.client_id.clone(),
        }
    }

    fn json(&self, name: &str, in_use: bool) -> Value {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let mut result = json!({
            "name": name, "in_use": in_use, "server": self.server, "timeout": self.timeout,
            "tls_dir": shown(&self.tls_dir), "tls_server_name": self.tls_server_name,
            "user": self.user, "password_file": shown(&self.password_file), "mechanism": self.mechanism,
            "token_file": shown(&self.token_file), "node_secret_file": shown(&self.node_secret_file), "client_id": self.client_id,
        });
        if let Some(registry) = &self.registry {
            result["registry"] = registry.json();
        }
        result
    }
}

/// A path as it is saved: the profile is used from other working directories.
fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    let absolute = if path.starts_with("~") { Ok(path.to_owned()) } else { std::path::absolute(path) };
    absolute.map_err(|cause| Failure::Read { name: path.display().to_string(), cause })
}

/// A path that the profile `file` gives: `~` is the home directory, and a relative one begins beside the file.
fn located(path: &Path, file: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => file.parent().unwrap_or(file).join(path),
    }
}

fn no_home() -> Failure {
    Failure::other("cannot find the profiles file: set HOME or XDG_CONFIG_HOME")
}

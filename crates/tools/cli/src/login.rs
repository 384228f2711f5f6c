//! The flags by which a command logs in.

use std::{
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
};

use clap::{
    Arg, ArgMatches, Args, FromArgMatches, ValueHint, builder::OsStringValueParser, parser::ValueSource,
};
use semel_client::Credentials;

use crate::{failure::Failure, flags::GLOBAL_HEADING, output::Io};

const MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
const PASSWORD_VARIABLE: &str = "SEMEL_PASSWORD";
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// One flag of the login.
#[derive(Clone, Copy)]
pub(crate) struct Flag {
    /// It differs from the ids of commands' own flags, which are the names of their fields.
    id: &'static str,
    value_name: &'static str,
    variable: &'static str,
    help: &'static str,
}

pub(crate) const USER: Flag =
    Flag { id: "login-user", value_name: "NAME", variable: "SEMEL_USER", help: "Log in as this user" };
pub(crate) const PASSWORD_FILE: Flag = Flag {
    id: "login-password-file",
    value_name: "FILE",
    variable: "SEMEL_PASSWORD_FILE",
    help: "A file with the user's password; by default SEMEL_PASSWORD is used, or you are prompted at a terminal",
};
const MECHANISM: Flag = Flag {
    id: "login-mechanism",
    value_name: "NAME",
    variable: "SEMEL_MECHANISM",
    help: "The SASL mechanism; PLAIN needs TLS [default: SCRAM-SHA-512]",
};
const TOKEN_FILE: Flag = Flag {
    id: "login-token-file",
    value_name: "FILE",
    variable: "SEMEL_TOKEN_FILE",
    help: "Log in with the bearer token in this file, which is read again when it changes",
};
const NODE_SECRET_FILE: Flag = Flag {
    id: "login-node-secret-file",
    value_name: "FILE",
    variable: "SEMEL_NODE_SECRET_FILE",
    help: "Authenticate as a node, with full access, using the nodes' semel.node.secret.file",
};
const CLIENT_ID: Flag = Flag {
    id: "login-client-id",
    value_name: "ID",
    variable: "SEMEL_CLIENT_ID",
    help: "The client.id, for quotas and logs",
};

/// The values of the login's flags from one source: the command line, the variables or a profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoginFlags {
    pub(crate) user: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) mechanism: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) node_secret_file: Option<PathBuf>,
    pub(crate) client_id: Option<String>,
}

/// All that is said about the login; an earlier source wins.
#[derive(Clone, Default)]
pub(crate) struct LoginSources {
    pub(crate) command_line: LoginFlags,
    pub(crate) variables: LoginFlags,
    /// `SEMEL_PASSWORD`.
    pub(crate) password: Option<String>,
    pub(crate) profile: LoginFlags,
    /// Whether the command has a `--password-file` of its own, and that was typed.
    has_other_password_file: bool,
}

/// The login that counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Login {
    pub(crate) credentials: Option<Credentials>,
    pub(crate) client_id: Option<String>,
    /// If the login is by password.
    pub(crate) user: Option<String>,
    /// The same login, for the schema registry.
    pub(crate) secret: Option<Secret>,
}

/// What a login presents.
#[derive(Clone)]
pub(crate) enum Secret {
    Password {
        user: String,
        password: String,
    },
    Token(String),
    /// A file whose token may be renewed.
    TokenFile(PathBuf),
    Node(Vec<u8>),
}

impl Secret {
    pub(crate) fn token(file: &Path, io: &mut Io) -> Result<Self, Failure> {
        // Standard input and pipes cannot be read again for a renewed token.
        if file == "-" || file.metadata().is_ok_and(|file| !file.is_file()) {
            io.read(file).map(Self::Token)
        } else {
            Ok(Self::TokenFile(file.to_owned()))
        }
    }
}

impl Flag {
    fn arg(self) -> Arg {
        let arg =
            Arg::new(self.id).long(&self.id["login-".len()..]).value_name(self.value_name).env(self.variable);
        let arg = if self.value_name == "FILE" {
            arg.value_parser(OsStringValueParser::new()).value_hint(ValueHint::FilePath)
        } else {
            arg
        };
        arg.help(self.help).help_heading(GLOBAL_HEADING).global(true)
    }

    /// For a command that has a flag of this name itself: clap then leaves the global one out.
    pub(crate) fn shadowed(self) -> Arg {
        self.arg().long(self.id).hide(true)
    }
}

/// For a command outside this crate that has a `--node-secret-file` of its own.
#[must_use]
pub fn shadowed_node_secret_file() -> Arg {
    NODE_SECRET_FILE.shadowed()
}

impl Args for LoginSources {
    fn augment_args(command: clap::Command) -> clap::Command {
        let mechanism = MECHANISM.arg().value_parser(MECHANISMS).ignore_case(true);
        command.args([
            USER.arg(),
            PASSWORD_FILE.arg(),
            mechanism,
            TOKEN_FILE.arg(),
            NODE_SECRET_FILE.arg(),
            CLIENT_ID.arg(),
        ])
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for LoginSources {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed = |matches: &ArgMatches, id| {
            matches.try_contains_id(id).is_ok() && matches.value_source(id) == Some(ValueSource::CommandLine)
        };
        // An empty variable is how scripts unset it.
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let mut levels = std::iter::successors(Some(matches), |level| Some(level.subcommand()?.1));
        Ok(Self {
            command_line: LoginFlags::read(|Flag { id, .. }| {
                matches.get_raw(id)?.next().filter(|_| is_typed(matches, id)).map(ToOwned::to_owned)
            }),
            variables: LoginFlags::read(|flag| variable(flag.variable)),
            password: variable(PASSWORD_VARIABLE).and_then(|password| password.into_string().ok()),
            profile: LoginFlags::default(),
            has_other_password_file: levels.any(|level| is_typed(level, "password_file")),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl LoginSources {
    fn all(&self) -> [&LoginFlags; 3] {
        [&self.command_line, &self.variables, &self.profile]
    }
}

impl LoginFlags {
    fn read(value: impl Fn(Flag) -> Option<OsString>) -> Self {
        let text = |flag| value(flag).map(|value| value.to_string_lossy().into_owned());
        Self {
            user: text(USER),
            password_file: value(PASSWORD_FILE).map(PathBuf::from),
            mechanism: text(MECHANISM).map(|name| name.to_ascii_uppercase()),
            token_file: value(TOKEN_FILE).map(PathBuf::from),
            node_secret_file: value(NODE_SECRET_FILE).map(PathBuf::from),
            client_id: text(CLIENT_ID),
        }
    }

    /// How many kinds of login it names.
    pub(crate) fn kinds(&self) -> usize {
        [self.user.is_some(), self.token_file.is_some(), self.node_secret_file.is_some()]
            .map(usize::from)
            .iter()
            .sum()
    }

    /// Whether its password and mechanism may be this user's.
    fn is_for(&self, user: &str) -> bool {
        self.user.as_ref().is_none_or(|own| own == user)
    }
}

/// Chooses the login and reads its secret, once for all connections of a command.
pub(crate) fn resolve(sources: &LoginSources, io: &mut Io) -> Result<Login, Failure> {
    let chosen = sources.all().into_iter().find(|flags| flags.kinds() > 0).cloned().unwrap_or_default();
    if chosen.kinds() > 1 {
        return Err(Failure::advised(
            "more than one kind of login is given",
            "use only one of --user, --token-file and --node-secret-file; flags override environment variables",
        ));
    }
    let given = &sources.command_line;
    if chosen.user.is_none() && (given.password_file.is_some() || given.mechanism.is_some()) {
        return Err(Failure::advised(
            "--password-file and --mechanism require --user",
            "put it before the command: semel --user NAME --password-file FILE COMMAND",
        ));
    }
    let secret = match &chosen {
        LoginFlags { user: Some(user), .. } if user.is_empty() => {
            return Err(Failure::other("the user name is empty"));
        }
        LoginFlags { user: Some(user), .. } => {
            let password = semel_model::input::password(&password(user, sources, io)?).to_owned();
            Some(Secret::Password { user: user.clone(), password })
        }
        LoginFlags { token_file: Some(file), .. } => Some(Secret::token(file, io)?),
        LoginFlags { node_secret_file: Some(file), .. } => {
            let secrets =
                io.read_with(file, |source| semel_model::input::read_bytes(source, SECRET_BYTES_MAX))?;
            Some(Secret::Node(secrets))
        }
        _ => None,
    };
    let credentials = match secret.clone() {
        Some(Secret::Password { user, password }) => Some(by_password(&user, &password, sources)?),
        Some(Secret::Token(token)) => Some(Credentials::token(token)),
        Some(Secret::TokenFile(file)) => Some(Credentials::token_file(file)),
        Some(Secret::Node(secrets)) => Some(Credentials::node_secret(secrets)),
        None => None,
    };
    let client_id = sources.all().into_iter().find_map(|flags| flags.client_id.clone());
    Ok(Login { credentials, client_id, user: chosen.user, secret })
}

fn by_password(user: &str, password: &str, sources: &LoginSources) -> Result<Credentials, Failure> {
    if password.is_empty() {
        return Err(Failure::other(format!("the password of user {user} is empty")));
    }
    let mechanism = sources
        .all()
        .into_iter()
        .filter(|flags| flags.is_for(user))
        .find_map(|flags| flags.mechanism.as_deref());
    match mechanism.map(str::to_ascii_uppercase).as_deref() {
        None | Some("SCRAM-SHA-512") => Ok(Credentials::scram_sha_512(user, password)),
        Some("SCRAM-SHA-256") => Ok(Credentials::scram_sha_256(user, password)),
        Some("PLAIN") => Ok(Credentials::plain(user, password)),
        Some(other) => {
            Err(Failure::other(format!("mechanism {other} is not one of {}", MECHANISMS.join(", "))))
        }
    }
}

fn password(user: &str, sources: &LoginSources, io: &mut Io) -> Result<String, Failure> {
    let [given, variable, saved] =
        sources.all().map(|flags| flags.password_file.as_deref().filter(|_| flags.is_for(user)));
    let literal = sources.password.as_ref().filter(|_| sources.variables.is_for(user));
    let file = match (given.or(variable), literal) {
        (None, Some(password)) => return Ok(password.clone()),
        (file, _) => file.or(saved),
    };
    match file {
        Some(file) if file != "-" || !io.is_interactive => io.read(file),
        // Whoever took the flag of `user set` for the login's would give their own password to the other user.
        _ if io.is_interactive && !sources.has_other_password_file => {
            io.read_hidden(&format!("Password to log in as {}: ", semel_model::input::escaped(user)))
        }
        _ => Err(Failure::advised(
            format!("there is no password to log in as {user}"),
            format!(
                "give it before the command: semel --user NAME --password-file FILE COMMAND; or set SEMEL_PASSWORD_FILE or {PASSWORD_VARIABLE}"
            ),
        )),
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl fmt::Debug for LoginSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all()).finish_non_exhaustive()
    }
}

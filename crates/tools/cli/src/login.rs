//! The flags by which a command logs in, and `semel whoami`.
//!
//! They are not clap's global flags: `user set` and `quota` have flags of the same names, and clap would merge the values. Each
//! command on the way gets its own copy instead, unless the name is taken there.

use std::{
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
};

use clap::{Arg, ArgMatches, ValueHint, builder::OsStringValueParser, parser::ValueSource};
use semel_client::Credentials;
use serde_json::json;

use crate::{GLOBAL_HEADING, Global, failure::Failure, output::Io};

const MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
const PASSWORD_VARIABLE: &str = "SEMEL_PASSWORD";
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// Each flag's name, with its value's name, its variable and its help.
const FLAGS: [[&str; 4]; 6] = [
    ["user", "NAME", "SEMEL_USER", "Log in as this user"],
    [
        "password-file",
        "FILE",
        "SEMEL_PASSWORD_FILE",
        "A file with the user's password; by default SEMEL_PASSWORD is used, or you are prompted at a terminal",
    ],
    ["mechanism", "NAME", "SEMEL_MECHANISM", "The SASL mechanism; PLAIN needs TLS [default: SCRAM-SHA-512]"],
    [
        "token-file",
        "FILE",
        "SEMEL_TOKEN_FILE",
        "Log in with the bearer token in this file, which is read again when it changes",
    ],
    [
        "node-secret-file",
        "FILE",
        "SEMEL_NODE_SECRET_FILE",
        "Authenticate as a node, with full access, using the nodes' semel.node.secret.file",
    ],
    ["client-id", "ID", "SEMEL_CLIENT_ID", "The client.id, for quotas and logs"],
];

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
}

/// The login that counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Login {
    pub(crate) credentials: Option<Credentials>,
    /// The password as earlier releases read it from the same file, if that differs.
    legacy_credentials: Option<Credentials>,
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

/// Adds the flags whose names `command` does not use itself.
pub(crate) fn add_flags(mut command: clap::Command) -> clap::Command {
    for [name, value_name, variable, help] in FLAGS {
        if command.get_arguments().any(|arg| arg.get_long() == Some(name)) {
            continue;
        }
        let arg = Arg::new(id(name)).long(name).value_name(value_name).env(variable);
        let arg = match value_name {
            _ if name == "mechanism" => arg.value_parser(MECHANISMS).ignore_case(true),
            "FILE" => arg.value_parser(OsStringValueParser::new()).value_hint(ValueHint::FilePath),
            _ => arg,
        };
        command = command.arg(arg.help(help).help_heading(GLOBAL_HEADING));
    }
    command
}

impl LoginSources {
    /// From the matches of the whole command line. A flag that is given later wins; an empty variable is none.
    pub(crate) fn of(root: &ArgMatches) -> Self {
        let flags = |source| {
            let value = |name| {
                let levels = std::iter::successors(Some(root), |level| Some(level.subcommand()?.1));
                let values = levels.filter_map(|level| {
                    let value = level.try_get_raw(id(name)).ok()??.next()?;
                    (level.value_source(id(name)) == Some(source)).then(|| value.to_owned())
                });
                values.last().filter(|value| source == ValueSource::CommandLine || !value.is_empty())
            };
            let text = |name| value(name).map(|value: OsString| value.to_string_lossy().into_owned());
            LoginFlags {
                user: text("user"),
                password_file: value("password-file").map(PathBuf::from),
                mechanism: text("mechanism").map(|name| name.to_ascii_uppercase()),
                token_file: value("token-file").map(PathBuf::from),
                node_secret_file: value("node-secret-file").map(PathBuf::from),
                client_id: text("client-id"),
            }
        };
        Self {
            command_line: flags(ValueSource::CommandLine),
            variables: flags(ValueSource::EnvVariable),
            password: std::env::var(PASSWORD_VARIABLE).ok().filter(|password| !password.is_empty()),
            profile: LoginFlags::default(),
        }
    }

    fn all(&self) -> [&LoginFlags; 3] {
        [&self.command_line, &self.variables, &self.profile]
    }
}

impl LoginFlags {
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
pub(crate) fn resolve(io: &mut Io) -> Result<Login, Failure> {
    let sources = io.options.login.clone();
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
    let mut legacy_credentials = None;
    let secret = match &chosen {
        LoginFlags { user: Some(user), .. } if user.is_empty() => {
            return Err(Failure::other("the user name is empty"));
        }
        LoginFlags { user: Some(user), .. } => {
            let text = password(user, &sources, io)?;
            let (password, legacy) =
                (semel_model::input::password(&text), text.trim_end_matches(['\r', '\n']));
            if legacy != password {
                legacy_credentials = Some(by_password(user, legacy, &sources)?);
            }
            Some(Secret::Password { user: user.clone(), password: password.to_owned() })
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
        Some(Secret::Password { user, password }) => Some(by_password(&user, &password, &sources)?),
        Some(Secret::Token(token)) => Some(Credentials::token(token)),
        Some(Secret::TokenFile(file)) => Some(Credentials::token_file(file)),
        Some(Secret::Node(secrets)) => Some(Credentials::node_secret(secrets)),
        None => None,
    };
    let client_id = sources.all().into_iter().find_map(|flags| flags.client_id.clone());
    Ok(Login { credentials, legacy_credentials, client_id, user: chosen.user, secret })
}

/// Earlier releases stored the blank lines of a password file as part of the password. Such a file must still log in.
pub(crate) async fn fall_back_to_legacy_password(global: &mut Global, io: &mut Io) {
    let Some(credentials) = global.login.legacy_credentials.take() else { return };
    if !matches!(global.connect().await, Err(Failure::Client(error)) if error.is_unauthenticated()) {
        return;
    }
    global.login.credentials = Some(credentials);
    if global.connect().await.is_ok() {
        io.tell_line("warning: the stored password includes blank lines from its file; set it again with `semel user set`");
    }
}

pub(crate) async fn who_am_i(global: &Global, io: &mut Io) -> Result<(), Failure> {
    let caller = global.connect().await?.admin().who_am_i().await?;
    let principal = (!caller.node).then_some(caller.principal);
    if io.is_json {
        return io.json(&json!({"principal": principal, "node": caller.node}));
    }
    io.print(&format!("{}\n", semel_model::input::escaped(principal.as_deref().unwrap_or("node"))))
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
        _ if io.is_interactive && !io.options.is_given("password_file") => crate::user::read_hidden(
            &format!("Password to log in as {}: ", semel_model::input::escaped(user)),
            io,
        ),
        _ => Err(Failure::advised(
            format!("there is no password to log in as {user}"),
            format!(
                "give it before the command: semel --user NAME --password-file FILE COMMAND; or set SEMEL_PASSWORD_FILE or {PASSWORD_VARIABLE}"
            ),
        )),
    }
}

/// A flag's clap id, which no derived flag has: theirs are the names of fields, as `user` and `password_file`.
fn id(name: &'static str) -> &'static str {
    if name == "user" { "login-user" } else { name }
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

//! The command line as a whole: what is added to every command's declaration, and parsing with it.

use std::{any::TypeId, ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    Arg, ArgAction, ArgMatches, Args as _, FromArgMatches as _, Parser, Subcommand as _, parser::ValueSource,
};

use crate::{
    AnyCommand, confirm, examples, flags, habits,
    login::{self, LoginFlags, LoginSources},
    profile,
    registry::{self, RegistryFlags},
};

/// The id of the `--dry-run` that [`refine`] adds. A command's own is `dry_run`.
const PREVIEW: &str = "preview";

/// The flags that [`refine`] adds, and where each value came from. The default asks no questions and has no profile.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether to print what would be done instead of doing it.
    pub(crate) dry_run: bool,
    /// Whether a user at a terminal is asked before something is destroyed.
    pub(crate) asks: bool,
    /// Whether `--key-delimiter` was spelled out. Its short form, `-k`, is the key in rpk and kcat.
    pub(crate) has_long_key_delimiter: bool,
    /// How long to wait for a node that is starting; `None`: the default.
    pub(crate) connect_wait: Option<Duration>,
    /// The profile named by flag or variable.
    pub(crate) profile: Option<String>,
    /// The file of profiles; `None` without a home directory.
    pub(crate) profile_file: Option<PathBuf>,
    /// The flags and variables of the login.
    pub(crate) login: LoginSources,
    /// The schema registry, from flags, the variable and the profile.
    pub(crate) registry: RegistryFlags,
    /// The declaration of the binary's whole command line, for completion.
    pub(crate) declaration: Option<fn() -> clap::Command>,
    /// The matches of the innermost subcommand, which include the global flags.
    leaf: ArgMatches,
}

/// Parses `words`, the program's name first, as `P` with what [`refine`] adds.
///
/// Errors: clap's own, also for `--help` and `--version`; [`clap::Error::exit`] prints them.
pub fn parse<P: Parser>(
    words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<(P, Options), clap::Error> {
    let mut command = refine(P::command());
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let matches = command
        .try_get_matches_from_mut(&words)
        .or_else(|error| habits::reparse(&mut refine(P::command()), &words, error))?;
    let parsed = P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    let mut leaf = &matches;
    while let Some((_, inner)) = leaf.subcommand() {
        leaf = inner;
    }
    let mut options = Options {
        connect_wait: leaf.get_one("connect_wait").copied(),
        profile: leaf.get_one::<String>("profile").filter(|name| !name.is_empty()).cloned(),
        has_long_key_delimiter: words
            .iter()
            .any(|word| word.as_encoded_bytes().starts_with(b"--key-delimiter")),
        profile_file: profile::default_file(),
        login: LoginSources::of(&matches),
        declaration: Some(P::command),
        leaf: leaf.clone(),
        ..Options::default()
    };
    if leaf.try_contains_id("registry-forward-login").is_ok_and(|is_known| is_known) {
        options.registry =
            RegistryFlags::from_arg_matches(leaf).map_err(|error| error.format(&mut command))?;
        // An empty variable is how scripts unset it.
        let is_flag = options.is_given(registry::URL_FLAG);
        options.registry.url.take_if(|url| url.is_empty() && !is_flag);
    }
    options.dry_run = options.is_given(PREVIEW);
    options.asks = !options.is_given("yes");
    Ok((parsed, options))
}

/// Adds what holds for every command: `--profile`, `--connect-wait`, the login, examples, enumerations in any letter case, and `--yes`
/// and `--dry-run` where a command destroys something.
#[must_use]
pub fn refine(root: clap::Command) -> clap::Command {
    let profile = Arg::new("profile")
        .long("profile")
        .value_name("NAME")
        .env("SEMEL_PROFILE")
        .help("Use this profile's connection settings; see `semel profile`");
    let connect_wait = Arg::new("connect_wait")
        .long("connect-wait")
        .value_name("DURATION")
        .value_parser(|text: &str| flags::any_seconds(text).map(Duration::from_secs))
        .help("How long to wait for a node that is starting [default: 10s]");
    let global = |arg: Arg| arg.global(true).help_heading(crate::GLOBAL_HEADING);
    refine_at(root.args([profile, connect_wait].map(global)), "")
}

impl Options {
    /// Whether the argument with this clap id is on the command line itself.
    #[must_use]
    pub fn is_given(&self, id: &str) -> bool {
        self.source(id) == Some(ValueSource::CommandLine)
    }

    /// Whether a flag of the login is on the command line itself.
    #[must_use]
    pub fn has_login_flag(&self) -> bool {
        self.login.command_line != LoginFlags::default()
    }

    /// An argument's first value as it was typed.
    pub(crate) fn raw(&self, id: &str) -> Option<&str> {
        self.leaf.try_get_raw(id).ok()??.next()?.to_str()
    }

    /// Where an argument's value is from; `None` if it has none, or the command has no such argument.
    pub(crate) fn source(&self, id: &str) -> Option<ValueSource> {
        self.leaf.try_contains_id(id).ok()?.then(|| self.leaf.value_source(id))?
    }
}

/// `path` is the command's words after `semel`.
fn refine_at(command: clap::Command, path: &str) -> clap::Command {
    let mut command = command.mut_args(|arg| refine_argument(arg, path)).mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        refine_at(inner, path.trim_start())
    });
    if registry::COMMANDS.contains(&path) {
        command = RegistryFlags::augment_args(command);
    }
    // A binary's other commands connect to no cluster.
    if path.split_whitespace().next().is_none_or(AnyCommand::has_subcommand) || path == "backup restore-topic"
    {
        command = login::add_flags(command);
    }
    if let Some(help) = examples::help(path) {
        command = command.after_help(help);
    }
    if confirm::DESTRUCTIVE.contains(&path) {
        let flag =
            |id, long, help| Arg::new(id).long(long).help(help).action(ArgAction::SetTrue).help_heading(None);
        if !command.get_arguments().any(|arg| arg.get_id() == "dry_run" || arg.get_id() == "validate_only") {
            command = command.arg(flag(PREVIEW, "dry-run", "Show what would be done, and change nothing"));
        }
        command = command.arg(flag("yes", "yes", "Do not ask for confirmation at a terminal").short('y'));
    }
    command
}

fn refine_argument(arg: Arg, path: &str) -> Arg {
    let holds = |wanted: TypeId| arg.get_value_parser().type_id() == wanted;
    match arg.get_id().as_str() {
        "validate_only" => arg.visible_alias("dry-run"),
        "seconds" if path == "demo bank" => {
            arg.value_name("DURATION").value_parser(flags::seconds(1..=flags::DAY_SECONDS))
        }
        _ if arg.get_value_delimiter().is_some() && holds(TypeId::of::<i32>()) => {
            arg.value_parser(flags::integer::<i32>)
        }
        _ if arg.get_action().takes_values() && !arg.get_possible_values().is_empty() => {
            arg.ignore_case(true)
        }
        _ => arg,
    }
}

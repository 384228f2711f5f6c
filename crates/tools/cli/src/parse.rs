//! Parsing a command line, with the manners that every command shares.

use std::{any::TypeId, ffi::OsString};

use clap::{Arg, Parser};

use crate::{examples, flags, habits};

/// What a command needs to know beside its arguments.
#[derive(Clone, Debug)]
pub struct Invocation {
    words: Vec<OsString>,
    declare: fn() -> clap::Command,
}

/// Parses `words`, the program's name first, as `P`.
///
/// Errors: clap's own, also for `--help` and `--version`; [`clap::Error::exit`] prints them.
pub fn parse<P: Parser>(
    words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<(P, Invocation), clap::Error> {
    let invocation = Invocation { words: words.into_iter().map(Into::into).collect(), declare: P::command };
    let (mut command, words) = (invocation.declaration(), &invocation.words);
    let matches = command
        .try_get_matches_from_mut(words)
        .or_else(|error| habits::reparse(&mut invocation.declaration(), words, error))?;
    let parsed = P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    Ok((parsed, invocation))
}

/// Adds each command's examples, and accepts enumerations in any letter case and spaces in lists of numbers.
#[must_use]
pub fn refine(root: clap::Command) -> clap::Command {
    refine_at(root, "")
}

impl Invocation {
    /// The binary's whole command line.
    #[must_use]
    pub fn declaration(&self) -> clap::Command {
        refine((self.declare)())
    }

    /// Whether a flag was typed in this form. clap does not tell a long form from its short one.
    pub(crate) fn has_flag(&self, flag: &str) -> bool {
        self.words.iter().any(|word| word.as_encoded_bytes().starts_with(flag.as_bytes()))
    }
}

/// `path` is the command's words after `semel`.
fn refine_at(command: clap::Command, path: &str) -> clap::Command {
    let command = command.mut_args(refine_argument).mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        refine_at(inner, path.trim_start())
    });
    match examples::help(path) {
        Some(help) => command.after_help(help),
        None => command,
    }
}

fn refine_argument(arg: Arg) -> Arg {
    if arg.get_value_delimiter().is_some() && arg.get_value_parser().type_id() == TypeId::of::<i32>() {
        arg.value_parser(flags::integer::<i32>)
    } else if arg.get_action().takes_values() && !arg.get_possible_values().is_empty() {
        arg.ignore_case(true)
    } else {
        arg
    }
}

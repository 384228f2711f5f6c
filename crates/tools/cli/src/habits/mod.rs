//! Accepting command lines written for rpk, kcat and Kafka's tools.
//!
//! Translation starts only after Semel's own syntax has failed to parse, so it never changes the meaning of a valid command.

pub(crate) mod rules;
mod values;

use std::ffi::OsString;

use clap::{
    Arg, ArgMatches, Command, Error, Subcommand as _,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};
use semel_model::input::escaped;

use self::{
    rules::{COMMAND_HINTS, COMMANDS, ERROR_HINTS, FLAGS, Rule},
    values::Dialect,
};
use crate::examples;

/// Parses `words`, which `root` has rejected with `error`, as another tool's command line.
///
/// Errors: a usage error that shows Semel's form of the command.
pub(crate) fn reparse(root: &mut Command, words: &[OsString], error: Error) -> Result<ArgMatches, Error> {
    let words: Option<Vec<String>> =
        words.iter().skip(1).map(|word| word.to_str().map(str::to_owned)).collect();
    let Some(words) = words.filter(|_| error.use_stderr()) else { return Err(error) };
    root.build();
    let Some(Translation { words, path, is_restructured, .. }) = translate(root, words)? else {
        return Err(error);
    };
    let lines =
        if path == "group reset-offsets" { values::split_by_topic(&words) } else { vec![words.clone()] };
    let leaf = path.split(' ').try_fold(&*root, |command, name| command.find_subcommand(name));
    let is_destructive = leaf.is_some_and(|leaf| leaf.get_arguments().any(|arg| arg.get_id() == "yes"));
    let mut parse = |line: &[String]| {
        root.try_get_matches_from_mut(line).map_err(|error| with_advice(error, root, &path))
    };
    // Defaults differ between the tools: Kafka's --reset-offsets, for example, is a dry run without --execute.
    if (is_restructured || lines.len() > 1) && is_destructive {
        let mut commands = Vec::new();
        for line in &lines {
            parse(line)?;
            commands.push(line.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "));
        }
        let line = commands.join("`, then `");
        return Err(usage_error(
            "this command can lose data, so it runs only in Semel's own syntax; nothing was changed",
            &format!("use `{line}`; --dry-run previews it"),
        ));
    }
    parse(&words)
}

struct Translation {
    /// The whole command line in Semel's syntax.
    words: Vec<String>,
    /// The subcommand, such as `topic create`.
    path: String,
    /// Whether anything but the names of flags was changed.
    is_restructured: bool,
    dialect: Dialect,
}

/// Returns `None` for a command that does not connect to a cluster.
fn translate(root: &Command, mut words: Vec<String>) -> Result<Option<Translation>, Error> {
    let mut leading = take_global_flags(root, &mut words, 0);
    if words.first().is_some_and(|first| root.find_subcommand(first).is_none_or(Command::has_subcommands)) {
        // These may be the script's own flags, such as kafka-log-dirs.sh --broker-list, unless a subcommand follows them.
        let mut rest = words.clone();
        let between = take_global_flags(root, &mut rest, 1);
        if rest.get(1).is_some_and(|word| !word.starts_with('-')) {
            leading.extend(between);
            words = rest;
        }
    }
    let dialect = translate_command(&mut words)?;
    let is_foreign = dialect != Dialect::Semel;
    let (mut command, mut names) = (root, Vec::new());
    while let Some(inner) = words.get(names.len()).and_then(|word| command.find_subcommand(word)) {
        command = inner;
        names.push(inner.get_name().to_owned());
    }
    if names.first().is_some_and(|name| name != "console" && !crate::Command::has_subcommand(name)) {
        return Ok(None);
    }
    let (path, arguments) = (names.join(" "), &words[names.len()..]);
    if is_foreign && path == "produce" && arguments.iter().any(|word| word.starts_with("-k")) {
        return Err(usage_error(
            "-k is the key in rpk and kcat, but the key delimiter in Semel",
            "use `semel produce TOPIC --key KEY` or `semel produce TOPIC --key-delimiter DELIMITER`",
        ));
    }
    let mut translation = Translation {
        words: vec!["semel".to_owned()],
        path: String::new(),
        is_restructured: is_foreign,
        dialect,
    };
    translation.push_arguments(root, &leading)?;
    translation.words.extend(names);
    translation.path = path;
    translation.push_arguments(command, arguments)?;
    Ok(Some(translation))
}

/// Removes the global flags and their values that start at index `from`.
fn take_global_flags(root: &Command, words: &mut Vec<String>, from: usize) -> Vec<String> {
    let mut end = from;
    while let Some((name, attached)) = words.get(end).and_then(|word| split_flag(word)) {
        let has_value = match (own_flag(root, name), rule("", name)) {
            (Some(arg), _) => arg.get_action().takes_values(),
            (None, Some(rule)) => !matches!(rule, Rule::Replace(_)),
            (None, None) => break,
        };
        end += 1 + usize::from(has_value && attached.is_none());
    }
    words.drain(from..end.min(words.len())).collect()
}

/// Replaces another tool's command with Semel's.
fn translate_command(words: &mut Vec<String>) -> Result<Dialect, Error> {
    if let Some(script) = words.first_mut().filter(|first| first.starts_with("kafka-")) {
        script.truncate(script.trim_end_matches(".sh").len());
    }
    // Only these rpk commands have values that need translation.
    let is_rpk = ["topic produce", "topic consume", "group seek"].iter().any(|command| {
        strip_command(words, command).or_else(|| strip_command(words, &format!("rpk {command}"))).is_some()
    });
    let mut dialect = Dialect::Semel;
    for (patterns, replacement) in COMMANDS {
        if let Some(rest) = patterns.split('|').find_map(|pattern| strip_command(words, pattern)) {
            *words = replacement.split_whitespace().map(str::to_owned).chain(rest).collect();
            dialect = if is_rpk { Dialect::Rpk } else { Dialect::Other };
        }
    }
    for (patterns, hint) in COMMAND_HINTS {
        if let Some(pattern) = patterns.split('|').find(|pattern| strip_command(words, pattern).is_some()) {
            return Err(usage_error(&format!("'{pattern}' is not a Semel command"), hint));
        }
    }
    Ok(dialect)
}

/// The remaining words, if `words` match `pattern`.
fn strip_command(words: &[String], pattern: &str) -> Option<Vec<String>> {
    let mut rest = words.to_vec();
    for part in pattern.split(' ') {
        // A flag selects the action only where no subcommand does.
        let is_action = part.starts_with('-') && rest.first()?.starts_with('-');
        rest.remove(rest.iter().position(|word| word == part).filter(|at| *at == 0 || is_action)?);
    }
    Some(rest)
}

impl Translation {
    fn push_arguments(&mut self, command: &Command, arguments: &[String]) -> Result<(), Error> {
        let mut rest = arguments.iter().map(String::as_str);
        while let Some(word) = rest.next() {
            let (name, attached) = split_flag(word).unwrap_or_default();
            let own = own_flag(command, name);
            let Some(found) = rule(&self.path, name).filter(|_| own.is_none()) else {
                let has_value = attached.is_none()
                    && own.is_some_and(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set());
                if let Some(value) = attached.or_else(|| rest.clone().next())
                    && let Some(flag) = values::translate(self.dialect, &self.path, name, value)?
                {
                    self.words.push(flag);
                    if has_value {
                        rest.next();
                    }
                    continue;
                }
                let verbatim = if word == "--" { usize::MAX } else { usize::from(has_value) };
                self.words.extend([word].into_iter().chain(rest.by_ref().take(verbatim)).map(str::to_owned));
                continue;
            };
            let value =
                if matches!(found, Rule::Replace(_)) { attached } else { attached.or_else(|| rest.next()) };
            let property = value.filter(|_| name == "-X").and_then(|value| value.split_once('='));
            match property.and_then(|(key, value)| Some((rule(&self.path, key)?, value))) {
                Some((found, value)) => self.push_flag(name, found, Some(value))?,
                None => self.push_flag(name, found, value)?,
            }
        }
        Ok(())
    }

    fn push_flag(&mut self, name: &str, rule: Rule, value: Option<&str>) -> Result<(), Error> {
        match (rule, value) {
            // The value is never quoted, because it may be a password.
            (Rule::Hint(hint), _) => return Err(usage_error(&format!("unexpected argument '{name}'"), hint)),
            (Rule::Rename("--count"), Some("0" | "-1")) => {
                return Err(usage_error(
                    &format!("'{name}' needs a positive number"),
                    "leave it out to consume without a limit",
                ));
            }
            (Rule::Rename(flag), Some(value)) if value.starts_with('-') => {
                self.words.push(format!("{flag}={value}"))
            }
            (Rule::Rename(flag), _) => self.words.extend([flag].into_iter().chain(value).map(str::to_owned)),
            (Rule::Replace(_), Some(_)) => {
                return Err(usage_error(
                    &format!("'{name}' does not accept a value"),
                    "write each flag as a separate argument",
                ));
            }
            (Rule::Value(_), _) if value.is_none_or(|value| value.starts_with('-')) => {
                return Err(usage_error(
                    &format!("'{name}' needs a value that does not start with '-'"),
                    &format!("see `semel {} --help`", self.path),
                ));
            }
            (Rule::Value("{}"), Some(topics)) if self.path.starts_with("topic ") && topics.contains(',') => {
                self.is_restructured = true;
                self.words.extend(semel_model::input::list(topics).map(str::to_owned));
            }
            (Rule::Replace(words) | Rule::Value(words), _) => {
                self.is_restructured = true;
                self.words.extend(
                    words.split_whitespace().map(|word| word.replace("{}", value.unwrap_or_default())),
                );
            }
        }
        Ok(())
    }
}

/// The name and the attached value of `--name=value` or `-nvalue`.
fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    if word.starts_with("--") {
        return Some(word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value))));
    }
    let (name, value) = word.split_at_checked(2).filter(|_| word.starts_with('-'))?;
    // In kcat's `-K=`, the equals sign is the value.
    let value = value.strip_prefix('=').filter(|rest| !rest.is_empty()).unwrap_or(value);
    Some((name, Some(value).filter(|value| !value.is_empty())))
}

fn own_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| match name.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| name.ends_with(short)),
    })
}

fn rule(path: &str, name: &str) -> Option<Rule> {
    let found =
        FLAGS.iter().find(|(scope, names, _)| is_in(path, scope) && names.split('|').any(|one| one == name));
    found.map(|(_, _, rule)| *rule)
}

fn is_in(path: &str, scope: &str) -> bool {
    scope.split('|').any(|prefix| path.starts_with(prefix))
}

/// Adds the command's examples or subcommands to a usage error.
fn with_advice(mut error: Error, root: &Command, path: &str) -> Error {
    let text = error.to_string();
    let hint = ERROR_HINTS.iter().find(|(scope, mention, _)| is_in(path, scope) && text.contains(mention));
    let mut tips: Vec<StyledStr> = hint.iter().map(|(_, _, hint)| (*hint).into()).collect();
    let command = path.split_whitespace().try_fold(root, |command, name| command.find_subcommand(name));
    if let Some(command) =
        command.filter(|command| command.has_subcommands() && error.kind() != ErrorKind::MissingSubcommand)
    {
        let names: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        tips.push(format!("the commands are: {}", names.join(", ")).into());
    } else if let Some(help) = examples::help(path).filter(|_| tips.is_empty()) {
        tips.extend(help.lines().skip(1).map(|line| format!("for example: {}", line.trim()).into()));
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error
}

fn usage_error(what: &str, tip: &str) -> Error {
    Error::raw(ErrorKind::UnknownArgument, format!("{what}\n\n  tip: {}\n", escaped(tip)))
}

/// Quotes a word for a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_.,:=@/+".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

//! A role's own keys, and their values as people write them.

use std::{net::Ipv6Addr, path::Path, time::Duration};

use figment::value::Value;

/// The most opening brackets and braces in a value. figment's parser recurses for each, without a limit.
const BRACKETS_MAX: usize = 128;

/// One key of a role's file, outside `[settings]`.
#[derive(Clone, Debug)]
pub struct Key {
    /// From the root: `kafka.listen`.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) default: Option<String>,
    /// For a key that must be given: the Kafka setting that can stand for it.
    pub(super) required: Option<&'static str>,
}

/// The type of a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// Any text.
    Text,
    /// A word of an enumeration, in any letter case.
    Word,
    /// A whole number.
    Integer,
    /// A number with a fraction.
    Ratio,
    /// True or false.
    Boolean,
    /// A duration; a bare number counts milliseconds.
    Millis,
    /// A duration; a bare number counts seconds.
    Seconds,
    /// A path; `~` is the home directory.
    Path,
    /// A list of paths.
    Paths,
    /// An address to bind. The key's default fills in a missing port, or the host of a bare port.
    Listen,
    /// An address for others. Without a port it has that of the key `listen` in its table.
    Advertised,
    /// A list of addresses, with this default port.
    Addresses(u16),
    /// A table of addresses by node id, or a list of `ID=ADDRESS` or `ID@ADDRESS`; with this default port.
    AddressesById(u16),
}

impl Key {
    /// An optional key without a default.
    #[must_use]
    pub const fn new(name: &'static str, kind: Kind) -> Self {
        Self { name, kind, default: None, required: None }
    }

    /// With a default.
    #[must_use]
    pub fn or(self, default: impl ToString) -> Self {
        Self { default: Some(default.to_string()), ..self }
    }

    /// It must be given, by itself or by this Kafka setting.
    #[must_use]
    pub fn required(self, setting: &'static str) -> Self {
        Self { required: Some(setting), ..self }
    }
}

/// A value before it has a type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    Text(String),
    List(Vec<String>),
}

impl Raw {
    /// `None` for a table, and for a list that holds lists or tables.
    pub(super) fn of(value: &Value) -> Option<Self> {
        let scalar = |value: &Value| match value {
            Value::String(_, text) => Some(text.clone()),
            Value::Char(_, c) => Some(c.to_string()),
            Value::Bool(_, is) => Some(is.to_string()),
            Value::Num(_, number) => Some(number.to_actual()).and_then(|number| match number {
                figment::error::Actual::Signed(number) => Some(number.to_string()),
                figment::error::Actual::Unsigned(number) => Some(number.to_string()),
                figment::error::Actual::Float(number) => Some(number.to_string()),
                _ => None,
            }),
            Value::Empty(..) | Value::Dict(..) | Value::Array(..) => None,
        };
        match value {
            Value::Array(_, all) => all.iter().map(scalar).collect::<Option<_>>().map(Self::List),
            other => scalar(other).map(Self::Text),
        }
    }

    /// As one text; a list with commas, as Kafka writes it.
    pub(super) fn joined(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::List(all) => all.join(","),
        }
    }

    pub(super) fn entries(&self) -> Vec<String> {
        match self {
            Self::List(all) => all.clone(),
            Self::Text(text) => {
                // A variable may hold an array with quotes.
                let value = parse_value(text);
                match Self::of(&value).filter(|_| text.contains('"')) {
                    Some(Self::List(all)) => all,
                    _ => semel_model::input::list(text).map(str::to_owned).collect(),
                }
            }
        }
    }
}

/// What a value is read against.
pub(super) struct Context<'a> {
    /// The address that has the host and port for a [`Kind::Listen`] or [`Kind::Advertised`] that lacks them.
    pub(super) fallback: &'a str,
    pub(super) home: Option<&'a str>,
    pub(super) warnings: Vec<String>,
}

impl Kind {
    /// The value in the type of the role's field. Errors: what is expected.
    pub(super) fn read(self, raw: &Raw, context: &mut Context<'_>) -> Result<Value, String> {
        let is_list = matches!(self, Self::Paths | Self::Addresses(_) | Self::AddressesById(_));
        if !is_list && matches!(raw, Raw::List(all) if all.len() != 1) {
            return Err("expected one value, found a list".to_owned());
        }
        let text = raw.joined();
        let found = |error: &dyn std::fmt::Display| format!("{error}; found {text:?}");
        let count = |unit: Duration, name: &str| {
            let span = semel_model::input::duration(&text, unit).map_err(|error| found(&error))?;
            let count = u64::try_from(span.as_nanos() / unit.as_nanos()).ok();
            let count = count.filter(|_| span.as_nanos() % unit.as_nanos() == 0);
            count.ok_or_else(|| found(&format!("expected a whole number of {name}")))
        };
        let port = port_of(context.fallback);
        Ok(match self {
            Self::Text => text.into(),
            Self::Word => text.trim().to_lowercase().into(),
            Self::Integer => match text.trim().parse::<u64>() {
                Ok(number) => number.into(),
                Err(_) => semel_model::input::integer(&text).map_err(|error| found(&error))?.into(),
            },
            Self::Ratio => {
                text.trim().parse::<f64>().map_err(|_| found(&"expected a number, such as 0.5"))?.into()
            }
            Self::Boolean => text
                .trim()
                .to_lowercase()
                .parse::<bool>()
                .map_err(|_| found(&"expected true or false"))?
                .into(),
            Self::Millis => count(Duration::from_millis(1), "milliseconds")?.into(),
            Self::Seconds => count(Duration::from_secs(1), "seconds")?.into(),
            Self::Path => path(&text, context)?.into(),
            Self::Paths => {
                raw.entries().iter().map(|one| path(one, context)).collect::<Result<Vec<_>, _>>()?.into()
            }
            Self::Listen => match text.trim().parse::<u16>() {
                Ok(port) => format!("{}:{port}", host_of(context.fallback)).into(),
                Err(_) => match address(&text, port)? {
                    // Kafka's way to say "all interfaces".
                    any if any.starts_with(':') => format!("0.0.0.0{any}").into(),
                    named => named.into(),
                },
            },
            // The broker fills in its id later.
            Self::Advertised if text.contains(['{', '}']) => template(&text, port).into(),
            Self::Advertised => match remote(&text, port) {
                Ok(address) => address.into(),
                // Whatever ends with a port has always let a node start.
                Err(error) if port_of(&text) != 0 && !host_of(&text).is_empty() => {
                    context.warnings.push(format!("{error}; clients will not be able to connect to it"));
                    text.into()
                }
                Err(error) => return Err(error),
            },
            Self::Addresses(port) => {
                let all: Vec<_> = raw.entries().iter().map(|one| remote(one, port)).collect();
                if let Some(Err(error)) = all.first().filter(|_| all.iter().all(Result::is_err)) {
                    return Err(error.clone());
                }
                // One that answers is enough, so a wrong one has never kept a node from starting.
                let wrong = all.iter().filter_map(|one| one.as_ref().err());
                context.warnings.extend(wrong.map(|error| format!("{error}; it is ignored")));
                all.into_iter().flatten().collect::<Vec<_>>().into()
            }
            Self::AddressesById(port) => {
                let mut table = figment::value::Dict::new();
                for entry in raw.entries() {
                    let (id, at) =
                        entry.split_once(['=', '@']).ok_or_else(|| found(&"expected ID=HOST:PORT,…"))?;
                    if table.insert(id.trim(), remote(at, port)?).is_some() {
                        return Err(found(&format!("id {id} is given twice")));
                    }
                }
                table.into()
            }
        })
    }
}

/// A value in TOML's syntax. Anything else is text, and so is a value with more than [`BRACKETS_MAX`] opening brackets.
pub(super) fn parse_value(text: &str) -> Value {
    if text.matches(['[', '{']).count() > BRACKETS_MAX {
        return text.into();
    }
    let Ok(value) = text.parse();
    value
}

/// A value that was read, for people.
pub(super) fn shown(value: &Value) -> String {
    match value {
        Value::Dict(_, table) => {
            table.iter().map(|(id, value)| format!("{id}={}", shown(value))).collect::<Vec<_>>().join(",")
        }
        other => Raw::of(other).map(|raw| raw.joined()).unwrap_or_default(),
    }
}

/// The host of `host:port`; an IPv6 address keeps its brackets.
#[must_use]
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

pub(super) fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
}

pub(super) fn address(text: &str, default_port: u16) -> Result<String, String> {
    // `$(POD_IP):9192` has no brackets where pods have IPv6 addresses.
    if let Some((host, port)) = text.trim().rsplit_once(':')
        && host.parse::<Ipv6Addr>().is_ok()
        && port.parse::<u16>().is_ok()
    {
        return Ok(format!("[{host}]:{port}"));
    }
    semel_model::input::address(text, default_port).map_err(|error| error.to_string())
}

/// An address with placeholders such as `{id}`.
pub(super) fn template(text: &str, default_port: u16) -> String {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    address(rest, default_port).unwrap_or_else(|_| {
        if rest.contains(':') { rest.to_owned() } else { format!("{rest}:{default_port}") }
    })
}

/// An address to connect to.
fn remote(text: &str, default_port: u16) -> Result<String, String> {
    let address = address(text, default_port)?;
    if address.starts_with(':') || text.trim().parse::<u16>().is_ok() {
        return Err(format!("{text:?} has no host: expected HOST or HOST:PORT"));
    }
    Ok(address)
}

fn path(text: &str, context: &mut Context<'_>) -> Result<String, String> {
    let exists = Path::new(text).exists();
    if text.starts_with('$') && !exists {
        context.warnings.push(format!("variables are not expanded: {text} is treated as a relative path"));
    }
    let Some(rest) = text.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/')) else {
        return Ok(text.to_owned());
    };
    if exists {
        // Earlier versions took `~` for a name, and the node's data is there.
        context.warnings.push(format!("./{text} exists, and is used instead of the home directory"));
        return Ok(format!("./{text}"));
    }
    let home =
        context.home.ok_or_else(|| format!("{text} begins with ~, and HOME is not set: write it in full"))?;
    Ok(format!("{home}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        for text in ["[".repeat(100_000), "{a=".repeat(100_000)] {
            assert_eq!(parse_value(&text).as_str(), Some(text.as_str()));
        }
        let deepest = "[".repeat(BRACKETS_MAX) + &"]".repeat(BRACKETS_MAX);
        assert!(parse_value(&deepest).as_array().is_some());
    }
}

//! The two formats of a configuration file.

use std::{fs::File, path::Path};

use figment::{
    providers::{Format as _, Toml},
    value::Dict,
};
use semel_model::input::Property;

use super::{ConfigError, Problem};

/// Far more than any configuration has; a device or a log segment that is named by mistake is not read whole.
const BYTES_MAX: u64 = 16 << 20;

pub(super) enum Contents {
    Toml(Dict),
    Properties(Vec<Property>),
}

/// TOML, unless its name ends in `.properties`.
pub(super) fn read(path: &Path) -> Result<Contents, ConfigError> {
    let bytes = bytes(path)?;
    if !path.extension().is_some_and(|its| its.eq_ignore_ascii_case("properties")) {
        return toml(path, &text(path, &bytes)?).map(Contents::Toml);
    }
    let properties = semel_model::input::properties(&bytes);
    properties.map(Contents::Properties).map_err(|error| invalid(path, error.to_string()))
}

pub(super) fn bytes(path: &Path) -> Result<Vec<u8>, ConfigError> {
    let read = File::open(path).and_then(|file| semel_model::input::read_bytes(file, BYTES_MAX));
    read.map_err(|cause| ConfigError::Read { path: path.to_owned(), cause })
}

pub(super) fn text(path: &Path, bytes: &[u8]) -> Result<String, ConfigError> {
    semel_model::input::decode(bytes).map_err(|error| invalid(path, error.to_string()))
}

fn toml(path: &Path, text: &str) -> Result<Dict, ConfigError> {
    Toml::from_str(text).or_else(|_| {
        let text = with_quoted_settings(text);
        Toml::from_str(&text).map_err(|error| {
            // The error's own text quotes the line, which may hold a password.
            let at = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            let cause = error.message().replace('\n', ", ");
            invalid(
                path,
                format!("line {line} is not TOML: {cause} (text, such as \"30d\", needs straight quotes; the name of a Kafka properties file must end in .properties)"),
            )
        })
    })
}

/// To TOML, an unquoted `max.connections` is a value and `max.connections.per.ip` needs it to be a table.
fn with_quoted_settings(text: &str) -> String {
    let mut is_settings = false;
    let quote = |line: &str| {
        if let Some(header) = line.trim_start().strip_prefix('[') {
            is_settings = header.split(']').next().is_some_and(|name| name.trim() == "settings");
        }
        let is_bare = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        match line.split_once('=') {
            Some((name, value)) if is_settings && name.contains('.') && is_bare(name.trim()) => {
                format!("\"{}\" ={value}\n", name.trim())
            }
            _ => format!("{line}\n"),
        }
    };
    text.lines().map(quote).collect()
}

fn invalid(path: &Path, message: String) -> ConfigError {
    ConfigError::Invalid(vec![Problem {
        source: Some(path.display().to_string()),
        key: String::new(),
        message,
    }])
}

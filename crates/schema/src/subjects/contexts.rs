//! Contexts. Each is a registry of its own inside the topic, with its own subjects and ids.
//!
//! A context is known by its prefix, such as `:.eu:`, which is empty for the default one. Inside its state, subjects have no prefix.

use crate::subjects::{
    NAME_BYTES_MAX,
    error::{Error, Result},
};

/// A subject's context as a prefix, and its name there.
pub fn split_context(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |at| at + 3);
    let (prefix, name) = subject.split_at(end);
    (if prefix == ":.:" { "" } else { prefix }, name)
}

/// The subject that a reference means in a schema of the subject `parent`.
pub fn qualify(subject: &str, parent: &str) -> String {
    match split_context(subject) {
        ("", name) => [split_context(parent).0, name].concat(),
        _ => subject.to_owned(),
    }
}

/// Takes the context off a name in a request. It is `None` if the name has none.
pub(crate) fn take(subject: &str) -> Result<(Option<String>, &str)> {
    let Some(rest) = subject.strip_prefix(":.") else { return Ok((None, subject)) };
    let (context, name) = rest.split_once(':').unwrap_or((rest, ""));
    Ok((Some(prefix_of(context)?), name))
}

/// Of `eu`, `.eu` or `:.eu:`.
pub(crate) fn prefix_of(context: &str) -> Result<String> {
    let name = context.trim_matches(':');
    match name.strip_prefix('.').unwrap_or(name) {
        "" => Ok(String::new()),
        "__GLOBAL" => Err(Error::Unsupported("the context .__GLOBAL".into())),
        name if name.len() > NAME_BYTES_MAX || name.contains(|one: char| one == ':' || one.is_control()) => {
            Err(Error::InvalidSubject(format!("'{name:.40}' is not a valid name for a context")))
        }
        name => Ok(format!(":.{name}:")),
    }
}

/// `.eu` for `:.eu:`.
pub(crate) fn name_of(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

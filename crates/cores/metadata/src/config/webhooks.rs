//! The settings that say what a topic takes from a request to the HTTP API.

use super::split_list;

const ENTRIES_MAX: usize = 32;
/// Of all pointers together. Each level reads the body once more.
const LEVELS_MAX: usize = 32;

/// An entry of `semel.http.idempotency.key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource<'a> {
    /// `header:NAME`.
    Header(&'a str),
    /// `json:POINTER`, as in RFC 6901.
    Json(&'a str),
}

impl<'a> KeySource<'a> {
    /// `None` for any other text.
    #[must_use]
    pub fn parse(entry: &'a str) -> Option<Self> {
        match entry.split_once(':')? {
            ("header", name) if is_header_name(name) => Some(Self::Header(name)),
            ("json", pointer) if pointer.starts_with('/') => Some(Self::Json(pointer)),
            _ => None,
        }
    }
}

/// Whether a header may hold a secret that can be used again. A signature is valid for one body only.
#[must_use]
pub fn is_credential(name: &str) -> bool {
    const WORDS: [&str; 10] = [
        "authorization",
        "auth",
        "cookie",
        "token",
        "secret",
        "password",
        "apikey",
        "jwt",
        "credential",
        "credentials",
    ];
    let name = name.to_ascii_lowercase().replace('_', "-");
    name.contains("api-key")
        || name.contains("access-key")
        || name.split('-').any(|word| WORDS.contains(&word))
}

/// Whether an entry of `semel.http.headers` keeps this header.
#[must_use]
pub fn keeps(entry: &str, name: &str) -> bool {
    let matches = match entry.strip_suffix('*') {
        Some(prefix) => name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix)),
        None => name.eq_ignore_ascii_case(entry),
    };
    matches && !is_credential(name)
}

/// Whether the pointers of `semel.http.idempotency.key` are past their limit.
#[must_use]
pub fn has_too_many_levels(setting: &str) -> bool {
    setting.matches('/').count() > LEVELS_MAX
}

/// Checks `semel.http.idempotency.key`. Errors: what it must be.
pub(super) fn check_key(value: &str) -> Result<(), String> {
    if has_too_many_levels(value) {
        return Err(format!("must have at most {LEVELS_MAX} levels in all of its JSON pointers"));
    }
    check_each(value, |entry| match KeySource::parse(entry) {
        Some(KeySource::Header(name)) => refuse_credential(name),
        Some(KeySource::Json(_)) => Ok(()),
        None => {
            Err("must list header:NAME or json:POINTER, such as header:X-GitHub-Delivery or json:/id"
                .to_owned())
        }
    })
}

/// Checks `semel.http.headers`. Errors: what it must be.
pub(super) fn check_headers(value: &str) -> Result<(), String> {
    check_each(value, |entry| match entry.strip_suffix('*').unwrap_or(entry) {
        name if is_header_name(name) => refuse_credential(name),
        _ => {
            Err("must list names of headers, or their beginnings, such as Stripe-Signature or ce-*"
                .to_owned())
        }
    })
}

fn check_each(value: &str, check: impl Fn(&str) -> Result<(), String>) -> Result<(), String> {
    if split_list(value).count() > ENTRIES_MAX {
        return Err(format!("must have at most {ENTRIES_MAX} entries"));
    }
    split_list(value).try_for_each(check)
}

fn refuse_credential(name: &str) -> Result<(), String> {
    if is_credential(name) {
        Err(format!("must not name {name}, which may hold a credential"))
    } else {
        Ok(())
    }
}

fn is_header_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

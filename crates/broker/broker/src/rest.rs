//! The configuration of the HTTP API, which a broker serves only if it is given a listener.

pub use semel_broker_messaging::rest::{DEFAULT_PORT, RestConfig, RestListener};
use semel_node::config::{Key, Kind, Sources};

const LISTEN: &str = "rest.listen";
const ALLOWED_HOSTS: &str = "rest.allowed-hosts";
const ALLOWED_ORIGINS: &str = "rest.allowed-origins";

/// The keys of [`RestConfig`].
#[must_use]
pub fn keys() -> [Key; 3] {
    [
        // `Kind::Listen` needs a default, and a default would turn the listener on.
        Key::new(LISTEN, Kind::Text),
        Key::new(ALLOWED_HOSTS, Kind::Addresses(DEFAULT_PORT)),
        // The only kind of list that keeps a URL as it is. `RestConfig` checks the entries.
        Key::new(ALLOWED_ORIGINS, Kind::Paths),
    ]
}

/// Applies `--rest`, and completes the address. A bare port is on `host`.
pub fn settle_address(sources: &mut Sources, flag: Option<&str>, host: &str) {
    sources.set_flag(LISTEN, "--rest", flag);
    let Some((text, origin)) = sources.value(LISTEN).zip(sources.origin(LISTEN).cloned()) else { return };
    let text = match text.trim() {
        "" => return sources.unset(LISTEN),
        port if port.bytes().all(|byte| byte.is_ascii_digit()) => format!("{host}:{port}"),
        port if port.rfind(':') == Some(0) => format!("0.0.0.0{port}"),
        address => address.to_owned(),
    };
    match semel_model::input::address(&text, DEFAULT_PORT) {
        Ok(address) => sources.set(LISTEN, &address, origin),
        Err(error) => sources.refuse(&origin, LISTEN, error.to_string()),
    }
}

/// Drops the other keys with a warning if the listener is off.
pub(crate) fn ignore_keys_without_listener(sources: &mut Sources) {
    if sources.origin(LISTEN).is_none() {
        for key in [ALLOWED_HOSTS, ALLOWED_ORIGINS] {
            sources.ignore(key, "rest.listen is not set");
        }
    }
}

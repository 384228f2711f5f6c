//! Network addresses.

use std::net::Ipv6Addr;

/// Text that is no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an address: expected HOST or HOST:PORT, with an IPv6 address in brackets")]
pub struct AddressError {
    text: String,
}

/// `host:port` from `host`, `host:port`, `[::1]:port` or `::1`. A scheme such as `PLAINTEXT://` or `http://` is dropped, and the
/// host may be empty, as in Kafka's `:9092`.
pub fn address(text: &str, default_port: u16) -> Result<String, AddressError> {
    let wrong = || AddressError { text: text.to_owned() };
    let rest = text.trim();
    let rest = rest.split_once("://").map_or(rest, |(_, rest)| rest).trim_end_matches('/');
    if rest.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{rest}]:{default_port}"));
    }
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse::<u16>().map_err(|_| wrong())?),
        None => (rest, default_port),
    };
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_foreign = |c: char| c.is_whitespace() || c.is_control() || "/,@".contains(c);
    if rest.is_empty() || host.contains(is_foreign) || !is_bracketed && host.contains([':', '[', ']']) {
        return Err(wrong());
    }
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (text, expected) in [
            ("localhost", "localhost:9190"),
            (" h:1 ", "h:1"),
            ("PLAINTEXT://h:9092", "h:9092"),
            ("PLAINTEXT://:9092", ":9092"),
            ("http://h/", "h:9190"),
            ("::1", "[::1]:9190"),
            ("[::1]", "[::1]:9190"),
            ("[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(address(text, 9190).as_deref(), Ok(expected), "{text}");
        }
        for wrong in ["", "h:", "h:70000", "h:1:2", "a b:1", "a:1,b:2", "h/path"] {
            assert!(address(wrong, 9190).is_err(), "{wrong}");
        }
    }
}

//! libpq's connection strings and files, and the messages that start a PostgreSQL session. Nothing here connects.

#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/hosts.rs"]
mod hosts;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/login.rs"]
mod login;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/message.rs"]
mod message;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/parameters.rs"]
mod parameters;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/password_file.rs"]
mod password_file;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/service_file.rs"]
mod service_file;
#[allow(dead_code)]
#[path = "../../../crates/sql/src/postgres/syntax.rs"]
mod syntax;

use std::{io::Cursor, path::Path};

use futures::FutureExt as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use self::{
    connection::Connection,
    hosts::Host,
    login::{LoginOptions, Startup},
    message::Message,
    parameters::{Parameters, is_keyword},
};
use crate::{
    Check,
    input::{fields, text, texts},
    stand_ins::{channel_binding, invalid},
};

pub(crate) const CHECKS: &[Check] =
    &[connection_string, uri_parts, passwords, services, server_message, startup_message];

fn connection_string(data: &[u8]) -> Option<()> {
    let source = text(data)?;
    // Keeps the machine's own service files out of the result.
    let environment = |name: &str| (name == "PGSYSCONFDIR").then(|| "/dev/null".to_owned());
    let parsed = syntax::parse_unambiguous(source).ok();
    if let Some(Ok(resolved)) = parsed.as_ref().map(|parsed| Parameters::resolve(parsed, &environment)) {
        for keyword in resolved.keywords() {
            assert!(is_keyword(keyword));
            assert!(resolved.get(keyword).is_some_and(|value| !value.contains('\0')));
        }
    }
    let parsed = parsed?;
    let known: Vec<_> = parsed.pairs().filter(|(name, _)| is_keyword(name)).chain([("port", "1")]).collect();
    let quoted: Vec<_> =
        known.iter().map(|(name, value)| format!("{name}='{}'", escape(value, '\''))).collect();
    let again = syntax::parse(&quoted.join(" ")).expect("quoted pairs are valid");
    assert_eq!(again.pairs().collect::<Vec<_>>(), known);
    Some(())
}

/// A user, a password, a database and options: percent-encoded, each arrives in its own parameter.
fn uri_parts(data: &[u8]) -> Option<()> {
    let parts = texts(data)?;
    let [user, password, database, options] = parts.map(|part| utf8_percent_encode(part, NON_ALPHANUMERIC));
    let uri = format!("postgresql://{user}:{password}@db/{database}?options={options}");
    let parsed = syntax::parse(&uri).expect("the URI is valid");
    for pair in ["user", "password", "dbname", "options"].into_iter().zip(parts).chain([("host", "db")]) {
        assert!(parsed.pairs().any(|found| found == pair), "{pair:?} is lost");
    }
    Some(())
}

/// A user, a password, and a password file.
fn passwords(data: &[u8]) -> Option<()> {
    let [user, password, file] = texts(data)?;
    let key = ["db", "5432", "shop", user].map(|field| vec![field.to_owned()]);
    let find = |file: &str| password_file::search(file.as_bytes(), &key);
    let line = format!("db:*:shop:{}:{}", escape(user, ':'), escape(password, ':'));
    if !line.contains(['\r', '\n']) {
        assert_eq!(find(&format!("{line}\n{file}")), Some(password.into()));
    }
    let found = find(file);
    found.map(drop)
}

fn services(data: &[u8]) -> Option<()> {
    let parse = |bytes: &[u8]| service_file::parse(bytes, Path::new("services"), "shop").ok().flatten();
    let pairs = parse(data)?;
    assert!(pairs.iter().all(|(name, _)| is_keyword(name) && name != "service"));
    let lines: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(parse(format!("[shop]\n{}", lines.join("\n")).as_bytes()), Some(pairs));
    Some(())
}

fn server_message(data: &[u8]) -> Option<()> {
    let message = Message::read(&mut Cursor::new(data.to_vec())).now_or_never()?.ok()?;
    assert!(data.starts_with(&message.encode()));
    assert_eq!(Message::error(&message.sqlstate(), &message.error_text()).error_text(), message.error_text());
    Some(())
}

fn startup_message(data: &[u8]) -> Option<()> {
    let read = |bytes: Vec<u8>| {
        let mut parameters = message::read_startup(&mut Cursor::new(bytes)).now_or_never()?.ok()?;
        parameters.retain(|name, value| !name.is_empty() && !value.is_empty());
        Some(parameters)
    };
    let (parameters, mut written) = (read(data.to_vec())?, Cursor::new(Vec::new()));
    message::write_startup(&mut written, &parameters).now_or_never()?.ok()?;
    assert_eq!(read(written.into_inner()), Some(parameters));
    Some(())
}

/// The values of `host`, `hostaddr` and `port`.
pub(crate) fn host_list(data: &[u8]) -> Option<()> {
    let [names, addresses, ports] = texts(data)?.map(|list| escape(list, '\''));
    let hosts =
        Host::read_all(&resolve(&format!("host='{names}' hostaddr='{addresses}' port='{ports}'"))?).ok()?;
    assert_eq!(hosts.len(), names.split(',').count().max(addresses.split(',').count()));
    assert!(hosts.iter().all(|host| host.port > 0));
    Some(())
}

/// The value of `require_auth`, and the server's messages.
pub(crate) fn login_exchange(data: &[u8]) -> Option<()> {
    let [methods, messages] = fields(data);
    let methods = escape(text(methods)?, '\'');
    let parameters = resolve(&format!("host=db require_auth='{methods}'"))?;
    let (options, hosts) = (LoginOptions::read(&parameters).ok()?, Host::read_all(&parameters).ok()?);
    let stream = Box::new(tokio::io::join(Cursor::new(messages.to_vec()), tokio::io::sink()));
    let mut connection = Connection { stream, certificate: None };
    let startup = Startup { parameters: [("user".into(), "ann".into())].into(), password: "secret".into() };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime can be built");
    runtime.block_on(options.log_in(&mut connection, &hosts[0], &startup)).ok()?;
    assert_ne!(methods, "scram-sha-256", "a server that knows neither nonce nor password is accepted");
    Some(())
}

fn resolve(source: &str) -> Option<Parameters> {
    Parameters::resolve(&syntax::parse(source).ok()?, &|_: &str| None).ok()
}

fn escape(text: &str, delimiter: char) -> String {
    text.replace('\\', r"\\").replace(delimiter, &format!(r"\{delimiter}"))
}

/// A stand-in for the connection to a server. It is here because `Message` is private to this module.
mod connection {
    use super::message::{Message, Stream};
    pub(super) use crate::stand_ins::ConnectError;

    pub(super) struct Connection {
        pub(super) stream: Box<dyn Stream>,
        pub(super) certificate: Option<Vec<u8>>,
    }

    impl Connection {
        pub(super) async fn receive(&mut self) -> Result<Message, ConnectError> {
            Ok(Message::read(&mut self.stream).await?)
        }
    }
}

//! What operators write: a role's configuration, PEM and ACL files, and arguments. Nothing here connects.

#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/acl/file.rs"]
mod acl_file;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker/src/advertised.rs"]
mod advertised;
#[allow(dead_code)]
#[path = "../../../crates/tools/offline/src/restore/flags.rs"]
mod backup_flags;
#[allow(dead_code, unreachable_pub, unused_imports)]
#[path = "../../../crates/chassis/node/src/config/mod.rs"]
mod config;
#[allow(dead_code)]
#[path = "../../../crates/chassis/runtime/src/telemetry/directives.rs"]
mod directives;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/tools/cli/src/flags.rs"]
mod flags;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-ops/src/authn/jwks/source.rs"]
mod jwks;
#[allow(dead_code)]
#[path = "../../../crates/tools/offline/src/restore/plan/layout.rs"]
pub(crate) mod layout;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-mirror/src/kafka_client/credentials/pem.rs"]
mod pem;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/tools/cli/src/position/syntax.rs"]
mod position;
#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/schema/reference.rs"]
mod reference;
#[allow(dead_code)]
#[path = "../../../crates/tools/cli/src/acl/rule.rs"]
mod rule;

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
};

use semel_tls::PemFile;
use serde_json::Value;

use self::{
    config::{Key, Kind, Sources, Topology},
    layout::{NewBroker, Node},
    position::Position,
};
use crate::{
    Check,
    input::{text, texts},
    output::Io,
    postgres,
    stand_ins::change,
};

pub(crate) const CHECKS: &[Check] = &[
    role_file,
    role_variables,
    placeholders,
    log_filter,
    key_set_url,
    pem_file,
    acls,
    cli_argument,
    backup_argument,
    postgres::host_list,
];

/// TOML or properties.
fn role_file(data: &[u8]) -> Option<()> {
    with_file(data, |path| {
        let properties = path.with_extension("properties");
        let as_toml = load_role(Some(path), &[]);
        std::fs::rename(path, &properties).expect("the file can be renamed");
        let loaded = as_toml.or(load_role(Some(&properties), &[]));
        _ = std::fs::remove_file(properties);
        loaded
    })
}

/// Lines of `NAME=VALUE`, without `SEMEL_`.
fn role_variables(data: &[u8]) -> Option<()> {
    let pairs = text(data)?.lines().filter_map(|line| line.split_once('='));
    load_role(
        None,
        &pairs.map(|(name, value)| (format!("SEMEL_{name}"), value.to_owned())).collect::<Vec<_>>(),
    )
}

fn placeholders(data: &[u8]) -> Option<()> {
    let template = text(data)?;
    let address = advertised::addressed(template, 7);
    assert!(template.contains("id}") || address == template);
    Some(())
}

fn log_filter(data: &[u8]) -> Option<()> {
    let (meant, _) = directives::with_a_level(text(data)?);
    assert!(!directives::directives(&meant).is_empty());
    assert_eq!(directives::with_a_level(&meant), (meant, None));
    Some(())
}

fn key_set_url(data: &[u8]) -> Option<()> {
    let source = jwks::Source::parse(text(data)?, None).ok()?;
    match &source {
        jwks::Source::File(path) => assert!(path.is_absolute()),
        jwks::Source::Http(_) => assert!(!source.to_string().contains('?'), "the query may hold a secret"),
    }
    Some(())
}

fn pem_file(data: &[u8]) -> Option<()> {
    let file = with_file(data, PemFile::read).ok()?;
    assert_eq!(file.is_mended(), file.bytes() != data);
    let (certificates, key) = (file.certificates("file"), file.private_key("file"));
    pem::sections(&String::from_utf8_lossy(data))?;
    (certificates.is_ok() || key.is_ok()).then_some(())
}

/// A principal or nothing, and an ACL file.
fn acls(data: &[u8]) -> Option<()> {
    let [only, file] = texts(data)?;
    let only = rule::principal(only).ok();
    let read = |file: String| acl_file::read(Path::new("-"), only.as_deref(), &mut Io(file)).ok();
    let change = read(file.to_owned())?;
    if let Some(only) = &only {
        assert!(change.create.iter().all(|acl| acl.principal == *only));
        assert!(change.delete.iter().all(|filter| filter.principal.as_ref() == Some(only)));
    }
    let listed: Value = change.create.iter().map(rule::json).collect();
    assert_eq!(read(listed.to_string()).map(|again| again.create), Some(change.create));
    Some(())
}

fn cli_argument(data: &[u8]) -> Option<()> {
    let word = text(data)?;
    let properties = [
        word.parse().ok().map(|position| !matches!(position, Position::Last(..0) | Position::Ago(..0))),
        flags::any_seconds(word).ok().map(|seconds| seconds <= flags::CENTURY_SECONDS),
        flags::millis(1..=9000)(word).ok().map(|millis| (1..=9000).contains(&millis)),
        flags::bytes(9000)(word).ok().map(|bytes| (1..=9000).contains(&bytes)),
        flags::byte_rate(word).ok().map(|rate| rate > 0),
        flags::assignment(word).ok().map(|(partition, brokers)| partition >= 0 && !brokers.is_empty()),
        reference::reference(word).ok().map(|(name, ..)| !name.is_empty()),
    ];
    all_hold(&properties)
}

fn backup_argument(data: &[u8]) -> Option<()> {
    let word = text(data)?;
    all_hold(&[
        word.parse().ok().map(|node: Node| node.to_string().parse() == Ok(node)),
        word.parse().ok().map(|broker: NewBroker| broker.to_string().parse() == Ok(broker)),
        backup_flags::setting(word).ok().map(|(name, value)| format!("{name}={value}") == word),
        backup_flags::position(word).ok().map(|(topic, ..)| word.starts_with(&topic)),
        backup_flags::name(word).ok().map(|name| !name.contains(['/', '.'])),
    ])
}

/// Each entry is a parser's property, or `None` if that parser refused the input.
fn all_hold(properties: &[Option<bool>]) -> Option<()> {
    assert!(!properties.contains(&Some(false)), "{properties:?}");
    properties.contains(&Some(true)).then_some(())
}

/// Loads a key of every kind, once with a broker's listeners and once with a controller's.
fn load_role(path: Option<&Path>, variables: &[(String, String)]) -> Option<()> {
    let [broker, controller] = [true, false].map(|is_broker| {
        let keys = vec![
            Key::new("node-id", Kind::Integer),
            Key::new("log-dirs", Kind::Paths),
            Key::new("controllers", Kind::Addresses(9191)),
            Key::new("voters", Kind::AddressesById(9191)),
            Key::new("enabled", Kind::Boolean),
            Key::new("tick-ms", Kind::Millis),
            Key::new("stop-seconds", Kind::Seconds),
            Key::new("kafka.listen", Kind::Listen).or("0.0.0.0:9092"),
            Key::new("kafka.advertised", Kind::Advertised),
            Key::new("grpc.listen", Kind::Listen).or("0.0.0.0:9190"),
            Key::new("grpc.advertised", Kind::Advertised),
            Key::new("http.listen", Kind::Listen).or("0.0.0.0:9290"),
        ];
        let mut sources = Sources::read(keys, path, variables.iter().cloned()).ok()?;
        let topology = Topology::take(&mut sources);
        if is_broker {
            topology.offer_controllers(&mut sources);
            topology.listeners.offer_kafka(&mut sources, false);
            topology.listeners.derive_grpc_hosts(&mut sources);
        } else {
            topology.listeners.offer_controller(&mut sources);
        }
        topology.listeners.secure_grpc(&mut sources, false);
        sources.finish::<Value>().ok().map(drop)
    });
    broker.or(controller)
}

/// Runs a parser that only takes a path.
fn with_file<T>(data: &[u8], read: impl FnOnce(&Path) -> T) -> T {
    let name = format!("semel-fuzz-{}-{:?}", std::process::id(), std::thread::current().id());
    let path = std::env::temp_dir().join(name);
    // A failed input leaves its file behind.
    _ = fs::remove_file(&path);
    File::create_new(&path).and_then(|mut file| file.write_all(data)).expect("the file can be written");
    let result = read(&path);
    _ = fs::remove_file(&path);
    result
}

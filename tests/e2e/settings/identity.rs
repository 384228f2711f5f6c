//! Settings that say who and where a broker is.

use std::fs;
use std::net::SocketAddr;

use anyhow::Result;
use semel_kafka_wire::messages as m;
use semel_tests::cluster::Cluster;
use semel_tests::node::{Process, free_port};
use semel_tests::programs::Programs;
use semel_tests::typed::Client;
use semel_tests::wire;

use super::cases::{each, same};

/// The file has none of Semel's own keys for these, which would win.
#[test]
fn semel_takes_a_brokers_identity_from_kafkas_names() -> Result<()> {
    let cluster = Cluster::of(1, 0, &[])?;
    each(&[("node.id", 0), ("broker.id", 7)], |(id_name, id)| {
        let (port, advertised, log_dir) = (free_port()?, free_port()?, cluster.path(&format!("log{id}")));
        let settings = [
            (id_name, id.to_string()),
            ("broker.rack", format!("rack{id}")),
            ("listeners", format!("PLAINTEXT://127.0.0.1:{port}")),
            ("advertised.listeners", format!("PLAINTEXT://localhost:{advertised}")),
            ("log.dirs", log_dir.display().to_string()),
        ];
        let text = format!(
            "controllers = [\"{}\"]\n[grpc]\nlisten = \"127.0.0.1:0\"\n[http]\nlisten = \"127.0.0.1:0\"\n[settings]\n{}",
            cluster.controller_address(0),
            settings.map(|(name, value)| format!("{name:?} = {value:?}\n")).concat(),
        );
        let file = cluster.path(&format!("broker{id}.toml"));
        fs::write(&file, text)?;
        let mut command = Programs::default().command("semel-broker")?;
        command.arg("--config").arg(&file);
        let mut broker = Process::spawn("semel-broker", command, &file.with_extension("log"))?;
        broker.line("the ready line", wire::LIMIT, |line| {
            line.starts_with("semel-broker ready ").then_some(())
        })?;

        let mut client = Client::open(SocketAddr::from(([127, 0, 0, 1], port)))?;
        let brokers = client.ask(12, m::MetadataRequest::default())?.brokers;
        let own = brokers.iter().find(|broker| broker.node_id == id);
        let told = own.map(|own| (&*own.host, own.port, own.rack.as_deref()));
        same(told, Some(("localhost", advertised.into(), Some(&format!("rack{id}")))))?;
        same(log_dir.join("meta.properties").is_file(), true)
    })
}

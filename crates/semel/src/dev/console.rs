//! The console of `semel dev`. It is on loopback unless `--console` says otherwise, wherever the other listeners are.

use std::net::SocketAddr;

use semel_console::{Config, Console, DEFAULT_PORT, Logins, StartError, Upstream};
use semel_node::{config::host_of, identity::node};

use super::{Node, local};

/// The console at the address that was asked for.
pub(super) async fn at(listen: &str, node: &Node, grpc: SocketAddr) -> Result<Console, StartError> {
    Console::bind(config(listen.to_owned(), node, grpc)).await
}

/// The console on loopback. It never keeps the node from starting.
pub(super) async fn by_default(node: &Node, grpc: SocketAddr) -> Option<Console> {
    if needs_certificate(node) {
        tracing::info!(
            "the console is disabled because it would admit users without a certificate; --console HOST:PORT starts it"
        );
        return None;
    }
    let port = if node.grpc.listen.ends_with(":0") { 0 } else { DEFAULT_PORT };
    let bound = Console::bind_or_any_port(config(format!("127.0.0.1:{port}"), node, grpc)).await;
    bound.inspect_err(|error| tracing::warn!(error = semel_model::causes::one_line(error), "no console")).ok()
}

/// Whether nothing but a client certificate keeps others out of gRPC.
fn needs_certificate(node: &Node) -> bool {
    node.tls.is_some() && !node::own().is_closed()
}

fn config(listen: String, node: &Node, grpc: SocketAddr) -> Config {
    let upstream = Upstream { servers: vec![local(grpc)], tls: node.tls.clone(), is_single_node: true };
    let advertised = node.grpc.advertised.as_deref().map(host_of).filter(|host| !host.contains(':'));
    Config {
        allowed_hosts: advertised.into_iter().map(str::to_owned).collect(),
        https_dir: node.tls.as_ref().map(|tls| tls.dir.clone()),
        logins: if needs_certificate(node) { Logins::None } else { Logins::Auto },
        ..Config::new(upstream, listen)
    }
}

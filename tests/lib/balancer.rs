//! A TCP load balancer, as a Kubernetes Service is one: each connection goes to the next server that accepts it.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::Result;

/// Starts one for the rest of the process, and gives its address.
///
/// # Errors
/// There is no port or no thread for it.
pub fn start(servers: Vec<SocketAddr>) -> Result<SocketAddr> {
    start_slow(servers, Duration::ZERO)
}

/// [`start`], where each connection carries nothing until `delay` has passed.
///
/// # Errors
/// There is no port or no thread for it.
pub fn start_slow(servers: Vec<SocketAddr>, delay: Duration) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::Builder::new().name("balancer".into()).spawn(move || {
        for (turn, client) in listener.incoming().flatten().enumerate() {
            let mut in_turn = servers.iter().cycle().skip(turn % servers.len()).take(servers.len());
            if let Some(server) = in_turn.find_map(|server| TcpStream::connect(server).ok()) {
                // The client sees a failure here as a closed connection.
                drop(carry(&client, &server, delay).and_then(|()| carry(&server, &client, delay)));
            }
        }
    })?;
    Ok(address)
}

fn carry(from: &TcpStream, to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    thread::Builder::new().name("balanced connection".into()).spawn(move || {
        thread::sleep(delay);
        drop(io::copy(&mut from, &mut to));
        drop(to.shutdown(Shutdown::Both));
    })?;
    Ok(())
}

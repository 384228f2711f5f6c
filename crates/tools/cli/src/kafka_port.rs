//! Recognizing a Kafka port that was given where the gRPC port belongs.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::{
    failure::Failure,
    global::{BROKER_PORT, Global},
};

/// An ApiVersions v0 request, which needs no login: size, API key, version, correlation id and an empty client id.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0port\0\0";
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Replaces a failure to connect with a more specific one if a bootstrap address responds to the Kafka protocol.
pub(crate) async fn diagnose(failure: Failure, global: &Global) -> Failure {
    let Failure::Client(semel_client::Error::Unreachable { .. }) = &failure else { return failure };
    for address in global.servers().unwrap_or_default() {
        if let Ok(Ok(true)) = timeout(PROBE_TIMEOUT, is_kafka(&address)).await {
            let host = address.rsplit_once(':').map_or("HOST", |(host, _)| host);
            return Failure::advised(
                format!("{address} is a Kafka port, but semel connects over gRPC"),
                format!("use the broker's gRPC port, by default --server {host}:{BROKER_PORT}"),
            );
        }
    }
    failure
}

async fn is_kafka(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(API_VERSIONS).await?;
    let mut header = [0; 8];
    stream.read_exact(&mut header).await?;
    Ok(header.ends_with(b"port"))
}

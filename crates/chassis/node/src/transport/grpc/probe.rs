//! Every process tells other nodes that it runs, and a health check when its certificates expire and what it leaves open.

use std::{collections::BTreeMap, time::Duration};

use semel_proto::{
    availability_v1::{PingRequest, PingResponse, ping_service_server::PingService},
    internal::v1::{
        ProbeProcessRequest, ProbeProcessResponse, probe_process_response::Certificate,
        process_probe_service_server::ProcessProbeService,
    },
};
use tokio::{sync::Mutex, time::Instant};
use tonic::{Request, Response, Status};

use crate::identity::tls::{self, Tls};

/// Every broker asks every few seconds; the files are read once for all of them.
const CACHED_FOR: Duration = Duration::from_secs(1);

static CACHED: Mutex<Option<(Instant, ProbeProcessResponse)>> = Mutex::const_new(None);

pub(super) struct ProcessProbe;

#[tonic::async_trait]
impl ProcessProbeService for ProcessProbe {
    async fn probe_process(
        &self,
        _: Request<ProbeProcessRequest>,
    ) -> Result<Response<ProbeProcessResponse>, Status> {
        Ok(Response::new(probe_process().await?))
    }
}

#[tonic::async_trait]
impl PingService for ProcessProbe {
    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        // The caller must tell an overloaded machine from a slow link.
        let due = Instant::now() + Duration::from_millis(1);
        tokio::time::sleep_until(due).await;
        let scheduling_delay_ms = u32::try_from(due.elapsed().as_millis()).unwrap_or(u32::MAX);
        Ok(Response::new(PingResponse { scheduling_delay_ms }))
    }
}

/// This process's response to a probe. Errors: the runtime is shutting down.
pub async fn probe_process() -> Result<ProbeProcessResponse, Status> {
    let (has_logins, open_listeners) = crate::exposure::undeclared();
    Ok(ProbeProcessResponse { has_logins, open_listeners, ..probe_certificates().await? })
}

async fn probe_certificates() -> Result<ProbeProcessResponse, Status> {
    let all = tls::all();
    if all.is_empty() {
        return Ok(ProbeProcessResponse::default());
    }
    // The guard moves to the blocking thread, so that a file that hangs takes one thread and not one for each call.
    let (mut cached, now) = (CACHED.lock().await, Instant::now());
    let read = tokio::task::spawn_blocking(move || {
        cached.take_if(|(at, _)| now >= *at + CACHED_FOR);
        cached.get_or_insert_with(|| (now, read_certificates(&all))).1.clone()
    });
    read.await.map_err(|error| Status::unavailable(error.to_string()))
}

fn read_certificates(all: &[Tls]) -> ProbeProcessResponse {
    let (mut ends, mut errors) = (BTreeMap::new(), Vec::new());
    for tls in all {
        match tls.expiries() {
            Ok(expiries) => ends.extend(expiries.map(|expiry| (expiry.path, expiry.not_after))),
            Err(error) => errors.push(error.to_string()),
        }
    }
    let certificates = ends.into_iter().rev().map(|(path, not_after)| Certificate {
        path: path.display().to_string(),
        not_after_ms: i64::try_from(not_after.as_millis()).unwrap_or(i64::MAX),
    });
    ProbeProcessResponse {
        certificates: certificates.collect(),
        certificate_error: errors.join("; "),
        ..Default::default()
    }
}

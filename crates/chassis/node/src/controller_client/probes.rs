//! Sends a node's [probes](semel_metadata::probes), and tells the controller who does not answer.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Fuse},
    stream::FuturesUnordered,
};
use semel_metadata::{
    ClusterImage,
    probes::{Peer, Probes, ROUNDS_PER_SESSION, Serving, interval},
};
use semel_proto::availability_v1::{
    PingRequest, ReportLinksRequest, availability_service_client::AvailabilityServiceClient,
    ping_service_client::PingServiceClient,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use super::{ControllerClient, Repeat};
use crate::transport::grpc::{Channel, ChannelPool};

/// A node as it is now: its metadata, its identity, and a count that changes while it serves clients.
pub type Prober = Box<dyn Fn() -> (ClusterImage, Peer, u64) + Send>;

/// Probes until it is dropped. `silent` has the peers that are unreachable.
pub fn probe_peers(
    controllers: ControllerClient,
    prober: Prober,
    silent: watch::Sender<Vec<Peer>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Of its own, so that a probe does not queue behind records.
        let (channels, mut probes) = (ChannelPool::default(), Probes::default());
        let mut pings = FuturesUnordered::new();
        let mut reporting = Box::pin(Fuse::terminated());
        let (mut next_round, mut own_delay) = (Instant::now(), Duration::ZERO);
        loop {
            tokio::select! {
                biased;
                Some((peer, address, response)) = pings.next() => {
                    let address: Arc<str> = address;
                    if let Some((took, scheduling_delay)) = response {
                        probes.responded(peer, took, own_delay.max(scheduling_delay));
                    } else {
                        probes.failed(peer);
                        // A connection that has lost packets backs off, and would hide that the link works again.
                        channels.retain(|other| other != &*address);
                    }
                }
                () = &mut reporting => {}
                () = sleep_until(next_round) => {
                    let (image, me, traffic) = prober();
                    let (round, interval) = (probes.round(&image, me, traffic), interval(&image));
                    let now = Instant::now();
                    (own_delay, next_round) = (now - next_round, now + interval);
                    let addresses: BTreeSet<&str> = Serving::all(&image).map(|one| &**one.address).collect();
                    channels.retain(|address| addresses.contains(address));
                    for (peer, address) in round.probes {
                        let response = ping(channels.get(&address).ok(), interval * ROUNDS_PER_SESSION);
                        pings.push(response.map(move |delay| (peer, address, delay.map(|delay| (now.elapsed(), delay)))));
                    }
                    if let Some(unreachable) = round.report {
                        silent.send_replace(unreachable.clone());
                        reporting.set(report(&controllers, me, unreachable, interval * 9 / 10).fuse());
                    }
                }
            }
        }
    })
}

/// The scheduling delay of the node behind `channel`, if it responds.
pub(super) async fn ping(channel: Option<Channel>, within: Duration) -> Option<Duration> {
    let response = timeout(within, PingServiceClient::new(channel?).ping(PingRequest {})).await.ok()?.ok()?;
    Some(Duration::from_millis(response.get_ref().scheduling_delay_ms.into()))
}

async fn report(controllers: &ControllerClient, me: Peer, unreachable: Vec<Peer>, within: Duration) {
    let request = &ReportLinksRequest {
        reporter: Some(me.into()),
        unreachable: unreachable.into_iter().map(Into::into).collect(),
    };
    let call =
        |channel| async { AvailabilityServiceClient::new(channel).report_links(request.clone()).await };
    if let Err(error) = controllers.call_on(within, Repeat::Safe, call).await {
        tracing::debug!(%error, "cannot report unreachable nodes");
    }
}

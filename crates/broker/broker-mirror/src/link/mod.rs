//! One connection to a broker of the source, and one job for the partitions that it leads.

mod back;
mod compare;
mod copy;
mod round;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use semel_mirror::Job;
use semel_model::Backoff;
use tokio::time::sleep;

use self::round::Link;
pub(crate) use self::round::{Key, Shared};
use crate::kafka_client::{Cluster, Error};

const RECONNECT: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(2) };

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>, source: Arc<Cluster>, key: Key) {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
    let mut failures = 0;
    loop {
        let mut link = Link::new(&shared, key, CONNECTIONS.fetch_add(1, Ordering::Relaxed));
        let Err(error) = serve(&mut link, &source, &mut failures).await;
        link.fail_all(&error);
        failures = failures.saturating_add(1);
        sleep(RECONNECT.delay(failures)).await;
    }
}

async fn serve(
    link: &mut Link<'_>,
    source: &Cluster,
    failures: &mut u32,
) -> Result<std::convert::Infallible, Error> {
    let mut connection = source.connect(link.key.broker).await?;
    let (mut unreplicated, mut polled_at) = (Vec::new(), Duration::ZERO);
    loop {
        let rest = match link.key {
            Key { job: Job::Compare, .. } => compare::round(link, &mut connection).await?,
            Key { is_back: true, .. } => back::round(link, &mut connection, &mut polled_at).await?,
            Key { is_back: false, .. } => copy::round(link, &mut connection, &mut unreplicated).await?,
        };
        *failures = 0;
        link.rest(rest).await;
    }
}

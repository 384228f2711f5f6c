//! A worker that writes each job's value to a topic, exactly once, and drains on SIGTERM or Ctrl-C.
//!
//! `cargo run -p semel-client --example queue_worker -- 127.0.0.1:9190 billing invoices`

use semel_client::{Cluster, Config, ProducerRecord, Worker};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Ok([addresses, queue, topic]) = <[String; 3]>::try_from(std::env::args().skip(1).collect::<Vec<_>>())
    else {
        return Err("usage: queue_worker ADDRESS[,ADDRESS...] QUEUE OUTPUT_TOPIC".into());
    };
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let cluster = Cluster::connect(&addresses.split(',').collect::<Vec<_>>(), Config::default()).await?;
    let worker = Worker::new(&cluster, queue).concurrency(8);
    let handler = move |job: semel_client::Job| {
        let topic = topic.clone();
        async move { Ok(vec![ProducerRecord::to(&topic).value(job.value()).into()]) }
    };
    Ok(worker.run_until(shutdown, handler).await?)
}

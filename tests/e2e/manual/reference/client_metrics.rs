//! The Rust client's metrics, as a meter provider sees them while the client processes a good record and a bad one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use opentelemetry::metrics::{
    Counter, Gauge, Histogram, HistogramBuilder, InstrumentBuilder, InstrumentProvider, Meter, MeterProvider,
    SyncInstrument,
};
use opentelemetry::{InstrumentationScope, KeyValue, global};
use semel_client::{Config, DeadLetters, ProcessConfig, ProducerConfig, ProducerRecord, TransactionError};
use semel_tests::cluster::Cluster;

use super::{code_list, escaped};

/// Name, type, unit, attributes and description of each.
pub(super) fn rows(cluster: &Cluster) -> Result<Vec<[String; 5]>> {
    let provider = Recorder::default();
    global::set_meter_provider(provider.clone());
    cluster.semel(60, &["topic", "create", "in", "dead"])?.ok()?;
    cluster.semel(60, &["topic", "create", "out", "--set", "max.message.bytes=500"])?.ok()?;
    let (runtime, server) = (tokio::runtime::Runtime::new()?, cluster.grpc_of(0).to_string());
    runtime.block_on(Box::pin(process(&server)))?;
    let instruments = provider.0.lock().expect("no thread panics");
    let rows = instruments.iter().map(|(name, instrument)| {
        let attributes = instrument.attributes.lock().expect("no thread panics");
        ensure!(!attributes.is_empty(), "{name} was not recorded: make `process` cause it");
        Ok([
            format!("`{name}`"),
            instrument.kind.to_owned(),
            instrument.unit.clone(),
            code_list(attributes.iter().map(String::as_str)),
            format!("{}.", escaped(&instrument.description)),
        ])
    });
    rows.collect()
}

async fn process(server: &str) -> Result<()> {
    let client = semel_client::Cluster::connect(&[server], Config::default()).await?;
    let producer = client.producer(ProducerConfig::default()).await?;
    for value in ["fits".to_owned(), "too large".repeat(100)] {
        producer.send(ProducerRecord::to("in").value(&value)).await?.await?;
    }
    let dead_letters = Some(DeadLetters { attempts: 1, ..DeadLetters::to("dead") });
    let mut process =
        client.process(ProcessConfig { dead_letters, ..ProcessConfig::new("g", ["in"], "g-1") }).await?;
    let mut done = 0;
    while done < 2 {
        let step = process.step(async |records, output| {
            for record in records {
                output
                    .send(ProducerRecord::to("out").value(record.value.as_deref().unwrap_or_default()))
                    .await?;
            }
            Ok::<_, TransactionError>(())
        });
        done += step.await?;
    }
    Ok(())
}

#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<BTreeMap<String, Arc<Instrument>>>>);

struct Instrument {
    kind: &'static str,
    unit: String,
    description: String,
    attributes: Mutex<BTreeSet<String>>,
}

impl Recorder {
    fn instrument(
        &self,
        kind: &'static str,
        name: &str,
        [unit, description]: [Option<Cow<'static, str>>; 2],
    ) -> Arc<Instrument> {
        let [unit, description] = [unit, description].map(|text| text.unwrap_or_default().into_owned());
        let new = Instrument { kind, unit, description, attributes: Mutex::default() };
        self.0.lock().expect("no thread panics").entry(name.to_owned()).or_insert(Arc::new(new)).clone()
    }
}

impl MeterProvider for Recorder {
    fn meter_with_scope(&self, _: InstrumentationScope) -> Meter {
        Meter::new(Arc::new(self.clone()))
    }
}

impl InstrumentProvider for Recorder {
    fn u64_counter(&self, builder: InstrumentBuilder<'_, Counter<u64>>) -> Counter<u64> {
        Counter::new(self.instrument("counter", &builder.name, [builder.unit, builder.description]))
    }

    fn u64_gauge(&self, builder: InstrumentBuilder<'_, Gauge<u64>>) -> Gauge<u64> {
        Gauge::new(self.instrument("gauge", &builder.name, [builder.unit, builder.description]))
    }

    fn f64_histogram(&self, builder: HistogramBuilder<'_, Histogram<f64>>) -> Histogram<f64> {
        Histogram::new(self.instrument("histogram", &builder.name, [builder.unit, builder.description]))
    }
}

impl<T> SyncInstrument<T> for Instrument {
    fn measure(&self, _: T, attributes: &[KeyValue]) {
        let keys = attributes.iter().map(|attribute| attribute.key.to_string());
        self.attributes.lock().expect("no thread panics").extend(keys);
    }
}

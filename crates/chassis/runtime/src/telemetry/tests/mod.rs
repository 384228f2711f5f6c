//! The settings that variables give, and exports to a mock collector on loopback.

mod collector;
mod export;
mod failures;
mod settings;

use std::{io, sync::Arc, time::Duration};

use opentelemetry::trace::{Tracer as _, TracerProvider as _};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::subscriber::DefaultGuard;

use super::{Program, TelemetryConfig, pipeline::Pipeline, settings::Settings};
use crate::metrics::Registry;

const LIMIT: Duration = Duration::from_secs(20);
const PROTOCOLS: [&str; 2] = ["grpc", "http/protobuf"];

/// The settings of broker 7 and their warnings. `variables` has words `NAME=VALUE`, without the `OTEL_` in front.
fn read(config: TelemetryConfig, variables: &str) -> (Settings, Vec<String>) {
    let pairs = variables.split_whitespace().map(|word| word.split_once('=').unwrap());
    let program = Program::node("semel", "broker").with_node_id(7);
    Settings::read(&config, &program, pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_owned())))
}

/// A pipeline that runs on the test's thread, where its log can be read.
struct Node {
    provider: Option<SdkTracerProvider>,
    registry: Registry,
    stop: CancellationToken,
    task: JoinHandle<()>,
    log: Log,
    _subscriber: DefaultGuard,
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Node {
    fn start(variables: &str) -> Self {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
        let subscriber = tracing::subscriber::set_default(subscriber.finish());
        let (settings, _) = read(TelemetryConfig::default(), variables);
        let (pipeline, provider) = Pipeline::new(settings);
        let (registry, stop) = (pipeline.registry.get_or_init(Registry::new).clone(), pipeline.stop.clone());
        let task = tokio::spawn(pipeline.run());
        Self { provider, registry, stop, task, log, _subscriber: subscriber }
    }

    fn tracer(&self) -> SdkTracer {
        self.provider.as_ref().unwrap().tracer("test")
    }

    fn span(&self, name: &'static str) {
        self.tracer().in_span(name, |_| ());
    }

    fn lines(&self) -> Vec<String> {
        self.log.lines()
    }

    /// Returns the whole log.
    async fn stop(self) -> Vec<String> {
        self.stop.cancel();
        tokio::time::timeout(LIMIT, self.task).await.unwrap().unwrap();
        self.log.lines()
    }
}

impl Log {
    fn lines(&self) -> Vec<String> {
        String::from_utf8_lossy(&self.0.lock()).lines().map(str::to_owned).collect()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(LIMIT, waiting).await.unwrap_or_else(|_| panic!("waited in vain for {what}"));
}

/// There are as many lines as parts, and each has its part.
#[track_caller]
fn assert_lines(lines: &[String], parts: &[&str]) {
    let all_match = lines.iter().zip(parts).all(|(line, part)| line.contains(part));
    assert!(lines.len() == parts.len() && all_match, "expected {parts:#?}, found {lines:#?}");
}

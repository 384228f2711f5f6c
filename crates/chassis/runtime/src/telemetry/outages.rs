//! The log of a collector's failures: one line when a kind of failure begins, and one when it ends, for all signals together.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::{
    destination::{Destination, Signal},
    failure::{Failure, FailureKind},
};

/// The most that is logged of a failure's text, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// The failures of one collector that were logged and have not ended.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeSet<(Signal, FailureKind)>>);

impl Outages {
    /// Whether the last exports of `signal` were lost as a whole.
    pub(super) fn is_failing(&self, signal: Signal) -> bool {
        self.0.lock().iter().any(|(of, kind)| *of == signal && *kind != FailureKind::PartialSuccess)
    }

    pub(super) fn failed(&self, destination: &Destination, failure: &Failure) {
        let mut open = self.0.lock();
        let is_new = !has(&open, failure.kind);
        open.insert((destination.signal, failure.kind));
        // A collector that refuses one signal for good, as Jaeger does metrics, still shows by its refusal that it is up.
        let is_back = !matches!(failure.kind, FailureKind::Transient | FailureKind::Tls)
            && open.remove(&(destination.signal, FailureKind::Transient))
            && !has(&open, FailureKind::Transient);
        drop(open);
        if is_new {
            tracing::warn!(
                collector = %destination.endpoint,
                protocol = destination.protocol.name(),
                signal = destination.signal.name(),
                error = without_secrets(&failure.text, destination),
                "cannot export to the OpenTelemetry collector"
            );
        } else if is_back {
            log_recovery(destination);
        }
    }

    pub(super) fn succeeded(&self, destination: &Destination) {
        let mut open = self.0.lock();
        let ended: Vec<_> = open.extract_if(.., |(signal, _)| *signal == destination.signal).collect();
        let is_back = ended.iter().any(|(_, kind)| !has(&open, *kind));
        drop(open);
        if is_back {
            log_recovery(destination);
        }
    }
}

fn has(open: &BTreeSet<(Signal, FailureKind)>, kind: FailureKind) -> bool {
    open.iter().any(|(_, other)| *other == kind)
}

fn log_recovery(destination: &Destination) {
    tracing::info!(collector = %destination.endpoint, "the OpenTelemetry collector is reachable again");
}

/// A collector may quote the token that it refuses, with or without the `Bearer` before it.
fn without_secrets(text: &str, destination: &Destination) -> String {
    let uri = &destination.endpoint.uri;
    let headers = destination.headers.values().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
    let parts =
        headers.chain([uri.path()]).chain(uri.query()).flat_map(|value| value.split([' ', '/', '&', '=']));
    // Shorter parts are no secrets, and hiding them would garble the text. The longest go first, as they may contain others.
    let mut secrets: Vec<&str> = parts.filter(|part| part.len() >= 4).collect();
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let text = secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
    text.chars().take(TEXT_CHARS_MAX).collect()
}

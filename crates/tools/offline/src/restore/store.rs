//! Opens an object store from flags and variables, and tells its failures from damage.

use std::{
    collections::BTreeMap,
    io::Write as _,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::executor::block_on;
use semel_bucket::{Bucket, BucketConfig, SETTING_PREFIX};
use semel_env::{Clock as _, RealClock};

const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// The `given` settings over a broker's variables, so that an init container can share those.
pub(crate) fn settings(given: &[(String, String)]) -> BTreeMap<String, String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str()?.strip_prefix("SEMEL_SETTINGS__")?.to_lowercase().replace('_', ".");
        (name.strip_prefix(SETTING_PREFIX)? != "url").then_some((name, value.into_string().ok()?))
    });
    variables.chain(given.iter().cloned()).collect()
}

/// `flag` is the one that gives the URL.
pub(crate) fn open(flag: &str, url: &str, given: &[(String, String)], wait: Duration) -> Result<Bucket> {
    let mut config = BucketConfig::new(url);
    for (name, value) in settings(given) {
        ensure!(name.strip_prefix(SETTING_PREFIX) != Some("url"), "give {name} with {flag}");
        config.set(&name, &value)?;
    }
    let (clock, told_at) = (RealClock::new(), Mutex::new(None::<Duration>));
    Ok(Bucket::open(&config)?.patient(wait, move |error| {
        let mut told_at = told_at.lock().unwrap_or_else(PoisonError::into_inner);
        if told_at.is_none_or(|at| clock.monotonic() >= at + NOTICE_INTERVAL) {
            *told_at = Some(clock.monotonic());
            warn(&format!("waiting for the object store: {error}"));
        }
    }))
}

/// Says something that cannot wait for the report.
pub(crate) fn warn(line: &str) {
    drop(writeln!(std::io::stderr(), "{line}"));
}

/// Stores an object and deletes it again.
pub(crate) fn check_writable(bucket: &Bucket) -> Result<(), semel_bucket::Error> {
    const KEY: &str = "write-test";
    block_on(bucket.put(KEY, vec!["A restore has tested that it can write here.\n".into()]))?;
    // A restore needs no permission to delete.
    drop(block_on(bucket.delete(&[KEY.to_owned()])));
    Ok(())
}

/// Whether the store was unavailable or has refused the keys, which says nothing about the backup.
pub(crate) fn is_failure(error: &anyhow::Error) -> bool {
    let of_store = match error.downcast_ref() {
        Some(semel_bucket::backup::Error::Store(inner)) => Some(inner),
        _ => error.downcast_ref::<semel_bucket::Error>(),
    };
    of_store.is_some_and(|error| error.is_unavailable() || error.is_refused())
}

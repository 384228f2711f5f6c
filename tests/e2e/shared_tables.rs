//! A user that fills one of the broker's tables, or names another's entry in it, harms only itself.

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer, zstd_bomb};
use semel_tests::typed::Client;
use semel_tests::wire::LIMIT;
use semel_tests::{clock, requests, wait};

use crate::rights::fixture::create_topic;
use crate::rights::secured::Secured;

/// A user with a topic of its own name.
struct Tenant {
    name: &'static str,
    client: Client,
}

fn start(settings: &[(&str, &str)]) -> Result<(Secured, Tenant, Tenant)> {
    let mut secured = Secured::start(settings)?;
    let mut tenant = |name: &'static str| -> Result<Tenant> {
        secured.add_users(&[name])?;
        secured.grant(
            name,
            &[&format!("READ topic:{name}"), &format!("WRITE topic:{name}"), "READ group:both"],
        )?;
        create_topic(&mut secured.admin, name)?;
        Ok(Tenant { name, client: secured.client(name)? })
    };
    let (busy, quiet) = (tenant("busy")?, tenant("quiet")?);
    Ok((secured, busy, quiet))
}

fn batch_of(id: i64, sequence: i32) -> Batch {
    Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(Producer { id, epoch: 0 }, sequence)
}

impl Tenant {
    fn produce(&mut self, batch: &Batch) -> Result<E> {
        Ok(self.client.produce_batch(9, None, self.name, 0, batch)?.0)
    }

    fn fetch(&mut self, session_id: i32, session_epoch: i32) -> Result<(E, i32)> {
        let request = m::FetchRequest { session_id, session_epoch, ..requests::fetch(self.name, 0, 0, 0) };
        let response = self.client.ask(12, request)?;
        Ok((response.error_code, response.session_id))
    }

    fn share_fetch(&mut self, member: &str, share_session_epoch: i32) -> Result<E> {
        let request = m::ShareFetchRequest {
            group_id: Some("both".into()),
            member_id: Some(member.into()),
            share_session_epoch,
            ..Default::default()
        };
        Ok(self.client.ask(2, request)?.error_code)
    }
}

#[test]
fn semel_keeps_room_for_other_users_producers() -> Result<()> {
    let (mut secured, mut busy, mut quiet) = start(&[("semel.producer.state.max.entries", "30")])?;
    for id in 0..60 {
        let code = busy.produce(&batch_of(id, 0))?;
        ensure!(id >= 30 || code == E::None, "{id}: {code}");
    }
    assert_eq!(busy.produce(&batch_of(100, 0))?, E::ThrottlingQuotaExceeded);
    // After a refusal of its own, this producer would have to send its first batch again.
    assert_eq!(quiet.produce(&batch_of(100, 5))?, E::None);
    assert_eq!(busy.client.produce_batch(9, None, "busy", 0, &batch_of(0, 0))?, (E::None, 0), "a retry");
    let deletion =
        m::DeleteTopicsRequest { topic_names: vec!["busy".into()], timeout_ms: 30_000, ..Default::default() };
    secured.admin.ask(4, deletion)?;
    for id in 0..30 {
        wait::until("room", LIMIT, || Ok(quiet.produce(&batch_of(id, 0))?.is_none().then_some(())))?;
    }
    Ok(())
}

#[test]
fn semel_keeps_room_for_other_users_idempotency_keys() -> Result<()> {
    let (mut secured, mut busy, mut quiet) = start(&[("semel.idempotency.disk.bytes", "65536")])?;
    for topic in ["quiet", "busy"] {
        secured.admin.set_configs(2, topic, &[("semel.idempotency.keys", "true")])?;
    }
    let mut numbers = 0..;
    let mut batch = |count| {
        let keys: Vec<_> = numbers.by_ref().take(count).map(|number: u32| number.to_string()).collect();
        let records = keys.iter().map(|key| ((None, None), vec![("idempotency-key", Some(key.as_bytes()))]));
        Batch::with_headers(clock::unix_ms(), &records.collect::<Vec<_>>())
    };
    wait::until("a refusal", LIMIT, || {
        Ok((busy.produce(&batch(500))? == E::NotEnoughReplicas).then_some(()))
    })?;
    let own = batch(10);
    for _ in 0..2 {
        assert_eq!(quiet.client.produce_batch(9, None, "quiet", 0, &own)?, (E::None, 0));
    }
    assert_eq!(busy.produce(&batch(1))?, E::NotEnoughReplicas);
    Ok(())
}

#[test]
fn semel_keeps_sessions_for_the_user_that_opened_them() -> Result<()> {
    let (_secured, mut busy, mut quiet) = start(&[
        ("max.incremental.fetch.session.cache.slots", "3"),
        ("group.share.max.size", "3"),
        ("group.share.max.share.sessions", "3"),
    ])?;
    for number in 0..4 {
        assert_eq!(busy.fetch(0, 0)?.1 != 0, number < 3);
        let expected = if number < 3 { E::None } else { E::ShareSessionLimitReached };
        assert_eq!(busy.share_fetch(&number.to_string(), 0)?, expected);
    }
    assert_eq!((busy.share_fetch("0", -1)?, busy.share_fetch("3", 0)?), (E::None, E::None));
    let (_, id) = quiet.fetch(0, 0)?;
    assert_eq!(quiet.share_fetch("own", 0)?, E::None);
    for (epoch, expected) in [(1, E::FetchSessionIdNotFound), (0, E::None), (-1, E::None)] {
        assert_eq!(busy.fetch(id, epoch)?, (expected, 0));
        if epoch != 0 {
            assert_eq!(busy.share_fetch("own", epoch)?, E::ShareSessionNotFound);
        }
    }
    assert_eq!((quiet.fetch(id, 1)?, quiet.share_fetch("own", 1)?), ((E::None, id), E::None));
    Ok(())
}

#[test]
fn semel_stores_a_batch_that_is_too_large_for_a_quick_check() -> Result<()> {
    const ZSTD: i16 = 4;
    let (_secured, mut busy, _) = start(&[])?;
    let mut batch = Batch::of(clock::unix_ms(), &[(None, Some(&vec![0; 1 << 20]))]);
    (batch.attributes, batch.records) = (ZSTD, zstd_bomb(&batch.records[..32], batch.records.len() as u64));
    assert_eq!(busy.produce(&batch)?, E::None);
    Ok(())
}

#[test]
fn semel_gives_a_user_its_whole_share_of_offsets_once_the_shard_is_counted() -> Result<()> {
    let (mut secured, mut busy, mut quiet) = start(&[])?;
    secured.grant("*", &["READ group:*"])?;
    // Until then it may hold 16 MiB.
    for (tenant, groups) in [(&mut busy, 300), (&mut quiet, 1)] {
        for number in 0..groups {
            let group = format!("{}{number:030000}", tenant.name);
            wait::until("a commit", LIMIT, || {
                tenant
                    .client
                    .ask(1, m::FindCoordinatorRequest { key: "both".into(), ..Default::default() })?;
                let commit = requests::offset_commit(&group, tenant.name, 0, "");
                Ok(tenant.client.ask(7, commit)?.topics[0].partitions[0].error_code.is_none().then_some(()))
            })?;
        }
    }
    Ok(())
}

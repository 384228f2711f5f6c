//! What a team that has moved keeps while the source is tidied for the next.

use anyhow::{Result, ensure};
use semel_tests::wait;

use super::{Clusters, LIMIT, json};

#[test]
fn a_group_has_one_owner_and_a_later_wave_takes_the_remaining_topics() -> Result<()> {
    let clusters = Clusters::start(&[], &[])?;
    let Clusters { source, target } = &clusters;
    for topic in ["orders", "invoices", "scratch"] {
        source.semel(&format!("topic create {topic} --partitions 1"))?.ok()?;
    }
    source.semel("group reset-offsets biller --topic orders --to beginning --yes")?.ok()?;
    ensure!(clusters.create("shop", "orders", &[])?["created"] == true);
    source.semel("group reset-offsets biller --topic scratch --to beginning --yes")?.ok()?;
    let moved = json(target, &["mirror", "cutover", "shop", "--quiet-for", "100ms"])?;
    ensure!(moved["evidence"]["warnings"].to_string().contains("biller in scratch"), "{moved}");
    let owner = target.semel("config get semel.mirror.owner --group biller")?.ok()?;
    ensure!(owner.contains(" here orders=0"), "{owner}");

    json(target, &["mirror", "delete", "shop", "--yes"])?;
    source.semel("group delete biller --yes")?.ok()?;
    let rest = clusters.create("rest", ".*", &["--exclude", "scr.*"])?;
    ensure!(rest["check"]["topics"] == serde_json::json!({"invoices": 1}), "{rest}");
    let plan = wait::until("the second wave", LIMIT, || {
        let plan = json(target, &["mirror", "plan", "rest"])?;
        Ok((plan["topics"][0]["mirror"] == "rest").then_some(plan))
    })?;
    ensure!(plan["topics"][1]["moved"] == true && plan["topics"][2]["moved"] == false, "{plan}");
    ensure!(
        plan["applications"][0]["name"] == "biller" && plan["applications"][0]["moved"] == true,
        "{plan}"
    );
    Ok(())
}

/// Group `biller` has moved with `invoices`, and has read `orders` up to 7 here. Then that copy and the source's group were deleted.
fn with_a_deleted_copy() -> Result<Clusters> {
    let clusters = Clusters::start(&[], &[])?;
    let Clusters { source, target } = &clusters;
    for topic in ["orders", "invoices"] {
        source.semel(&format!("topic create {topic} --partitions 1"))?.ok()?;
        source.semel(&format!("bench produce {topic} --records 9"))?.ok()?;
        source.semel(&format!("group reset-offsets biller --topic {topic} --to 2 --yes"))?.ok()?;
        ensure!(clusters.create(topic, topic, &[])?["created"] == true);
    }
    json(target, &["mirror", "cutover", "invoices", "--quiet-for", "100ms"])?;
    target.semel("group reset-offsets biller --topic orders --to 7 --yes")?.ok()?;
    json(target, &["mirror", "delete", "orders", "--delete-topics", "--yes"])?;
    source.semel("group delete biller --yes")?.ok()?;
    Ok(clusters)
}

#[test]
fn a_moved_group_keeps_its_position_through_a_new_copy_and_a_tidied_source() -> Result<()> {
    let clusters = with_a_deleted_copy()?;
    let target = &clusters.target;
    let kept = || target.semel("config get semel.mirror.positions --group biller")?.ok();
    ensure!(kept()?.contains(" 0=7"), "{}", kept()?);
    ensure!(clusters.create("orders", "orders", &[])?["created"] == true);
    let status = wait::until("a supervisor", LIMIT, || {
        Ok(Some(json(target, &["mirror", "describe", "orders"])?)
            .filter(|status| !status["copied"].is_null()))
    })?;
    ensure!(status["problems"].to_string().contains("biller") || !kept()?.contains(" 0=7"), "{status}");
    wait::until("the positions to be forgotten", LIMIT, || Ok((!kept()?.contains(" 0=7")).then_some(())))?;
    let group = json(target, &["group", "describe", "biller"])?;
    ensure!(group.to_string().contains("\"committed\":7"), "{group}");
    Ok(())
}

#[test]
fn a_rollback_gives_a_tidied_source_the_positions_in_a_deleted_copy() -> Result<()> {
    let clusters = with_a_deleted_copy()?;
    json(&clusters.target, &["mirror", "rollback", "invoices", "--quiet-for", "100ms"])?;
    let group = json(&clusters.source, &["group", "describe", "biller"])?;
    ensure!(group.to_string().contains("\"committed\":7"), "{group}");
    Ok(())
}

#[test]
fn a_group_that_a_rollback_took_along_keeps_its_position_here_too() -> Result<()> {
    let clusters = Clusters::start(&[], &[])?;
    let Clusters { source, target } = &clusters;
    source.semel("topic create orders --partitions 1")?.ok()?;
    source.semel("bench produce orders --records 9")?.ok()?;
    source.semel("group reset-offsets biller --topic orders --to 7 --yes")?.ok()?;
    ensure!(clusters.create("shop", "orders", &[])?["created"] == true);
    for verb in ["cutover", "rollback"] {
        json(target, &["mirror", verb, "shop", "--quiet-for", "100ms"])?;
    }
    json(target, &["mirror", "delete", "shop", "--delete-topics", "--yes"])?;
    ensure!(clusters.create("shop", "orders", &[])?["created"] == true);
    wait::until("a mirror that names no group", LIMIT, || {
        let status = json(target, &["mirror", "describe", "shop"])?;
        Ok((!status["copied"].is_null() && !status["problems"].to_string().contains("biller")).then_some(()))
    })?;
    let group = json(target, &["group", "describe", "biller"])?;
    ensure!(group.to_string().contains("\"committed\":7"), "{group}");
    Ok(())
}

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
    json(target, &["mirror", "cutover", "shop", "--quiet-for", "100ms"])?;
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

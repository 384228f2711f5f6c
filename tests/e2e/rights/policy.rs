//! The settings that decide where no ACL does.

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::node::Dev;
use semel_tests::typed::Client;

use super::fixture::{create_topic, write};
use super::secured::Secured;
use super::table::Rule;

#[test]
fn semel_has_acls_only_with_an_authorizer() -> Result<()> {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (settings, expected) in
        [(&[][..], ErrorCode::SecurityDisabled), (&[authorizer], ErrorCode::ClusterAuthorizationFailed)]
    {
        let node = Dev::set(settings)?;
        let creations = vec![Rule::parse("ALL cluster")?.of("ANONYMOUS")];
        let response = Client::open(node.kafka())?.ask(3, m::CreateAclsRequest { creations })?;
        ensure!(response.results[0].error_code == expected, "{settings:?}: {response:?}");
    }
    Ok(())
}

#[test]
fn semel_leaves_a_topic_open_until_an_acl_names_it_and_always_to_super_users() -> Result<()> {
    let mut secured = Secured::start(&[
        ("allow.everyone.if.no.acl.found", "true"),
        ("super.users", "User:admin;User:root"),
    ])?;
    secured.add_users(&["alice", "root"])?;
    create_topic(&mut secured.admin, "orders")?;
    write(&mut secured.client("alice")?, "orders", "open")?;
    secured.grant("bob", &["READ topic:orders"])?;
    let refused =
        write(&mut secured.client("alice")?, "orders", "closed").err().map(|error| error.to_string());
    ensure!(refused.as_ref().is_some_and(|text| text.contains("TOPIC_AUTHORIZATION_FAILED")), "{refused:?}");
    write(&mut secured.client("root")?, "orders", "super")
}

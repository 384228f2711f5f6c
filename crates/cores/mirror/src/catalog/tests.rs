//! Tables of the rules.

use semel_metadata::{
    ClusterImage, Configs,
    acl::{Acl, Operation, Pattern, PatternType, Permission, ResourceType},
    config::{StaticConfigs, TOPIC_CONFIGS, resolve::resolve_cluster_default, resolve_topic},
    mirror::MirrorSpec,
};
use semel_model::{BrokerId, Offset};

use super::{
    acls::{Scope, select},
    findings::Findings,
    offsets::{Committed, Facts, Rule, Seen, Step, decide},
    selection::{Selection, hint, validate},
    settings::{Described, Entry, Translated, translate},
};

fn spec(topics: &str, groups: &str) -> MirrorSpec {
    MirrorSpec {
        bootstrap_servers: vec!["localhost:9092".into()],
        topics: topics.into(),
        groups: groups.into(),
        ..MirrorSpec::default()
    }
}

#[test]
fn patterns_match_whole_names_and_reserved_ones_only_if_spelled_out() {
    let names = ["a", "ab", "_own", "_schemas", "_confluent-metrics", "__x.y", "__consumer_offsets"];
    for (pattern, expected) in [
        ("a", "a"),
        (".*", "a ab _own"),
        ("_schemas.*", ""),
        (r"^(_schemas|a|__x\.y)$", "a _schemas __x.y"),
        ("__consumer_offsets", ""),
    ] {
        let selection = Selection::of(&spec(pattern, "")).unwrap();
        assert_eq!(
            Vec::from_iter(names.into_iter().filter(|name| selection.has_topic(name))).join(" "),
            expected
        );
    }
    assert!(hint("a,b").contains('|') && hint("orders-*").contains(".*") && hint("a{1,2}.*").is_empty());
}

#[test]
fn invalid_settings_are_refused_without_repeating_a_password() {
    let good = || spec("a", "");
    assert_eq!(
        validate(&MirrorSpec { schema_registry_url: "https://[::1]:8081/x".into(), ..good() }),
        Ok(())
    );
    let mut bad =
        vec![spec("", ""), spec("*", ""), spec("a)|(b", ""), spec("a", "("), spec(&"a".repeat(20_000), "")];
    bad.extend(
        ["", "h", ":1", "h:70000", "SSL://h:1", "u:secret@h:1"]
            .map(|one| MirrorSpec { bootstrap_servers: vec![one.into()], ..good() }),
    );
    bad.extend(
        ["../x", ".x", "password=secret"].map(|name| MirrorSpec { credentials: name.into(), ..good() }),
    );
    bad.extend(
        ["h:1", "http://", "http://u:secret@h"]
            .map(|url| MirrorSpec { schema_registry_url: url.into(), ..good() }),
    );
    bad.push(MirrorSpec { replication_factor: -1, ..good() });
    for spec in bad {
        assert!(validate(&spec).is_err_and(|why| !why.contains("secret")), "{spec:?}");
    }
}

/// `name=value` is set on the topic, `name:value` in the broker's file, and a bare name has no value.
fn entries(text: &str) -> Described<'_> {
    Described::from_iter(text.split_whitespace().map(|word| {
        let (name, value) =
            word.split_once(['=', ':']).map_or((word, None), |(name, value)| (name, Some(value)));
        (name, Entry { value, source: if word.contains('=') { 1 } else { 4 } })
    }))
}

fn topic(text: &str) -> Described<'_> {
    TOPIC_CONFIGS
        .iter()
        .map(|def| (def.name, Entry { value: Some(def.default), source: 5 }))
        .chain(entries(text))
        .collect()
}

/// For two brokers, of which one has `file`.
fn translated(source: &str, file: &str, copied: &Configs) -> Result<Translated, String> {
    let file = entries(file)
        .into_iter()
        .map(|(name, entry)| (name.to_owned(), entry.value.unwrap().to_owned()))
        .collect();
    let defaults = [StaticConfigs::new(), file]
        .map(|file| resolve_topic(&ClusterImage::new(), BrokerId(1), &file, &Configs::new()));
    translate(&topic(source), &defaults, 2, copied)
}

#[test]
fn settings_in_force_are_copied() {
    for (source, file, expected) in [
        ("", "", ""),
        ("retention.ms:-5 index.interval.bytes:1", "", "retention.ms=-1"),
        ("retention.ms=604800000", "", "retention.ms=604800000"),
        ("", "log.retention.hours=1", "retention.ms=604800000"),
        ("retention.bytes", "log.retention.bytes=1", "retention.bytes=-1"),
        ("min.insync.replicas=3", "", "min.insync.replicas=2"),
        ("min.insync.replicas=1", "min.insync.replicas=2", "min.insync.replicas=1"),
        ("segment.bytes=100", "", "segment.bytes=1048576"),
        ("segment.bytes=18446744073709551615", "", "segment.bytes=2147483647"),
        ("delete.retention.ms:-1", "", "delete.retention.ms=9223372036854775807"),
        ("message.timestamp.difference.max.ms=5", "", "message.timestamp.before.max.ms=5"),
        (
            "message.timestamp.difference.max.ms:9223372036854775807 message.timestamp.after.max.ms",
            "",
            "message.timestamp.after.max.ms=9223372036854775807",
        ),
        ("semel.durability=os flush.ms=9 unclean.leader.election.enable=true", "", ""),
        ("local.retention.ms=5 local.retention.bytes=5 remote.log.copy.disable=true", "", ""),
        ("remote.storage.enable=true leader.replication.throttled.replicas=* x=1 compression.type=x", "", ""),
    ] {
        let mut configs = translated(source, file, &Configs::new()).unwrap().configs;
        assert_eq!(translated(source, file, &configs).unwrap().configs, configs);
        assert_eq!(configs.remove("cleanup.policy").as_deref(), Some("delete"));
        assert_eq!(
            Vec::from_iter(configs.iter().map(|(name, value)| format!("{name}={value}"))).join(" "),
            expected,
            "{source}"
        );
    }
}

#[test]
fn a_partial_response_resets_nothing() {
    let copied = translated("segment.ms=5", "", &Configs::new()).unwrap().configs;
    assert_eq!(translated("segment.ms", "", &copied).unwrap().configs, copied);
    assert!(!translated("", "", &copied).unwrap().configs.contains_key("segment.ms"));
    for source in ["retention.ms", "cleanup.policy", "retention.bytes=much", "cleanup.policy=archive"] {
        assert!(translated(source, "", &copied).is_err(), "{source}");
    }
}

#[test]
fn findings_are_merged_and_defaults_have_none() {
    let here = resolve_cluster_default(&ClusterImage::new());
    for (of_topics, of_broker, expected) in [
        ("write.caching:true", "num.io.threads:8 ssl.keystore.location:/x num.partitions:1", ""),
        ("remote.storage.enable=true x=1", "", "tiered_storage topic_setting_unsupported"),
        (
            "cleanup.policy=compact delete.retention.ms=1 segment.bytes=99",
            "",
            "short_delete_retention compacted_way_back topic_setting_adjusted",
        ),
        ("message.timestamp.before.max.ms=60000", "", "timestamp_limit"),
        ("", "allow.everyone.if.no.acl.found:true authorizer.class.name:A", "open_by_default"),
        (
            "unclean.leader.election.enable:true max.message.bytes=2000000000",
            "",
            "message_size unclean_election",
        ),
        (
            "",
            "transaction.max.timeout.ms:3600000 delegation.token.secret.key",
            "broker_limit delegation_tokens",
        ),
        (
            "",
            "create.topic.policy.class.name:X sasl.enabled.mechanisms:GSSAPI",
            "broker_setting_unsupported sasl_mechanism",
        ),
    ] {
        let (mut found, deviations) =
            (Findings::default(), translated(of_topics, "", &Configs::new()).unwrap().deviations);
        found.review_topic("a", &topic(of_topics), &deviations, &here);
        found.review_topic("b", &topic(of_topics), &deviations, &here);
        found.review_broker(&entries(of_broker), &here);
        assert_eq!(Vec::from_iter(found.finish().map(|(_, kind, _)| kind)).join(" "), expected);
    }
}

fn at(offset: i64) -> Committed {
    Committed { offset: Offset(offset), metadata: "m".into() }
}

#[test]
fn an_offset_goes_back_only_if_it_is_an_untouched_copy() {
    use Rule::*;
    use Step::*;
    // Each round has the origin's offset, the destination's, and the end.
    let check = |rule, has_members, rounds: &[[i64; 3]], expected: Step| {
        let (mut seen, mut last) = (Seen::default(), None);
        for &[origin, destination, end] in rounds {
            let destination = (destination >= 0).then(|| at(destination));
            last = Some(decide(
                rule,
                Facts {
                    origin: &at(origin),
                    destination: destination.as_ref(),
                    is_copy: false,
                    end: Offset(end),
                    has_members,
                },
                &mut seen,
            ));
        }
        assert_eq!(last, Some(expected), "{rule:?} {rounds:?}");
    };
    check(Follow, false, &[[0, -1, 9]], Write(at(0)));
    check(Follow, false, &[[7, 2, 5]], Write(at(5)));
    check(Follow, false, &[[7, 7, 9], [7, 7, 5]], InSync);
    check(Follow, false, &[[3, 7, 9]], Ahead);
    check(Follow, false, &[[7, 2, 9], [3, 7, 9]], Write(at(3)));
    check(Follow, false, &[[7, 7, 9], [3, 7, 9], [3, 7, 9]], Write(at(3)));
    check(Follow, false, &[[7, 7, 9], [3, 8, 9]], Ahead);
    check(Follow, false, &[[7, 2, 9], [3, 7, 9], [3, 3, 9], [3, 7, 9]], Ahead);
    check(Follow, true, &[[7, 2, 9]], Blocked);
    check(Follow, true, &[[7, 7, 9], [3, 7, 9]], Ahead);
    check(Fill, false, &[[7, 2, 9]], Unchanged);
    check(Fill, false, &[[7, -1, 5]], Unchanged);
    check(Fill, false, &[[7, -1, 9]], Write(at(7)));
    check(Fill, true, &[[7, -1, 9]], Blocked);
    check(Overwrite, false, &[[3, 7, 9]], Write(at(3)));
    check(Overwrite, true, &[[7, 3, 9]], Blocked);
}

/// Each is `+user OPERATION kind name`, or `-user` for a DENY. A prefix ends with `>`.
fn acls(text: &str) -> Vec<Acl> {
    let mut all = Vec::from_iter(text.split_terminator(", ").map(|one| {
        let [user, operation, kind, name] = one.split(' ').collect::<Vec<_>>()[..] else { panic!("{one}") };
        let pattern = Pattern {
            kind: *ResourceType::VALUES.iter().find(|one| one.to_string().starts_with(kind)).unwrap(),
            pattern_type: if name.ends_with('>') { PatternType::Prefixed } else { PatternType::Literal },
            name: name.trim_end_matches('>').into(),
        };
        let entry = semel_metadata::acl::Entry {
            principal: format!("User:{}", &user[1..]).into(),
            host: "*".into(),
            operation: *Operation::VALUES.iter().find(|one| one.to_string() == operation).unwrap(),
            permission: if user.starts_with('+') { Permission::Allow } else { Permission::Deny },
        };
        Acl { pattern, entry }
    }));
    all.sort();
    all
}

#[test]
fn acls_reach_no_other_topic() {
    let selection = Selection::of(&spec(".*", "app-.*")).unwrap();
    let general = "+u ALL topic a1, +u WRITE trans *, +u IDEMPOTENT_WRITE cluster kafka-cluster";
    for (is_open_by_default, source, expected) in [
        (false, "+u READ topic a1, +u READ topic a, +u READ topic b2, +u READ topic c>", "+u READ topic a1"),
        (false, "-u READ topic *", "-u READ topic a1, -u READ topic b1"),
        (false, "+u READ topic a>, +u READ topic b>", "+u READ topic a>, +u READ topic b1"),
        (false, "+u READ topic a>, -u READ topic a2", "+u READ topic a1"),
        (
            false,
            "+u WRITE topic a>, -* WRITE topic *, -* WRITE topic a1, -* WRITE trans *",
            "+u WRITE topic a>",
        ),
        (false, "+u ALL cluster kafka-cluster, +v WRITE trans x, +v READ group *, +v READ group x", ""),
        (false, "+u READ group app->, +v READ group a>", "+u READ group app->, +v READ group app-1"),
        (false, general, general),
        (true, general, "+u ALL topic a1"),
    ] {
        let scope = Scope {
            selection: &selection,
            topics: ["a1", "b1"].into(),
            other_topics: ["b2"].into(),
            groups: ["app-1"].into(),
            is_open_by_default,
        };
        assert_eq!(select(&acls(source), &scope), Ok(acls(expected)), "{source}");
    }
}

#[test]
fn what_has_moved_keeps_its_acls_and_the_rest_follows_the_source() {
    let ann = "+ann READ topic hr-1, +ann READ group ann, +ann WRITE trans ann";
    let prefix = "+eve READ topic hr->";
    for (present, own, source, expected) in [
        (ann, "+ann READ group ann, +ann WRITE trans ann", "", "+ann READ group ann, +ann WRITE trans ann"),
        (
            "+bob READ group bob, +bob READ group moved",
            "+bob READ group bob, +bob READ group moved",
            "",
            "+bob READ group moved",
        ),
        ("", "", "+bob READ group moved, +bob READ group bob", "+bob READ group bob"),
        (prefix, "", "", prefix),
        (prefix, prefix, prefix, prefix),
        (prefix, prefix, "", "+eve READ topic hr-1"),
    ] {
        let [present, own, source, inherited] = [present, own, source, prefix].map(acls);
        let moved = super::acls::Moved {
            topics: ["hr-1"].into(),
            groups: ["moved"].into(),
            present: present.iter().collect(),
            own: &own,
            inherited: inherited.iter().collect(),
        };
        assert_eq!(moved.adjust(source.clone(), &source, &["hr-2"].into()), acls(expected), "{own:?}");
    }
}

#[test]
fn a_look_ahead_excludes_topics() {
    let selection = Selection::of(&spec("(?!(?:a|b.*)$).*|__c", "")).unwrap();
    assert_eq!(["a", "ab", "bc", "__c"].map(|name| selection.has_topic(name)), [false, true, false, true]);
}

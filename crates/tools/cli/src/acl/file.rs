//! The file of `semel acl replace` and `semel acl apply`.

use std::{collections::BTreeSet, fmt, path::Path};

use semel_client::v1::{self, AclResourceType};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor, value::SeqAccessDeserializer},
};

use super::{
    change::Change,
    rule::{self, OPERATIONS, PATTERN_TYPES, PERMISSIONS, RESOURCE_TYPES},
};
use crate::{failure::Failure, output::Io};

/// A rule as `semel acl list` prints it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    principal: Option<String>,
    permission: Option<String>,
    operation: String,
    resource_type: String,
    pattern_type: Option<String>,
    name: Option<String>,
    host: Option<String>,
}

/// Lists of rules: one without a principal, or one for each key of an object. A key that is repeated loses none of its rules.
struct RuleLists(Vec<(Option<String>, Vec<Rule>)>);

/// The change that gives each principal of the file its rules there and no others; with `only`, that principal and no other.
pub(super) fn read(path: &Path, only: Option<&str>, io: &mut Io) -> Result<Change, Failure> {
    parse(&io.read(path)?, only).map_err(|why| Failure::Other {
        what: format!("{}: {why}", if path == "-" { Path::new("standard input") } else { path }.display()),
        next: Some("nothing was changed; for the rule format, see: semel acl list --output json".to_owned()),
    })
}

fn parse(text: &str, only: Option<&str>) -> Result<Change, String> {
    // A failed command before a pipe must not take a principal's rights away.
    if text.trim().is_empty() {
        return Err("it is empty; use [] for no rules".to_owned());
    }
    let RuleLists(lists) = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if lists.is_empty() && only.is_some() {
        return Err("it lists no principal; use [] for no rules".to_owned());
    }
    let mut principals: BTreeSet<String> = only.map(str::to_owned).into_iter().collect();
    let mut create = Vec::new();
    for (key, rules) in lists {
        let owner = principal(key.as_deref(), only)?;
        for (at, rule) in rules.into_iter().enumerate() {
            let of = key.as_ref().map(|key| format!(" of {key}")).unwrap_or_default();
            create.push(rule.acl(owner.as_deref()).map_err(|why| format!("rule {}{of}: {why}", at + 1))?);
        }
        principals.extend(owner);
    }
    principals.extend(create.iter().map(|acl| acl.principal.clone()));
    let all_of = |principal| v1::AclFilter { principal: Some(principal), ..v1::AclFilter::default() };
    Ok(Change { delete: principals.into_iter().map(all_of).collect(), create, ..Change::default() })
}

/// The principal that is `named` where that of `owner` is due.
fn principal(named: Option<&str>, owner: Option<&str>) -> Result<Option<String>, String> {
    match (named.map(rule::principal).transpose()?, owner) {
        (Some(named), Some(owner)) if named != owner => {
            Err(format!("the rule is for {named}, but these are the rules of {owner}"))
        }
        (named, owner) => Ok(named.or(owner.map(str::to_owned))),
    }
}

impl Rule {
    fn acl(self, owner: Option<&str>) -> Result<v1::Acl, String> {
        let kind = RESOURCE_TYPES.parse(&self.resource_type)?;
        let name =
            self.name.or_else(|| (kind == AclResourceType::Cluster).then(|| rule::CLUSTER_NAME.to_owned()));
        Ok(v1::Acl {
            resource_type: kind.into(),
            name: name.filter(|name| !name.is_empty()).ok_or("it has no name")?,
            pattern_type: PATTERN_TYPES.parse(self.pattern_type.as_deref().unwrap_or("literal"))?.into(),
            principal: principal(self.principal.as_deref(), owner)?.ok_or("it has no principal")?,
            host: self.host.filter(|host| !host.is_empty()).unwrap_or_else(|| rule::ANY.to_owned()),
            operation: OPERATIONS.parse(&self.operation)?.into(),
            permission: PERMISSIONS.parse(self.permission.as_deref().unwrap_or("allow"))?.into(),
        })
    }
}

impl<'de> Deserialize<'de> for RuleLists {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for RuleLists {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of rules, or an object with such an array for each principal")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, rules: A) -> Result<Self, A::Error> {
        Ok(Self(vec![(None, Vec::deserialize(SeqAccessDeserializer::new(rules))?)]))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut lists: A) -> Result<Self, A::Error> {
        while let Some((principal, rules)) = lists.next_entry()? {
            self.0.push((Some(principal), rules));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The principals whose rules go, and the rules that come.
    fn summary(text: &str, only: Option<&str>) -> Result<(Vec<String>, Vec<String>), String> {
        let Change { delete, create, .. } = parse(text, only)?;
        Ok((
            delete.into_iter().filter_map(|filter| filter.principal).collect(),
            create.iter().map(rule::arguments).collect(),
        ))
    }

    #[test]
    fn a_file_replaces_the_rules_of_the_principals_that_it_names() {
        let text = r#"{"alice": [{"operation": "DescribeConfigs", "resource_type": "CLUSTER"}], "User:bob": [], "alice": [
            {"operation": "write", "resource_type": "transactional-id", "name": "a b", "pattern_type": "Prefixed", "permission": "deny"}]}"#;
        let (principals, rules) = summary(text, None).unwrap();
        assert_eq!(principals, ["User:alice", "User:bob"]);
        assert_eq!(
            rules,
            [
                "User:alice describe-configs --cluster",
                "User:alice write --transactional-id 'a b' --prefixed --deny"
            ]
        );
        assert_eq!(summary("[]", Some("User:a")), Ok((vec!["User:a".to_owned()], Vec::new())));
        for nothing in ["[]", "{}"] {
            assert!(parse(nothing, None).unwrap().delete.is_empty());
        }
    }

    #[test]
    fn what_is_listed_is_read_back() {
        let text = r#"[{"principal": "Group:x", "operation": "create_tokens", "resource_type": "user", "name": "*", "host": "::1"}]"#;
        let acls = parse(text, None).unwrap().create;
        let listed: serde_json::Value = acls.iter().map(rule::json).collect();
        assert_eq!(parse(&listed.to_string(), Some("Group:x")).unwrap().create, acls);
    }

    #[test]
    fn a_doubtful_file_changes_nothing() {
        let rule = |rest: &str| format!(r#"[{{"operation": "read", "resource_type": "topic"{rest}}}]"#);
        for (text, expected) in [
            (" \n".to_owned(), "it is empty"),
            ("null".to_owned(), "expected an array of rules"),
            (rule(""), "rule 1: it has no name"),
            (rule(r#", "name": "t", "permision": "deny""#), "unknown field `permision`"),
            (rule(r#", "name": "t", "pattern_type": "match""#), "not one of literal, prefixed"),
            (rule(r#", "name": "t", "principal": "bob""#), "is for User:bob, but"),
            (r#"{"bob": []}"#.to_owned(), "is for User:bob, but"),
        ] {
            let error = summary(&text, Some("User:alice")).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert_eq!(summary(&rule(r#", "name": "t""#), None).unwrap_err(), "rule 1: it has no principal");
    }
}

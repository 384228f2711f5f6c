//! What clients may use of each broker (KIP-13, KIP-55, KIP-124, KIP-546, KIP-599, KIP-612, KIP-936).

use std::{fmt, net::IpAddr, str::FromStr, sync::Arc};

use super::InvalidConfig;
use crate::ClusterImage;

/// Bytes a second of Produce requests.
pub const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
/// Bytes a second of fetched records.
pub const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";

/// Time spent on requests, in percent of one thread's.
pub const REQUEST_PERCENTAGE: &str = "request_percentage";
/// Partitions created or deleted a second.
pub const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";
/// New producer ids in an hour.
pub const PRODUCER_IDS_RATE: &str = "producer_ids_rate";
/// Kafka connections a second; the one quota of an [`Address`].
pub const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

/// Under a default, clients whose names begin with as many equal bytes share a quota.
const NAME_BYTES: usize = 256;

/// Which users, or which client ids, a quota is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// The quota does not tell them apart: all share it.
    All,
    /// Each that has no quota by name has one like it.
    Default,
    /// This one.
    Named(Arc<str>),
}

/// Whose quota. As text: `users/NAME`, `clients/NAME` or `users/NAME/clients/NAME`, where a name is `<default>` or has `%`, `/` and
/// `<` percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entity {
    /// As SASL or their certificates name them; `ANONYMOUS` without either.
    pub user: Who,
    /// As clients name themselves.
    pub client: Who,
}

impl Entity {
    /// From its text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let who = |name: &str| match name {
            "<default>" => Who::Default,
            name => Who::Named(name.replace("%2F", "/").replace("%3C", "<").replace("%25", "%").into()),
        };
        match text.split('/').collect::<Vec<_>>()[..] {
            ["users", user] => Some(Self { user: who(user), client: Who::All }),
            ["clients", client] => Some(Self { user: Who::All, client: who(client) }),
            ["users", user, "clients", client] => Some(Self { user: who(user), client: who(client) }),
            _ => None,
        }
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [("users", &self.user), ("clients", &self.client)].map(|(kind, who)| match who {
            Who::All => None,
            Who::Default => Some(format!("{kind}/<default>")),
            Who::Named(name) => {
                Some(format!("{kind}/{}", name.replace('%', "%25").replace('/', "%2F").replace('<', "%3C")))
            }
        });
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join("/"))
    }
}

/// Whose connections a quota is for; `None` is each address that has no quota of its own. As text: `ips/ADDRESS` or `ips/<default>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address(pub Option<IpAddr>);

impl Address {
    /// From its text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_prefix("ips/")? {
            "<default>" => Some(Self(None)),
            address => address.parse::<IpAddr>().ok().map(|address| Self(Some(address.to_canonical()))),
        }
    }

    /// Checks one entry of its quota.
    pub fn validate(name: &str, value: &str) -> Result<(), InvalidConfig> {
        validate_among(&[CONNECTION_CREATION_RATE], name, value)
    }

    /// The connections a second that a client's address may open.
    #[must_use]
    pub fn connection_rate(image: &ClusterImage, client: IpAddr) -> Option<f64> {
        let mut addresses = [Some(client.to_canonical()), None].into_iter();
        addresses.find_map(|address| {
            image.address_quota(Self(address)).get(CONNECTION_CREATION_RATE)?.parse().ok()
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(address) => write!(f, "ips/{address}"),
            None => f.write_str("ips/<default>"),
        }
    }
}

/// Checks one entry of the quota of an [`Entity`].
pub fn validate(name: &str, value: &str) -> Result<(), InvalidConfig> {
    let known = [
        PRODUCER_BYTE_RATE,
        CONSUMER_BYTE_RATE,
        REQUEST_PERCENTAGE,
        CONTROLLER_MUTATION_RATE,
        PRODUCER_IDS_RATE,
    ];
    validate_among(&known, name, value)
}

fn validate_among(known: &[&'static str], name: &str, value: &str) -> Result<(), InvalidConfig> {
    let name = *known
        .iter()
        .find(|known| **known == name)
        .ok_or_else(|| InvalidConfig::UnknownName { what: "quota", name: name.to_owned() })?;
    let (is_valid, expected) = match name {
        PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE => {
            (matches!(value.parse::<u64>(), Ok(1..)), "whole number above 0")
        }
        _ => (value.parse::<f64>().is_ok_and(|rate| rate.is_finite() && rate > 0.0), "number above 0"),
    };
    if is_valid { Ok(()) } else { Err(InvalidConfig::WrongType { name, value: value.to_owned(), expected }) }
}

/// The rate of that name which counts for a client, and who shares it. The quota that says most about the user wins, and of those
/// the one that says most about the client id.
#[must_use]
pub fn resolve(
    image: &ClusterImage,
    name: &str,
    user: &Arc<str>,
    client: &Arc<str>,
) -> Option<(Entity, u64)> {
    resolve_as(image, name, user, client)
}

/// As [`resolve`], for a rate of any type.
#[must_use]
pub fn resolve_as<T: FromStr>(
    image: &ClusterImage,
    name: &str,
    user: &Arc<str>,
    client: &Arc<str>,
) -> Option<(Entity, T)> {
    if image.quotas.is_empty() {
        return None;
    }
    let ways = |name: &Arc<str>| [Who::Named(name.clone()), Who::Default, Who::All];
    let all = ways(user)
        .into_iter()
        .flat_map(|user| ways(client).map(|client| Entity { user: user.clone(), client }));
    let (found, rate) = { all }.find_map(|one| {
        let rate = image.quotas.get(&one)?.get(name)?.parse().ok()?;
        Some((one, rate))
    })?;
    // Brokers remember who has used how much, and a client may call itself anything.
    let own = |who, name: &Arc<str>| match who {
        Who::All => Who::All,
        Who::Default if name.len() > NAME_BYTES => {
            Who::Named(name[..name.floor_char_boundary(NAME_BYTES)].into())
        }
        Who::Default | Who::Named(_) => Who::Named(name.clone()),
    };
    Some((Entity { user: own(found.user, user), client: own(found.client, client) }, rate))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigResource, Record};

    #[test]
    fn any_name_comes_back_from_its_text() {
        for name in ["", "a", "<default>", "a/clients/b", "%2F", "%25"] {
            let entity = Entity { user: Who::Named(name.into()), client: Who::Default };
            assert_eq!(Entity::parse(&entity.to_string()), Some(entity));
        }
        assert_eq!(Entity::parse("clients/a/users/b"), None);
    }

    #[test]
    fn the_most_exact_quota_counts() {
        let mut image = ClusterImage::new();
        let find = |image: &ClusterImage, name| resolve(image, name, &"u".into(), &"c".into());
        let weakest_first = [
            ("clients/<default>", "clients/c"),
            ("clients/c", "clients/c"),
            ("users/<default>", "users/u"),
            ("users/<default>/clients/<default>", "users/u/clients/c"),
            ("users/<default>/clients/c", "users/u/clients/c"),
            ("users/u", "users/u"),
            ("users/u/clients/<default>", "users/u/clients/c"),
            ("users/u/clients/c", "users/u/clients/c"),
        ];
        for (rate, (set, shared_by)) in (1..).zip(weakest_first) {
            let resource = ConfigResource::Quota(Entity::parse(set).unwrap());
            let (key, value) = (PRODUCER_BYTE_RATE.into(), Some(u64::to_string(&rate).into()));
            image.apply(image.index().next(), &Record::ConfigChange { resource, key, value });
            assert_eq!(find(&image, PRODUCER_BYTE_RATE), Some((Entity::parse(shared_by).unwrap(), rate)));
        }
        assert_eq!(find(&image, CONSUMER_BYTE_RATE), None);
    }
}

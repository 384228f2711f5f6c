//! `semel quota`: limits on what clients may use of each broker.

use std::net::IpAddr;

use clap::{ArgGroup, Args, Subcommand};
use semel_client::{Admin, ConfigChange, v1::describe_quotas_response::Quota};
use semel_metadata::config::quota::{
    Address, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, Entity,
    PRODUCER_BYTE_RATE, PRODUCER_IDS_RATE, REQUEST_PERCENTAGE, Who,
};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    flags,
    global::Global,
    login,
    output::{Io, Table, size},
};

/// The subcommands of `semel quota`.
#[derive(Subcommand, Debug)]
pub enum QuotaCommand {
    /// Show every quota
    List,
    /// Set a per-broker quota for a user, a client id or an IP address
    #[command(group(ArgGroup::new("rates").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        #[allow(missing_docs)] // clap would print it as the help of the flags
        entity: QuotaEntity,
        /// The produce rate in bytes per second, such as 10MB
        #[arg(long, value_name = "RATE", group = "rates", value_parser = flags::byte_rate)]
        produce: Option<u64>,
        /// The consume rate in bytes per second
        #[arg(long, value_name = "RATE", group = "rates", value_parser = flags::byte_rate)]
        consume: Option<u64>,
        /// Request handling time, as a percentage of one thread
        #[arg(long, value_name = "PERCENT", group = "rates", value_parser = percentage)]
        request_percentage: Option<f64>,
        /// Partitions created or deleted per second
        #[arg(long, value_name = "RATE", group = "rates", value_parser = positive)]
        controller_mutations: Option<f64>,
        /// New producer ids per hour
        #[arg(long, value_name = "RATE", group = "rates", value_parser = positive)]
        producer_ids: Option<f64>,
        /// New Kafka connections per second, for --ip or --default-ip
        #[arg(long, value_name = "RATE", group = "rates", value_parser = positive, conflicts_with_all = CLIENT_FLAGS)]
        connections: Option<f64>,
    },
    /// Remove a quota, or some of its limits
    Unset {
        #[command(flatten)]
        #[allow(missing_docs)]
        entity: QuotaEntity,
        /// Only the limit on producing
        #[arg(long)]
        produce: bool,
        /// Only the limit on consuming
        #[arg(long)]
        consume: bool,
        /// Only the limit on request time
        #[arg(long)]
        request_percentage: bool,
        /// Only the limit on creating and deleting partitions
        #[arg(long)]
        controller_mutations: bool,
        /// Only the limit on new producer ids
        #[arg(long)]
        producer_ids: bool,
        /// Only the limit on new connections
        #[arg(long, conflicts_with_all = CLIENT_FLAGS)]
        connections: bool,
    },
}

/// The clients that a quota is for.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
#[command(arg = login::USER.shadowed())]
pub struct QuotaEntity {
    /// For this user; unauthenticated clients are ANONYMOUS. To log in, put your own --user before `quota`
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// For each user without its own quota
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// For this client.id
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// For each client.id without its own quota
    #[arg(long, conflicts_with = "client")]
    default_client: bool,
    /// For the clients at this IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = CLIENT_FLAGS, conflicts_with_all = CLIENT_LIMITS)]
    ip: Option<IpAddr>,
    /// For each address that has no quota of its own
    #[arg(long, conflicts_with = "ip", conflicts_with_all = CLIENT_FLAGS, conflicts_with_all = CLIENT_LIMITS)]
    default_ip: bool,
}

/// Every kind of quota with its column, in the order of the flags.
const KINDS: [(&str, &str); 6] = [
    (PRODUCER_BYTE_RATE, "PRODUCE"),
    (CONSUMER_BYTE_RATE, "CONSUME"),
    (REQUEST_PERCENTAGE, "REQUEST TIME"),
    (CONTROLLER_MUTATION_RATE, "MUTATIONS"),
    (PRODUCER_IDS_RATE, "PRODUCER IDS"),
    (CONNECTION_CREATION_RATE, "CONNECTIONS"),
];
/// The flags that name clients, and those of their limits; neither goes with an address.
const CLIENT_FLAGS: [&str; 4] = ["user", "default_user", "client", "default_client"];
const CLIENT_LIMITS: [&str; 5] =
    ["produce", "consume", "request_percentage", "controller_mutations", "producer_ids"];

pub(crate) async fn run(command: QuotaCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    let names = KINDS.into_iter().map(|(name, _)| name.to_owned());
    let (entity, changes): (_, Vec<_>) = match command {
        QuotaCommand::List => return print(&admin, None, io).await,
        QuotaCommand::Set {
            entity,
            produce,
            consume,
            request_percentage,
            controller_mutations,
            producer_ids,
            connections,
        } => {
            let bytes = [produce, consume].map(|rate| rate.map(|rate| rate.to_string()));
            let others = [request_percentage, controller_mutations, producer_ids, connections];
            let rates = bytes.into_iter().chain(others.map(|rate| rate.map(|rate| rate.to_string())));
            (
                entity.name(),
                names.zip(rates).filter_map(|(name, rate)| Some(ConfigChange::Set(name, rate?))).collect(),
            )
        }
        QuotaCommand::Unset {
            entity,
            produce,
            consume,
            request_percentage,
            controller_mutations,
            producer_ids,
            connections,
        } => {
            let entity = entity.name();
            let Some(quota) = admin.describe_quotas().await?.into_iter().find(|quota| quota.entity == entity)
            else {
                return Err(Failure::advised(
                    format!("there is no quota for {entity}"),
                    "seethe quotas: semel quota list",
                ));
            };
            let named =
                [produce, consume, request_percentage, controller_mutations, producer_ids, connections];
            let is_whole = !named.contains(&true);
            let gone = names
                .zip(named)
                .filter(|(name, is_named)| *is_named || is_whole && !rate(&quota, name).is_null());
            (entity, gone.map(|(name, _)| ConfigChange::Delete(name)).collect())
        }
    };
    admin.alter_quota(&entity, &changes).await?;
    print(&admin, Some(&entity), io).await
}

impl QuotaEntity {
    fn name(self) -> String {
        if self.ip.is_some() || self.default_ip {
            return Address(self.ip.map(|ip| ip.to_canonical())).to_string();
        }
        let who = |name: Option<String>, is_default| match name {
            Some(name) => Who::Named(name.into()),
            None if is_default => Who::Default,
            None => Who::All,
        };
        Entity { user: who(self.user, self.default_user), client: who(self.client, self.default_client) }
            .to_string()
    }
}

/// A number above 0, which may have a fraction.
fn positive(text: &str) -> Result<f64, &'static str> {
    let number = text.trim().replace('_', "").parse::<f64>().ok();
    number
        .filter(|number| number.is_finite() && *number > 0.0)
        .ok_or("expected a number above 0, such as 20 or 0.5")
}

fn percentage(text: &str) -> Result<f64, &'static str> {
    positive(text.trim().trim_end_matches('%'))
}

/// Byte rates are whole numbers.
fn rate(quota: &Quota, name: &str) -> Value {
    match (name, quota.rates.get(name)) {
        (PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE, Some(bytes)) => json!(bytes),
        _ => json!(quota.exact_rates.get(name)),
    }
}

/// A quota as JSON.
fn row(quota: &Quota) -> Option<Value> {
    const DEFAULT: &str = "<default>";
    let mut row = match Address::parse(&quota.entity) {
        Some(Address(ip)) => {
            json!({"user": null, "client": null, "ip": ip.map_or(DEFAULT.to_owned(), |ip| ip.to_string())})
        }
        None => {
            let Entity { user, client } = Entity::parse(&quota.entity)?;
            let [user, client] = [user, client].map(|who| match who {
                Who::All => None,
                Who::Default => Some(DEFAULT.to_owned()),
                Who::Named(name) => Some(name.to_string()),
            });
            json!({"user": user, "client": client, "ip": null})
        }
    };
    for (name, _) in KINDS {
        row[name] = rate(quota, name);
    }
    Some(row)
}

fn cell(key: &str, value: &Value) -> String {
    let Some(rate) = value.as_f64() else { return value.as_str().unwrap_or("-").to_owned() };
    match key {
        PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE => format!("{}/s", size(rate as i64)),
        REQUEST_PERCENTAGE => format!("{rate} %"),
        PRODUCER_IDS_RATE => format!("{rate}/h"),
        _ => format!("{rate}/s"),
    }
}

/// All quotas, or that of one entity.
async fn print(admin: &Admin, only: Option<&str>, io: &mut Io) -> Result<(), Failure> {
    let quotas = admin.describe_quotas().await?;
    let shown = quotas.iter().filter(|quota| only.is_none_or(|entity| quota.entity == entity));
    let rows: Vec<Value> = shown.filter_map(row).collect();
    if io.is_json {
        return io.json(&rows.into());
    }
    // The rarer columns only if they have something to show.
    let is_shown = |(key, _): &(&str, &str)| {
        matches!(*key, "user" | "client" | PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE)
            || rows.iter().any(|row| !row[*key].is_null())
    };
    let columns = [("user", "USER"), ("client", "CLIENT"), ("ip", "IP")].into_iter().chain(KINDS);
    let (keys, titles): (Vec<_>, Vec<_>) = columns.filter(is_shown).unzip();
    let mut table = Table::new(&titles);
    for row in &rows {
        table.row(keys.iter().map(|key| cell(key, &row[*key])));
    }
    io.print(&table.render())
}

//! `semel quota`: limits on the bytes a second of Kafka clients.

use clap::{ArgGroup, Args, Subcommand};
use semel_client::{Admin, ConfigChange};
use semel_metadata::config::quota::{CONSUMER_BYTE_RATE, Entity, PRODUCER_BYTE_RATE, Who};
use serde_json::json;

use crate::{
    Global,
    failure::Failure,
    flags,
    output::{Io, Table, size},
};

/// The subcommands of `semel quota`.
#[derive(Subcommand, Debug)]
pub enum QuotaCommand {
    /// Show every quota
    List,
    /// Limit what a user or client id produces or consumes at each broker
    #[command(group(ArgGroup::new("rates").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        #[allow(missing_docs)] // clap would print it as the help of the flags
        entity: QuotaEntity,
        /// Bytes a second that may be produced, such as 10MB
        #[arg(long, value_name = "RATE", group = "rates", value_parser = flags::byte_rate)]
        produce: Option<u64>,
        /// Bytes a second that may be consumed
        #[arg(long, value_name = "RATE", group = "rates", value_parser = flags::byte_rate)]
        consume: Option<u64>,
    },
    /// Remove a quota, or one of its rates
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
    },
}

/// The clients that a quota is for.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub struct QuotaEntity {
    /// For this SASL user; ANONYMOUS without SASL
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// For each user that has no quota by name
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// For this client.id
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// For each client.id that has no quota by name
    #[arg(long, conflicts_with = "client")]
    default_client: bool,
}

pub(crate) async fn run(command: QuotaCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    let (entity, changes): (_, Vec<_>) = match command {
        QuotaCommand::List => return print(&admin, None, io).await,
        QuotaCommand::Set { entity, produce, consume } => {
            let rates = [(PRODUCER_BYTE_RATE, produce), (CONSUMER_BYTE_RATE, consume)];
            let set = |(name, rate): (&str, Option<u64>)| {
                Some(ConfigChange::Set(name.to_owned(), rate?.to_string()))
            };
            (entity.name(), rates.into_iter().filter_map(set).collect())
        }
        QuotaCommand::Unset { entity, produce, consume } => {
            let entity = entity.name();
            if !admin.describe_quotas().await?.iter().any(|quota| quota.entity == entity) {
                let next = Some("see the quotas: semel quota list".to_owned());
                return Err(Failure::Other { what: format!("there is no quota for {entity}"), next });
            }
            let rates =
                [(PRODUCER_BYTE_RATE, produce || !consume), (CONSUMER_BYTE_RATE, consume || !produce)];
            let gone = rates.into_iter().filter(|(_, goes)| *goes);
            (entity, gone.map(|(name, _)| ConfigChange::Delete(name.to_owned())).collect())
        }
    };
    admin.alter_quota(&entity, &changes).await?;
    print(&admin, Some(&entity), io).await
}

impl QuotaEntity {
    fn name(self) -> String {
        let who = |name: Option<String>, is_default| match name {
            Some(name) => Who::Named(name.into()),
            None if is_default => Who::Default,
            None => Who::All,
        };
        Entity { user: who(self.user, self.default_user), client: who(self.client, self.default_client) }
            .to_string()
    }
}

/// All quotas, or that of one entity.
async fn print(admin: &Admin, only: Option<&str>, io: &mut Io) -> Result<(), Failure> {
    let quotas = admin.describe_quotas().await?;
    let shown = quotas.iter().filter(|quota| only.is_none_or(|entity| quota.entity == entity));
    let rows = shown.filter_map(|quota| {
        let Entity { user, client } = Entity::parse(&quota.entity)?;
        let names = [user, client].map(|who| match who {
            Who::All => None,
            Who::Default => Some("<default>".to_owned()),
            Who::Named(name) => Some(name.to_string()),
        });
        Some((names, [PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE].map(|name| quota.rates.get(name).copied())))
    });
    if io.is_json {
        let rows = rows.map(|([user, client], [produce, consume])| {
            json!({"user": user, "client": client, PRODUCER_BYTE_RATE: produce, CONSUMER_BYTE_RATE: consume})
        });
        return io.json(&rows.collect());
    }
    let mut table = Table::new(&["USER", "CLIENT", "PRODUCE", "CONSUME"]);
    for (names, rates) in rows {
        let rates =
            rates.map(|rate| rate.map(|rate| format!("{}/s", size(rate.try_into().unwrap_or(i64::MAX)))));
        let ([user, client], [produce, consume]) = (names, rates);
        table.row([user, client, produce, consume].map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    io.print(&table.render())
}

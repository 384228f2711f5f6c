//! `semel user`: who may connect as a Kafka client.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use semel_client::{Admin, ConfigChange, Resource};
use serde_json::json;

use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, Table},
};

/// What can be done with users.
#[derive(Subcommand, Debug)]
pub enum UserCommand {
    /// Who there is
    List,
    /// Make a user, or change its password
    Set {
        /// What it gives as sasl.username
        name: String,
        /// Its password, of which a last line end is no part; - is standard input
        #[arg(long, value_name = "FILE", default_value = "-")]
        password_file: PathBuf,
    },
    /// Set a user for each file of a folder, such as a mounted Secret; others stay as they are
    Apply {
        /// Each file is named as its user, and holds the password
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Remove a user; connections that it has open go on
    Delete {
        /// Who
        name: String,
    },
}

pub(crate) async fn run(command: UserCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    match command {
        UserCommand::List => list(&admin, global.output, io).await,
        UserCommand::Set { name, password_file } => set(&admin, &name, &password_file, io).await,
        UserCommand::Apply { folder } => {
            let unread = |cause| Failure::Read { name: folder.display().to_string(), cause };
            let mut files: Vec<_> = folder.read_dir().and_then(Iterator::collect).map_err(unread)?;
            files.sort_by_key(std::fs::DirEntry::file_name);
            for file in files {
                // Kubernetes keeps its own in `..data`.
                if let Some(name) = file.file_name().to_str().filter(|name| !name.starts_with("..")) {
                    set(&admin, name, &file.path(), io).await?;
                }
            }
            Ok(())
        }
        UserCommand::Delete { name } => {
            let user = admin.describe_users().await?.into_iter().find(|user| user.name == name);
            let user = user.ok_or_else(|| Failure::Other {
                what: format!("there is no user {name}"),
                next: Some("see who there is: semel user list".to_owned()),
            })?;
            let changes: Vec<_> = user.mechanisms.into_iter().map(ConfigChange::Delete).collect();
            admin.alter_configs(&Resource::User(user.name), &changes, false).await?;
            io.tell(&format!("user {name}: deleted\n"));
            Ok(())
        }
    }
}

async fn list(admin: &Admin, output: Output, io: &mut Io) -> Result<(), Failure> {
    let users = admin.describe_users().await?.into_iter();
    if output == Output::Json {
        return io
            .json(&users.map(|user| json!({"name": user.name, "mechanisms": user.mechanisms})).collect());
    }
    let mut table = Table::new(&["USER", "MECHANISMS"]);
    users.for_each(|user| table.row([user.name, user.mechanisms.join(", ")]));
    io.print(&table.render())
}

async fn set(admin: &Admin, name: &str, password: &Path, io: &mut Io) -> Result<(), Failure> {
    let changes = ConfigChange::password(io.read(password)?.trim_end_matches(['\r', '\n']).as_bytes())
        .map_err(|_| Failure::other(format!("the password of user {name} is empty")))?;
    admin.alter_configs(&Resource::User(name.to_owned()), &changes, false).await?;
    io.tell(&format!("user {name}: password set\n"));
    Ok(())
}

//! `semel user`: the users that log in by password.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use semel_client::{Admin, ConfigChange, Resource, v1};
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::config::quota::{Entity, Who};
use semel_sasl::{Credential, Mechanism, salt_of_source};
use serde_json::{Value, json};

use crate::{
    consent::{Confirm, Yes},
    failure::Failure,
    global::Global,
    login,
    output::{Io, Table, many},
};

/// The subcommands of `user`.
#[derive(Subcommand, Debug)]
pub enum UserCommand {
    /// List users
    List,
    /// Create a user, or change its password
    #[command(arg = login::PASSWORD_FILE.shadowed())]
    Set {
        /// The user name, as in sasl.username
        name: String,
        /// A file with the new password; - is standard input, or a hidden prompt at a terminal. To log in, put your own
        /// --password-file before `user set`
        #[arg(long, value_name = "FILE", default_value = "-")]
        password_file: PathBuf,
    },
    /// Set a user for each file in a directory, such as a mounted Secret, and delete those whose files are gone
    ///
    /// A user is deleted only if its password was last set from the same source. Other users are left unchanged.
    Apply {
        /// The directory; each file's name is a user name, and its content is the password
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// A name for this set of users, if the directory's path changes between runs [default: the absolute path of DIR]
        #[arg(long, value_name = "NAME")]
        source: Option<String>,
        #[command(flatten)]
        yes: Yes,
    },
    /// Delete a user; its connections and streams are closed within a minute
    Delete {
        /// The user name
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) async fn run(command: UserCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let admin = global.connect().await?.admin();
    match command {
        UserCommand::List => list(&admin, io).await,
        UserCommand::Set { name, password_file } => {
            let result = set(&admin, &name, &password_file, io).await?;
            if io.is_json { io.json(&result) } else { Ok(()) }
        }
        UserCommand::Apply { folder, source, .. } => apply(&admin, &folder, source, io).await,
        UserCommand::Delete { name, .. } => {
            delete(&admin, find(&admin, &name).await?).await?;
            io.report(&format!("user {name}: deleted"), &json!({"name": name, "deleted": true}))?;
            note_leftovers(&admin, &name, io).await;
            Ok(())
        }
    }
}

async fn apply(admin: &Admin, folder: &Path, source: Option<String>, io: &mut Io) -> Result<(), Failure> {
    let unread = |cause| Failure::Read { name: folder.display().to_string(), cause };
    let mut files: Vec<_> = folder.read_dir().and_then(Iterator::collect).map_err(unread)?;
    files.sort_by_key(std::fs::DirEntry::file_name);
    // Not by where its links lead: a mounted Secret's change with its content.
    let path: PathBuf = std::path::absolute(folder).map_err(unread)?.components().collect();
    let source = source.unwrap_or_else(|| path.display().to_string());
    let mut wanted = Vec::new();
    for file in files {
        // Kubernetes keeps its own in `..data`.
        if let Some(name) = file.file_name().to_str().filter(|name| !name.starts_with("..")) {
            if name.starts_with('.') || name.ends_with('~') {
                return Err(Failure::other(format!(
                    "{} is a hidden or backup file, and would become a user: remove it; nothing was changed",
                    file.path().display()
                )));
            }
            let salt = salt_of_source(RealEntropy.uuid().into_bytes(), &source);
            wanted.push((name.to_owned(), credentials(name, &io.read(&file.path())?, &salt)?));
        }
    }
    let mut gone = admin.describe_users().await?;
    gone.retain(|user| {
        <[u8; 16]>::try_from(&user.salt[..]).is_ok_and(|salt| salt_of_source(salt, &source) == salt)
            && wanted.binary_search_by(|(name, _)| name.cmp(&user.name)).is_err()
    });
    io.confirm(&Vec::from_iter(
        gone.iter().map(|user| format!("delete user {}, whose file is gone", user.name)),
    ))?;
    let mut results = Vec::new();
    for (name, changes) in wanted {
        results.push(store(admin, &name, &changes, io).await?);
    }
    for user in gone {
        let name = user.name.clone();
        delete(admin, user).await?;
        io.tell_line(&format!("user {name}: deleted"));
        note_leftovers(admin, &name, io).await;
        results.push(json!({"name": name, "deleted": true}));
    }
    if io.is_json { io.json(&results.into()) } else { Ok(()) }
}

async fn delete(admin: &Admin, user: v1::describe_users_response::User) -> Result<(), Failure> {
    let changes: Vec<_> = user.mechanisms.into_iter().map(ConfigChange::Delete).collect();
    admin.alter_configs(&Resource::User(user.name), &changes, false).await?;
    Ok(())
}

/// ACLs and quotas belong to the name, so a later user with that name inherits them.
async fn note_leftovers(admin: &Admin, name: &str, io: &mut Io) {
    let principal = format!("User:{name}");
    let filter = v1::AclFilter { principal: Some(principal.clone()), ..v1::AclFilter::default() };
    // The user is deleted, so a failure here must not fail the command. ACLs may also be off.
    let acls = admin.describe_acls(filter).await.unwrap_or_default().len();
    let is_own = |entity: &Entity| matches!(&entity.user, Who::Named(user) if **user == *name);
    let quotas = admin.describe_quotas().await.unwrap_or_default();
    let quotas = quotas.iter().filter_map(|quota| Entity::parse(&quota.entity)).filter(is_own).count();
    let leftovers = [
        (acls, "ACL", format!("semel acl remove {principal} --all")),
        (quotas, "quota", "semel quota list, then semel quota unset".to_owned()),
    ];
    for (count, what, command) in leftovers.into_iter().filter(|(count, ..)| *count > 0) {
        io.tell_line(&format!(
            "note: the name {name} still has {}, which a new user with this name would inherit; to clean up: {command}",
            many(count as i64, what)
        ));
    }
}

pub(crate) async fn find(admin: &Admin, name: &str) -> Result<v1::describe_users_response::User, Failure> {
    let user = admin.describe_users().await?.into_iter().find(|user| user.name == name);
    user.ok_or_else(|| Failure::advised(format!("there is no user {name}"), "see the users: semel user list"))
}

async fn list(admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let users = admin.describe_users().await?.into_iter();
    if io.is_json {
        return io
            .json(&users.map(|user| json!({"name": user.name, "mechanisms": user.mechanisms})).collect());
    }
    let mut table = Table::new(&["USER", "MECHANISMS"]);
    users.for_each(|user| table.row([user.name, user.mechanisms.join(", ")]));
    io.print(&table.render())
}

async fn set(admin: &Admin, name: &str, file: &Path, io: &mut Io) -> Result<Value, Failure> {
    let password = if io.is_interactive && file == "-" { prompt(name, io)? } else { io.read(file)? };
    store(admin, name, &credentials(name, &password, RealEntropy.uuid().as_bytes())?, io).await
}

fn credentials(name: &str, password: &str, salt: &[u8]) -> Result<Vec<ConfigChange>, Failure> {
    let set = |mechanism: Mechanism| {
        let credential =
            Credential::of_password(mechanism, semel_model::input::password(password).as_bytes(), salt)
                .map_err(|_| Failure::other(format!("the password of user {name} is empty")))?;
        Ok(ConfigChange::Set(mechanism.name().to_owned(), credential.stored()))
    };
    Mechanism::ALL.into_iter().map(set).collect()
}

async fn store(admin: &Admin, name: &str, changes: &[ConfigChange], io: &mut Io) -> Result<Value, Failure> {
    admin.alter_configs(&Resource::User(name.to_owned()), changes, false).await?;
    io.tell_line(&format!("user {name}: password set"));
    Ok(json!({"name": name, "password_set": true}))
}

/// Reads a password from the terminal without echo, twice.
fn prompt(name: &str, io: &mut Io) -> Result<String, Failure> {
    let password = io.read_hidden(&format!("Password for {}: ", semel_model::input::escaped(name)))?;
    if !password.is_empty() && io.read_hidden("Repeat it: ")? != password {
        return Err(Failure::other("the passwords differ; nothing was changed"));
    }
    Ok(password)
}

pub(crate) async fn who_am_i(global: &Global, io: &mut Io) -> Result<(), Failure> {
    let caller = global.connect().await?.admin().who_am_i().await?;
    let principal = (!caller.node).then_some(caller.principal);
    if io.is_json {
        return io.json(&json!({"principal": principal, "node": caller.node}));
    }
    io.print(&format!("{}\n", semel_model::input::escaped(principal.as_deref().unwrap_or("node"))))
}

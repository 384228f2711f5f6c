//! A test's own connections to the database of a sink or an outbox.

use semel_sql::sqlx::{self, AnyPool, Executor as _, any::AnyPoolOptions};

/// Connects to PostgreSQL or SQLite.
pub(crate) async fn connect(url: &str) -> sqlx::Result<AnyPool> {
    sqlx::any::install_default_drivers();
    let options = AnyPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async move {
            // SQLite's writers lock readers out while they sync, which on a busy disk outlasts the default of five seconds.
            if connection.backend_name() == "SQLite" {
                connection.execute("PRAGMA busy_timeout = 60000").await?;
            }
            Ok(())
        })
    });
    options.connect(url).await
}

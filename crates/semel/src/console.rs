//! `semel console`: the web console as a process of its own.

use std::{io::Write as _, time::Duration};

use anyhow::Context as _;
use semel_console::{Arguments, Console, Upstream};
use semel_runtime::{shutdown, telemetry};

pub(crate) fn run(arguments: Arguments, global: semel_cli::Global) -> anyhow::Result<()> {
    anyhow::ensure!(
        !global.has_login_flag(),
        "login flags do not apply to the console: users log in from the browser"
    );
    let given = global.given;
    for (is_given, flag) in
        [(given.timeout, "--timeout"), (given.connect_wait, "--connect-wait"), (given.output, "--output")]
    {
        anyhow::ensure!(!is_given, "{flag} does not apply to the console");
    }
    let (servers, tls) = semel_cli::endpoints(global).map_err(anyhow::Error::from_boxed)?;
    let runtime = semel_runtime::build(None, "semel-console").context("cannot start the runtime")?;
    runtime
        .block_on(async {
            let telemetry = telemetry::init(&Default::default(), &Default::default())?;
            let stop = shutdown::on_signal()?;
            let console = arguments.bind(Upstream { servers, tls, is_single_node: false }).await?;
            announce(&console);
            console.serve(stop).await;
            anyhow::Ok(telemetry)
        })?
        .shutdown();
    // Dropping it would wait for a name lookup that hangs.
    runtime.shutdown_timeout(Duration::from_secs(1));
    Ok(())
}

pub(crate) fn announce(console: &Console) {
    // Whoever has read the line before this one may have closed the pipe.
    let _ = writeln!(std::io::stdout(), "semel console {}", console.url());
}

//! The output of `--dry-run`.

use serde_json::json;

use crate::{failure::Failure, output::Io};

pub(crate) fn print_dry_run(actions: &[String], io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        return io.json(&json!({"dry_run": true, "actions": actions}));
    }
    for action in actions {
        io.print(&format!("would {}\n", semel_model::input::escaped(action)))?;
    }
    end_dry_run(!actions.is_empty(), io)
}

pub(crate) fn end_dry_run(has_actions: bool, io: &mut Io) -> Result<(), Failure> {
    io.flush()?;
    io.tell(if has_actions {
        "nothing was changed (--dry-run)\n"
    } else {
        "there is nothing to do (--dry-run)\n"
    });
    Ok(())
}

//! The flags of the commands that destroy something.

use clap::Args;

// No doc comments on these two: one would replace the description of each command that flattens them.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Confirm {
    /// Show what would be done, and change nothing
    #[arg(long, help_heading = None::<&str>)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) yes: Yes,
}

#[derive(Args, Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "clap would show it")]
pub struct Yes {
    /// Do not ask for confirmation; without a terminal, anything destructive needs this
    #[arg(id = "yes", short, long, help_heading = None::<&str>)]
    pub(crate) is_given: bool,
}

impl From<Yes> for Confirm {
    fn from(yes: Yes) -> Self {
        Self { dry_run: false, yes }
    }
}

//! Commands that delete, reset or resend show their plan, and carry it out only with `--yes`.

use clap::Args;

use super::stdout;
use crate::error::CommandError;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ConfirmArgs {
    /// Applies the plan. Without this flag, the command prints the plan, changes nothing and exits with code
    /// 1
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

impl ConfirmArgs {
    /// Prints `plan`, and fails unless it is to be carried out.
    pub(crate) fn confirm(self, plan: &[u8]) -> Result<(), CommandError> {
        stdout::print(plan)?;
        if self.yes {
            Ok(())
        } else {
            Err(CommandError::failed("nothing was changed; --yes carries out this plan"))
        }
    }

    /// Like [`confirm`](Self::confirm), but fails after the plan if there is a `refusal`.
    pub(crate) fn confirm_unless(self, refusal: Option<String>, plan: &[u8]) -> Result<(), CommandError> {
        let Some(refusal) = refusal else { return self.confirm(plan) };
        stdout::print(plan)?;
        Err(CommandError::failed(format_args!("nothing was changed: {refusal}")))
    }
}

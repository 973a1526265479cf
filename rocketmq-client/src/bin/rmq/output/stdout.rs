//! Results on standard output.

use std::io::{self, Write as _};

use crate::error::CommandError;

/// Writes `text`. A reader that has closed the pipe, as `head` does, is no error.
pub(crate) fn print(text: &[u8]) -> Result<(), CommandError> {
    match write(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CommandError::failed(format_args!("the output cannot be written: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes `bytes` and waits until they are accepted.
pub(crate) fn write(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()
}

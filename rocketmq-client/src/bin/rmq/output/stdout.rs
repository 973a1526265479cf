//! Results on standard output.

use std::{
    io::{self, IsTerminal as _, Write as _},
    sync::LazyLock,
};

use crate::error::CommandError;

/// Writes `text`. A pipe closed by its reader, such as `head`, is not an error.
pub(crate) fn print(text: &[u8]) -> Result<(), CommandError> {
    match write(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CommandError::failed(format_args!("the output cannot be written: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes and flushes `bytes`. Control characters are escaped for a terminal, but not for a pipe or a file.
pub(crate) fn write(bytes: &[u8]) -> io::Result<()> {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    let mut out = io::stdout().lock();
    if *IS_TERMINAL { out.write_all(printable(bytes).as_bytes()) } else { out.write_all(bytes) }?;
    out.flush()
}

/// Clears the screen if standard output is a terminal.
pub(crate) fn clear_terminal() {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        // The write that follows reports a failure.
        drop(out.write_all(b"\x1b[2J\x1b[H"));
    }
}

/// Escapes invalid UTF-8, bidirectional overrides, and control characters other than line feeds and tabs.
fn printable(bytes: &[u8]) -> String {
    let is_safe = |c: char| {
        matches!(c, '\n' | '\t')
            || !(c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'))
    };
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_safe(c) { text.push(c) } else { text.extend(c.escape_debug()) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

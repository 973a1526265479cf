//! Running the program at a pseudo-terminal.

use std::{fs::File, io::Read as _};

use rustix::{
    fs::{Mode, OFlags, open},
    io::Errno,
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
};
use tokio::task::spawn_blocking;

use crate::process::command_as_typed;

/// Runs the program, and returns all that it has written to the terminal. It must succeed.
pub(crate) async fn rmq_at_terminal(line: &str) -> String {
    let (screen, terminal) = open_terminal().expect("a pseudo-terminal");
    let mut command = command_as_typed(line.split_whitespace());
    command.env_clear().env("TERM", "xterm");
    command.stdout(terminal.try_clone().expect("a free descriptor")).stderr(terminal);
    let mut child = command.spawn().expect("the program starts");
    // The command keeps the terminal open, and so the read would never end.
    drop(command);
    let written = spawn_blocking(|| read_all(screen)).await.expect("the terminal is read");
    assert_eq!(child.wait().await.expect("the program ends").code(), Some(0), "{written}");
    written
}

/// Returns the end that the test reads, and the end that the program writes.
fn open_terminal() -> Result<(File, File), Errno> {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&screen)?;
    unlockpt(&screen)?;
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = open(ptsname(&screen, Vec::new())?, flags, Mode::empty())?;
    Ok((screen.into(), terminal.into()))
}

fn read_all(mut screen: File) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = screen.read_to_end(&mut bytes) {
        // Linux reports the end of a terminal as this error.
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO));
    }
    String::from_utf8(bytes).expect("the program writes UTF-8")
}

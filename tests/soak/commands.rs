//! The soak driver's commands to a service, one per line of the file `$COMMANDS`.

use std::{env, fs, time::Duration};

use anyhow::Result;
use tokio::time::sleep;

/// Reads each command once.
#[derive(Default)]
pub(crate) struct Commands {
    read_bytes: usize,
}

impl Commands {
    /// Waits for the next complete line.
    pub(crate) async fn next(&mut self) -> Result<String> {
        loop {
            sleep(Duration::from_millis(100)).await;
            let text = fs::read_to_string(env::var("COMMANDS")?)?;
            if let Some((line, _)) = text[self.read_bytes..].split_once('\n') {
                self.read_bytes += line.len() + 1;
                return Ok(line.to_owned());
            }
        }
    }
}

//! A cluster's other users: operator requests, and long-running Java programs.

use std::fs;

use super::Cluster;
use crate::apache::{distribution::Distribution, error::HarnessError, process::Process, rpc};

impl Cluster {
    /// Sends the request `code` to the broker with the index `broker`, and returns the body of the response.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if the broker refuses.
    ///
    /// # Panics
    ///
    /// If the cluster has no such broker.
    pub fn request(
        &self,
        broker: usize,
        code: i32,
        fields: &[(&str, &str)],
        body: &str,
    ) -> Result<String, HarnessError> {
        let response = rpc::call(self.brokers[broker].address(), code, fields, body)?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }

    /// Starts the program `class` from `tests/fixtures/java` with Apache's client 5.5.0. Its output is kept
    /// in the cluster's subfolder `name`, so each program needs a unique name.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it cannot be compiled or started.
    pub fn start_java(&self, name: &str, class: &str, arguments: &[&str]) -> Result<Process, HarnessError> {
        let folder = self.folder.path().join(name);
        fs::create_dir(&folder).map_err(HarnessError::io(|| format!("create {folder:?}")))?;
        Process::spawn(name, Distribution::fetch("5.5.0")?.command(class, &folder, arguments)?, &folder)
    }
}

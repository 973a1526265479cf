//! The errors of the harness.

use std::{io, process::ExitStatus, time::Duration};

/// An error of the harness.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HarnessError {
    /// A program is not installed.
    #[error("cannot find {program}: these tests need JDK 25 and Maven 3.10, and some need Go 1.27")]
    NoTool {
        /// Its name.
        program: String,
    },
    /// A program failed or exited too early.
    #[error("{what} ended with {status}; output:\n{output}")]
    Ended {
        /// The program.
        what: String,
        /// Its exit status.
        status: ExitStatus,
        /// Its output.
        output: String,
    },
    /// An expected state was not reached in time.
    #[error("{what}: not within {limit:?}; last state:\n{state}")]
    NotInTime {
        /// The expected state.
        what: String,
        /// The time limit.
        limit: Duration,
        /// The last state.
        state: String,
    },
    /// Every attempt to start a server failed for a normally transient reason, such as a port that another
    /// process has taken.
    #[error("each of {starts} starts has failed; output of the last one:\n{output}")]
    NotStarted {
        /// The number of starts.
        starts: u32,
        /// The output of the last attempt.
        output: String,
    },
    /// Apache's consumer could not read topics.
    #[error("Java cannot read {topics}:\n{output}")]
    Unread {
        /// The topics, separated by spaces.
        topics: String,
        /// The exception.
        output: String,
    },
    /// A name server or broker refused a request of the harness.
    #[error("{peer} answered request {request} with {code}: {remark}")]
    Refused {
        /// Its address.
        peer: String,
        /// The code of the request.
        request: i32,
        /// The code of the response.
        code: i32,
        /// The remark of the response.
        remark: String,
    },
    /// An operation on a file, folder or socket failed.
    #[error("cannot {what}")]
    Io {
        /// The operation.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// A text is not the expected JSON.
    #[error("{what} is not as expected: {text}")]
    Json {
        /// The source of the text.
        what: &'static str,
        /// The text.
        text: String,
        /// The cause.
        source: serde_json::Error,
    },
}

impl HarnessError {
    /// Returns a closure for `map_err`. The description is built only if the operation fails.
    pub(crate) fn io<W: Into<String>>(what: impl FnOnce() -> W) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io { what: what().into(), source }
    }
}

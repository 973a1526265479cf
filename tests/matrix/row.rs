//! The rows of the fault matrix.

use std::time::Duration;

use rocketmq_transport::{Certainty, Stage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    Deadline,
    Dropped,
    Lost,
    Silent,
    Refuses,
    Saturation,
    Shutdown,
    /// The start-by time, which the producer sets if another broker could take another attempt.
    StartBy,
    /// The request or the response is not valid.
    Invalid,
}

impl Fault {
    /// The faults that have a row in each stage.
    pub(crate) const IN_EACH_STAGE: [Self; 7] = [
        Self::Deadline,
        Self::Dropped,
        Self::Lost,
        Self::Silent,
        Self::Refuses,
        Self::Saturation,
        Self::Shutdown,
    ];

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Deadline => "deadline",
            Self::Dropped => "future dropped",
            Self::Lost => "connection lost",
            Self::Silent => "peer silent",
            Self::Refuses => "peer refuses",
            Self::Saturation => "saturation",
            Self::Shutdown => "shutdown",
            Self::StartBy => "start-by time",
            Self::Invalid => "invalid",
        }
    }
}

/// A fault in a stage, and its effects.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) stage: Stage,
    pub(crate) fault: Fault,
    pub(crate) details: &'static str,
    pub(crate) tested: Tested,
    pub(crate) expect: Expect,
}

/// The request that a test makes for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tested {
    /// A call of the transport.
    Call,
    /// A send of the producer, with this script.
    Send(Script),
    /// The row is not possible.
    Nothing,
}

/// The actions of the name server and the broker, or the message, if they do not follow from the stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Script {
    NameServer(NameServer),
    /// The limit of the whole client is reached.
    ClientFull,
    EmptyBody,
    UnknownQueue,
    /// The body is larger than the limit for retained bytes.
    LargeBody,
    /// The broker responds with this code and remark.
    Respond(i32, &'static str),
    /// The broker responds with success, but without the queue and the offset.
    Unreadable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameServer {
    /// Responds with this route.
    Route(&'static str),
    /// Responds that it has no route.
    NoRoute,
    Silent,
    /// Closes the connection when a request arrives.
    Cut,
    /// Accepts no connection.
    Refuse,
}

/// The end of the request.
#[derive(Debug)]
pub(crate) enum Expect {
    Fails(Failure),
    /// The request was dropped, so there is no error and no log line. The peer has this number of complete
    /// frames, and the request leaves as many tombstones.
    Abandoned {
        frames: u64,
    },
    /// The request does not fail.
    Continues(&'static str),
    /// The fault is not possible in this stage, for this reason.
    Impossible(&'static str),
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: &'static str,
    pub(crate) certainty: Certainty,
    /// The time in the stage, which is the whole time of the request.
    pub(crate) ms: u64,
    /// The fields of the log line that other failures do not have.
    pub(crate) fields: &'static [(&'static str, &'static str)],
    pub(crate) next: Next,
    pub(crate) tombstones: u64,
}

/// The producer's next step after such an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// An attempt at another broker.
    Another,
    /// An attempt at the same broker on a new connection, then one at another broker.
    AgainThenAnother,
    /// An attempt at another broker, unless duplicates are forbidden.
    AnotherIfAllowed,
    /// Further lookups of the route, if the send may wait.
    LookUpAgain,
    /// None, for this reason.
    Stop(&'static str),
    /// Does not apply, because the attempts of a producer do not end like this.
    Never(&'static str),
}

impl Next {
    pub(crate) fn text(self) -> String {
        match self {
            Self::Another => "tries another broker".into(),
            Self::AgainThenAnother => "retries once on a new connection, then tries another broker".into(),
            Self::AnotherIfAllowed => "tries another broker, unless duplicates are forbidden".into(),
            Self::LookUpAgain => {
                "retries the lookup until the deadline; this row uses `attempts(1)`, so it stops".into()
            }
            Self::Stop(reason) => format!("stops: {reason}"),
            Self::Never(reason) => format!("does not apply: {reason}"),
        }
    }
}

impl Row {
    pub(crate) const fn new(
        stage: Stage,
        fault: Fault,
        details: &'static str,
        tested: Tested,
        expect: Expect,
    ) -> Self {
        Self { stage, fault, details, tested, expect }
    }

    pub(crate) fn budget(&self) -> Duration {
        Duration::from_millis(match (self.fault, self.stage) {
            (Fault::Deadline, _) => 500,
            (Fault::Silent, Stage::AwaitingResponse) => 3_000,
            _ => 60_000,
        })
    }

    /// The row in assertion messages.
    pub(crate) fn name(&self) -> String {
        format!("{} × {} ({})", self.stage, self.fault.as_str(), self.details)
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        match &self.expect {
            Expect::Fails(failure) => Some(failure),
            Expect::Abandoned { .. } | Expect::Continues(_) | Expect::Impossible(_) => None,
        }
    }
}

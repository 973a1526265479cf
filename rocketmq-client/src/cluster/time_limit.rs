//! How long a request may take.
//!
//! A timeout that the application has chosen covers its whole call. The client's own limit only guards against a silent peer: each request
//! has all of it, and continues while its connection delivers the responses before it.

use std::time::Duration;

use rocketmq_transport::{Admission, CallOptions, ExpiryPolicy, RequestDeadline};

/// The time limit of an operation, which may have several requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeLimit {
    /// All requests together have this time.
    Call(Duration),
    /// Each request lasts until its peer has been silent for [`MAX_SILENCE`]. One that fails is only repeated in the first such time.
    Silence,
}

impl TimeLimit {
    pub(crate) const fn time(self) -> Duration {
        match self {
            Self::Call(time) => time,
            Self::Silence => MAX_SILENCE,
        }
    }

    /// Until when an operation that begins now repeats its requests.
    pub(crate) fn begin(self) -> RequestDeadline {
        RequestDeadline::after(self.time())
    }

    /// Applies the limit to `options`, which have the deadline from [`begin`](Self::begin).
    pub(crate) const fn apply(self, mut options: CallOptions) -> CallOptions {
        if matches!(self, Self::Silence) {
            options.expiry = ExpiryPolicy::OnSilence;
        }
        options
    }
}

/// The options for any number of requests that the client makes by itself. They wait for their admission, and for a dial.
pub(crate) fn until_silence() -> CallOptions {
    let mut options = TimeLimit::Silence.apply(TimeLimit::Silence.begin().into());
    options.admission = Admission::Wait;
    options
}

/// After this time without a response, a peer counts as silent. Java's limits for such requests are 1 to 5 s.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(5);

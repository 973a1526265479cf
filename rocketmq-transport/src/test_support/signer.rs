//! A signer controlled by a test.

use std::{
    error::Error,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::sync::watch;

use crate::{
    codec::command::Request,
    config::signer::{SignError, Signature, Signer, Signing},
};

/// A signer that adds one field, `Signature`.
///
/// Requires the `test-support` feature.
#[derive(Debug)]
pub struct ScriptedSigner {
    readiness: watch::Sender<Readiness>,
    /// The counter synchronises no other memory, hence `Relaxed`.
    calls: AtomicUsize,
}

/// The behaviour of a [`ScriptedSigner`].
///
/// Requires the `test-support` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Sign immediately.
    Ready,
    /// Wait until another behaviour is set.
    Hold,
    /// Return an error.
    Fail,
}

impl ScriptedSigner {
    /// A signer with an initial `readiness`.
    #[must_use]
    pub fn new(readiness: Readiness) -> Self {
        Self { readiness: watch::Sender::new(readiness), calls: AtomicUsize::new(0) }
    }

    /// Changes the behaviour, also for requests that wait for a signature.
    pub fn set(&self, readiness: Readiness) {
        self.readiness.send_replace(readiness);
    }

    /// The number of calls to [`sign`](Signer::sign).
    #[must_use]
    pub fn calls(&self) -> usize {
        self.calls.load(Relaxed)
    }

    fn result(readiness: Readiness) -> Result<Signature, SignError> {
        match readiness {
            Readiness::Ready | Readiness::Hold => Ok(vec![(FIELD_NAME.into(), FIELD_VALUE.to_owned())]),
            Readiness::Fail => Err(Arc::new(ScriptedFailure)),
        }
    }
}

impl Signer for ScriptedSigner {
    fn max_header_bytes(&self) -> usize {
        FIELD_NAME.len() + FIELD_VALUE.len()
    }

    fn sign<'a>(&'a self, _: &'a Request<'a>) -> Signing<'a> {
        self.calls.fetch_add(1, Relaxed);
        let readiness = *self.readiness.borrow();
        if readiness != Readiness::Hold {
            return Signing::Ready(Self::result(readiness));
        }
        Signing::Pending(Box::pin(async move {
            let mut readiness = self.readiness.subscribe();
            let changed = readiness.wait_for(|readiness| *readiness != Readiness::Hold).await;
            Self::result(*changed.expect("the signer keeps the sender"))
        }))
    }
}

/// The error of a [`ScriptedSigner`].
#[derive(Debug)]
struct ScriptedFailure;

impl fmt::Display for ScriptedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the signer was told to fail")
    }
}

impl Error for ScriptedFailure {}

const FIELD_NAME: &str = "Signature";
const FIELD_VALUE: &str = "scripted";

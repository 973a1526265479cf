//! Tells a denial by Apache's proxy from an outage.
//!
//! While all brokers are down, the proxy caches that a user has no permissions. It loses and regains them
//! independently of the user, so sends can be denied for some seconds at either end of the outage. The remark
//! is that of any missing permission. A producer that has sent before therefore treats it as an outage for
//! [`MAX_DENIAL`], and as permanent afterwards.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{producer::outcome::error_kind::SendErrorKind, protocol::proxy, runtime::sync::Mutex};

/// What a producer remembers of the proxy's denials.
#[derive(Debug, Default)]
pub(crate) struct ProxyDenials {
    /// Since when each topic has been denied. `None` until the producer has stored a message.
    since: Mutex<Option<BTreeMap<Arc<str>, Instant>>>,
    /// Whether `since` is an empty map. It saves each send the lock, and is only changed under that lock.
    /// `Relaxed`: a send that reads a stale value counts as stored just before the denial.
    is_clear: AtomicBool,
}

impl ProxyDenials {
    /// Records that a broker has stored a message of `topic`.
    #[inline]
    pub(crate) fn record_stored(&self, topic: &str) {
        if !self.is_clear.load(Relaxed) {
            self.clear(topic);
        }
    }

    #[cold]
    fn clear(&self, topic: &str) {
        let mut guard = self.since.lock();
        let since = guard.get_or_insert_default();
        since.remove(topic);
        self.is_clear.store(since.is_empty(), Relaxed);
    }

    /// Records the proxy's `refusal` of a send to `topic`, and changes it to an outage while it may be one.
    #[cold]
    pub(crate) fn review(&self, topic: &Arc<str>, refusal: &mut SendErrorKind, now: Instant) {
        let SendErrorKind::Answer { remark, .. } = refusal else { return };
        let mut guard = self.since.lock();
        // The permissions of a producer that has never sent may never have been right.
        let Some(since) = &mut *guard else { return };
        if proxy::has_lost_user(remark) {
            // The outage goes on, so the denials at its end get the whole time again.
            since.clear();
        } else if let Some((code, remark)) = proxy::lost_permission(remark)
            && now < *since.entry(Arc::clone(topic)).or_insert(now) + MAX_DENIAL
        {
            *refusal = SendErrorKind::Answer { code, remark };
        }
        self.is_clear.store(since.is_empty(), Relaxed);
    }
}

/// How long denials count as an outage: three refreshes of the proxy's caches. Consumers wait as long.
const MAX_DENIAL: Duration = Duration::from_secs(60);

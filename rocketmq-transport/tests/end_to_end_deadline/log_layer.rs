//! A log layer that calls the transports of the running test whenever something is logged. It would deadlock
//! if the transport logged while it holds a lock.

use std::{
    cell::RefCell,
    sync::{Arc, Once, Weak},
};

use rocketmq_transport::{Transport, test_support::Dialing};
use tokio::runtime::Builder;
use tracing::{
    Event, Metadata, Subscriber,
    span::{Attributes, Id, Record},
};

use crate::{runtime_end::returns, support::*};

thread_local! {
    /// The transports of the tests on this thread.
    static INSPECTED: RefCell<Vec<Weak<Inspected>>> = const { RefCell::new(Vec::new()) };
}

/// The log layer calls the transport as long as this value exists.
pub(crate) struct Inspected(Transport);

/// Calls `transport` whenever this thread logs, unless a test installs a subscriber of its own.
pub(crate) fn inspect_on_log(transport: &Transport) -> Arc<Inspected> {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        tracing::subscriber::set_global_default(InspectingSubscriber)
            .expect("it is the only one for all threads");
    });
    let inspected = Arc::new(Inspected(transport.clone()));
    INSPECTED.with_borrow_mut(|all| {
        all.retain(|inspected| inspected.strong_count() > 0);
        all.push(Arc::downgrade(&inspected));
    });
    inspected
}

/// Calls all methods that read the state of a transport.
fn inspect() {
    let all = INSPECTED.with_borrow(Clone::clone);
    for inspected in all.iter().filter_map(Weak::upgrade) {
        let Inspected(transport) = &*inspected;
        let usage = transport.usage();
        let in_flight = transport.in_flight(1);
        assert!(in_flight.requests.len() <= 1 && !format!("{transport:?}").is_empty(), "{usage:?}");
    }
}

struct InspectingSubscriber;

impl Subscriber for InspectingSubscriber {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        inspect();
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {
        inspect();
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {
        inspect();
    }

    fn event(&self, _: &Event<'_>) {
        inspect();
    }

    fn enter(&self, _: &Id) {
        inspect();
    }

    fn exit(&self, _: &Id) {
        inspect();
    }

    fn try_close(&self, _: Id) -> bool {
        inspect();
        true
    }
}

#[test]
fn a_log_layer_that_calls_the_transport_does_not_deadlock() {
    returns(|| {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let (client, mut network) = setup(LARGE_PIPE);
            network.set_dialing(Dialing::Refuse(std::io::ErrorKind::ConnectionRefused));
            for _ in 0..10 {
                client.call(within(SECOND)).fails().await;
            }
            network.set_dialing(Dialing::Connect);
            elapse(SECOND).await;
            let mut idle = connected(&client, &mut network).await;
            elapse(101 * SECOND).await;
            let _peer = connected(&client, &mut network).await;
            idle.expect_end().await;
            client.transport.close(SECOND).await;
        });
    });
}

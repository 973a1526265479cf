//! Admission and the table of pending requests, without a connection.

use std::{hint::black_box, time::Duration};

use bytes::BytesMut;
use rocketmq_transport::{
    Command, FrameLimits, HeaderEncoding, Opaque, RequestDeadline, TransportConfig, decode_frame,
    test_support::{Completion, PendingTable},
};

use super::{
    call::paused_runtime,
    samples::{FIRST_OPAQUE, stored_frame},
};

/// Acquires and releases a permit of client, peer and class.
pub(super) fn admit_and_release(count: u64) {
    paused_runtime().block_on(async {
        let table = PendingTable::new(TransportConfig::default());
        for _ in 0..count {
            drop(black_box(table.admit(black_box(2_048)).expect("there is room")));
        }
    });
}

/// Admits and registers a request, and completes it with a response.
pub(super) fn register_and_complete(count: u64) {
    paused_runtime().block_on(async {
        let table = PendingTable::new(TransportConfig::default());
        let generation = table.open(FIRST_OPAQUE);
        let deadline = RequestDeadline::after(Duration::from_secs(30));
        // The same number for every count, so that the set-up has the same cost.
        let responses = (0..MOST).map(response).collect::<Vec<_>>();
        for response in responses.into_iter().take(usize::try_from(count).expect("a small count")) {
            let request = generation.register(deadline).expect("there is room");
            assert_eq!(table.complete_with(generation.owner(), response), Completion::Completed);
            black_box(request.outcome());
        }
    });
}

/// Admits, registers and queues a request, which expires before it is written.
pub(super) fn register_and_withdraw(count: u64) {
    paused_runtime().block_on(async {
        let table = PendingTable::new(TransportConfig::default());
        let generation = table.open(FIRST_OPAQUE);
        let deadline = RequestDeadline::after(Duration::from_secs(30));
        let _neighbours = (0..NEIGHBOURS).map(|_| generation.queue(deadline)).collect::<Vec<_>>();
        for _ in 0..count {
            let request = generation.queue(deadline).expect("there is room");
            request.expire();
            black_box(request.outcome());
        }
    });
}

/// The response to the request with this number.
fn response(number: u64) -> Command {
    let opaque = Opaque(FIRST_OPAQUE + i32::try_from(number).expect("a small number"));
    let mut frame = BytesMut::from(&stored_frame(opaque, HeaderEncoding::Json)[..]);
    decode_frame(&mut frame, &FrameLimits::default()).ok().flatten().expect("it is a whole frame")
}

/// The number of prepared responses.
pub(super) const MOST: u64 = 5_000;
/// The number of requests that stay in the queue.
const NEIGHBOURS: u64 = 100;

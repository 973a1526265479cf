//! Types and futures keep the auto traits that they had in a release. cargo-semver-checks does not see those
//! of an `async fn`.

use std::{
    future::ready,
    num::NonZeroUsize,
    panic::{RefUnwindSafe, UnwindSafe},
    time::Duration,
};

use rocketmq_client::{
    GroupAtBroker, GroupConsumer, MessageQueue, Offsets, PopConsumer, Producer, PullConsumer,
};

use crate::support::network::message;

fn assert_sync(_: impl Future + Send + Sync) {}

fn assert_unwind_safe(_: impl UnwindSafe + RefUnwindSafe) {}

const _: fn(GroupAtBroker) = assert_unwind_safe;

const _: fn(&Producer) = |producer| {
    assert_sync(producer.start());
    assert_sync(producer.submit(message()));
    assert_sync(producer.flush());
    assert_sync(producer.confirm_commits(Duration::ZERO));
};

const _: fn(&PopConsumer, &PullConsumer, &GroupConsumer) = |pop, pull, group| {
    let one = NonZeroUsize::MIN;
    assert_sync(pop.start());
    assert_sync(pop.receive());
    assert_sync(pop.receive_batch(one));
    assert_sync(pop.receive_batch_within(one, Duration::ZERO));
    assert_sync(pop.run(one, |_| ready(Ok::<(), String>(()))));
    assert_sync(pop.run_batches(one, one, Duration::ZERO, |_| ready(Ok::<(), String>(()))));
    assert_sync(pop.shutdown(Duration::ZERO));
    assert_sync(pull.start());
    assert_sync(group.shutdown(Duration::ZERO));
};

const _: fn(&Offsets, Vec<MessageQueue>) = |offsets, queues| {
    assert_sync(offsets.queues("orders"));
    assert_sync(offsets.latest(queues));
};

//! The loads under which clients are compared.

use std::{num::NonZeroUsize, time::Duration};

use crate::Load;

/// The main load of the transport.
pub(crate) const MOST: Load = Load::new(256, 128, 1);
const ONE: Load = Load::new(1, 128, 1);
pub(crate) const FEW: Load = Load::new(16, 128, 1);
const TWO_WORKERS: Load = Load::new(256, 128, 2);
/// The loads of the transport with the most rounds.
pub(crate) const LOADS: [Load; 3] = [ONE, MOST, TWO_WORKERS];
/// The loads of the producer. It has the default number of workers on two cores.
pub(crate) const PRODUCER_LOADS: [Load; 3] =
    [Load::new(1, 1_024, 2), Load::new(16, 1_024, 2), Load::new(256, 1_024, 2)];
/// The load of `submit` without keys.
pub(crate) const SUBMIT_LOAD: Load = Load::new(4_096, 100, 2);
/// The loads of the producers with automatic batches.
pub(crate) const BATCH_LOADS: [Load; 2] = [SUBMIT_LOAD, Load::new(256, 1_024, 2)];
/// The loads of ordered sends. Java has one message in flight for each queue under any load.
pub(crate) const ORDERED_LOADS: [Load; 2] = [Load::new(4_096, 100, 2), Load::new(4_096, 1_024, 2)];
/// The load of the producers of transactions. Java's needs a thread for each.
pub(crate) const TRANSACTION_LOAD: Load = Load::new(16, 1_024, 2);
/// The load of the consumers. Java's consumer has as many threads by default.
pub(crate) const CONSUMER_LOAD: Load = Load::new(20, 1_024, 2);
/// The load of consumers with handlers that wait.
pub(crate) const WAITING_LOAD: Load = Load::new(256, 1_024, 2);
pub(crate) const MANY_PENDING: usize = 100_000;
/// The most messages in a call of a batch handler, and how long a consumer waits for them.
pub(crate) const BATCH: NonZeroUsize = NonZeroUsize::new(32).expect("not zero");
pub(crate) const BATCH_WAIT: Duration = Duration::from_millis(10);

//! Compresses large bodies on blocking threads, so that other tasks keep running. Called by
//! `send/payload.rs`.

use std::{num::NonZeroUsize, sync::Arc, thread::available_parallelism};

use bytes::Bytes;
use tokio::{runtime::Handle, sync::Semaphore};

use crate::{
    message::{
        Message,
        compression::{Compression, compress},
    },
    runtime::{system::spawn_blocking, tasks::joined},
};

/// Compresses the bodies of a producer.
pub(crate) struct Compressor {
    pub(crate) settings: Compression,
    /// One permit per processor. More compressing threads would starve the runtime's tasks.
    threads: Arc<Semaphore>,
}

impl Compressor {
    pub(crate) fn new(settings: Compression) -> Self {
        let processors = available_parallelism().map_or(1, NonZeroUsize::get);
        Self { settings, threads: Arc::new(Semaphore::new(processors)) }
    }

    /// Whether the body of `message` is large enough to compress.
    pub(crate) fn accepts(&self, message: &Message) -> bool {
        message.body().len() >= self.settings.min_bytes
    }

    /// Compresses `body` in a blocking thread of `runtime`. `None` if it does not become smaller.
    pub(crate) async fn compress(&self, runtime: &Handle, body: Bytes) -> Option<Vec<u8>> {
        let thread = self.threads.clone().acquire_owned().await.ok()?;
        let format = self.settings.format;
        let compressing = spawn_blocking(runtime, move || {
            let compressed = compress(&body, format);
            // The closure owns the permit, because it keeps running if the send is cancelled.
            drop(thread);
            compressed
        });
        joined(compressing.await).flatten()
    }
}

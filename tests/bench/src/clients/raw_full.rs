//! The pipe with what a real client needs for each request: it encodes the header, parses that of the
//! response, and sets a timer for the deadline.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_bench_client::LoadCaller;
use rocketmq_transport::Code;
use tokio::time::timeout;

use super::{Multiplexed, pipe::Pipe};
use crate::{
    ClientOptions, Result,
    wire::{
        self, SendHeader,
        read::{self, RawHeader},
        write,
    },
};

/// A caller of a pipe that all callers of a connection share.
#[derive(Clone)]
pub(crate) struct RawFull {
    pipe: Arc<Pipe<(RawHeader, Bytes)>>,
    code: Code,
    body: Bytes,
    count: u64,
}

impl RawFull {
    /// One caller for each connection.
    pub(crate) async fn connect(options: &ClientOptions) -> Result<Vec<Self>> {
        let mut callers = Vec::new();
        for server in wire::servers(options) {
            let pipe = Pipe::connect(server, |frame| {
                let header = read::header(read::header_bytes(&frame)?, |_, _| ())?;
                Ok((header.opaque, (header, frame)))
            });
            callers.push(Self { pipe: pipe.await?, code: wire::SEND, body: wire::body(options), count: 0 });
        }
        Ok(callers)
    }
}

impl LoadCaller for RawFull {
    async fn call(&mut self) -> Result<()> {
        self.count += 1;
        let (opaque, response) = {
            let header = SendHeader::numbered(self.count);
            let write =
                |out: &mut Vec<u8>, opaque| write::send(out, self.code, &header, opaque, self.body.len());
            self.pipe.send(write, &self.body)
        };
        let Ok(response) = timeout(wire::deadline(self.code), response).await else {
            self.pipe.forget(opaque);
            return Err("no response in time".into());
        };
        match response? {
            (RawHeader { code: 0, flag, .. }, frame) if flag & 1 == 1 && !frame.is_empty() => Ok(()),
            _ => Err("refused".into()),
        }
    }
}

impl Multiplexed for RawFull {
    fn without_response(self) -> Self {
        Self { code: wire::NO_RESPONSE, ..self }
    }
}

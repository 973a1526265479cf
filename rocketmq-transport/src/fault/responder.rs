//! Injects request faults.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use tokio::time::sleep;

use super::{definition::RequestFault, script::FaultScript};
use crate::{
    codec::{
        Command,
        command::{Code, Response},
    },
    server::{
        ClientHandle, Handler,
        responder::{Responder, Responses},
    },
};

/// Responds as `handler` does, except for requests with a fault in `script`.
#[derive(Debug)]
pub(super) struct FaultyResponder<H> {
    pub(super) handler: Arc<H>,
    pub(super) script: FaultScript,
}

impl<H: Handler> Responder for FaultyResponder<H> {
    /// The fault, chosen on arrival, so that faults count requests in that order.
    type Prepared = Option<RequestFault>;

    fn prepare(&self, request: &Command, remote: SocketAddr) -> Self::Prepared {
        self.script.next_for_request(request, remote)
    }

    async fn respond(&self, request: Command, remote: SocketAddr, fault: Self::Prepared) -> Responses {
        let opaque = request.opaque();
        let handled = match fault {
            Some(RequestFault::Ignore) => return Responses::default(),
            Some(RequestFault::Answer { code, remark }) => {
                let remark = Some(remark).filter(|remark| !remark.is_empty());
                if !self.handler.is_partial_success(&request, code) {
                    return Some(Response { code, remark, header: Box::new(()), body: Bytes::new() }).into();
                }
                let with_status = |handled: Response| match handled.code {
                    Code::SUCCESS => Response { code, remark, ..handled },
                    _ => handled,
                };
                return self.handler.handle(request, remote).await.map(with_status).into();
            }
            _ => Responses::from(self.handler.handle(request, remote).await),
        };
        match fault {
            Some(RequestFault::Delay(delay)) => {
                sleep(delay).await;
                handled
            }
            Some(RequestFault::Never) => Responses::default(),
            Some(RequestFault::Twice) => Responses { copies: 2, ..handled },
            Some(RequestFault::Opaque(wrong)) => {
                Responses { opaque: Some(self.script.wrong_opaque(wrong, opaque, remote)), ..handled }
            }
            Some(RequestFault::Garbage { bytes }) => {
                Responses { raw: vec![0xff; bytes].into(), ..Responses::default() }
            }
            Some(RequestFault::Ignore | RequestFault::Answer { .. }) | None => handled,
        }
    }

    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        self.handler.connected(remote, client);
    }

    fn disconnected(&self, remote: SocketAddr) {
        self.handler.disconnected(remote);
    }
}

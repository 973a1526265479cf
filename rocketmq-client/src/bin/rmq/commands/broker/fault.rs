//! The argument `--fault`.

use std::str::FromStr;

use rocketmq_client::{EmbeddedBroker, FaultSite};
use rocketmq_transport::{Excerpt, fault::Fault};

/// `[at=SERVER,]FAULT`: a fault and where to inject it. Without `at`, it applies to every broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FaultSpec {
    pub(crate) site: FaultSite,
    pub(crate) fault: Fault,
}

impl FromStr for FaultSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (site, fault) = match text.strip_prefix("at=") {
            None => (FaultSite::EveryBroker, text),
            Some(rest) => {
                let (server, fault) = rest.split_once(',').unwrap_or((rest, ""));
                (site(server)?, fault)
            }
        };
        let fault = Fault::parse(fault, &[EmbeddedBroker::QUEUE]).map_err(|error| error.to_string())?;
        Ok(Self { site, fault })
    }
}

fn site(server: &str) -> Result<FaultSite, String> {
    let broker = || server.strip_prefix("broker-")?.parse().ok();
    match server {
        "namesrv" => Ok(FaultSite::NameServer),
        server => broker().map(FaultSite::Broker).ok_or_else(|| {
            format!("at is {:?}, expected namesrv, broker-0, broker-1 or so on", Excerpt::name(server))
        }),
    }
}

/// The text of `--help` about faults, in lines that fit a terminal of 100 columns.
pub(crate) const HELP: &str = "\
Injects a fault: [at=SERVER,][code=N,][queue=N,][skip=N,][times=N,]FAULT; may be
repeated. For example `code=310,times=2,answer=2:busy`, `at=broker-1,queue=3,never`,
`cut=out:100:rst`.

SERVER is namesrv, or broker-0, broker-1 and so on. Without it, the fault applies to every
broker, and each broker counts separately. A fault affects either requests or connections.
`code` and `queue` restrict it to requests with that request code and queue id. It spares
the first `skip` matches, and then affects the next `times` (by default, all of them). If
several faults match a request, only the first applies.

Request faults:
  delay=MS               handled at once, answered MS later
  never                  handled, never answered
  ignore                 neither handled nor answered
  twice                  answered twice
  opaque=unknown         answered with an unknown opaque (request id)
  opaque=foreign         answered with the opaque of a request on another connection
  answer=CODE[:REMARK]   not handled, answered with this; REMARK is the rest of the text
  garbage[=BYTES]        handled, answered with bytes that are not a frame [default: 64]

As at a real broker, a send that is answered with 10, 11 or 12 (not durable) is stored.

Connection faults:
  connect=slow:MS        nothing is read for the first MS
  connect=refuse         connections are refused; without skip and times
  stop-reading[=BYTES]   nothing is read after the first BYTES [default: 0]
  cut=in:BYTES:HOW       closed after BYTES from the client
  cut=out:BYTES:HOW      closed after BYTES to the client

HOW is fin, rst, or half: the server stops writing but keeps reading.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_for_every_broker_unless_it_names_a_server() {
        for (text, site) in [
            ("code=310,never", FaultSite::EveryBroker),
            ("at=namesrv,code=310,never", FaultSite::NameServer),
            ("at=broker-12,code=310,never", FaultSite::Broker(12)),
        ] {
            let fault = "code=310,never".parse().unwrap();
            assert_eq!(text.parse(), Ok(FaultSpec { site, fault }), "{text}");
        }
    }

    #[test]
    fn an_invalid_server_and_a_missing_fault_are_refused() {
        for (text, reason) in [
            ("at=broker,never", "at is \"broker\", expected namesrv"),
            ("at=broker-x,never", "at is \"broker-x\", expected namesrv"),
            ("at=namesrv", "the fault is missing"),
            ("never,at=namesrv", "\"at=namesrv\" follows the fault"),
        ] {
            let error = text.parse::<FaultSpec>().unwrap_err();
            assert!(error.starts_with(reason), "{text}: {error}");
        }
    }
}

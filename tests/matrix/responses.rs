//! The responses of a broker to a send, and the producer's next step.

use rocketmq_transport::{
    Certainty::{self, Refused, Unknown},
    Stage,
};

use crate::{
    retries::check_next,
    row::{
        Fault,
        Next::{self, AgainThenAnother, Another, AnotherIfAllowed, Stop},
        Row, Script, Tested,
    },
    table::fails,
};

/// The status of a broker that is shutting down.
pub(crate) const GO_AWAY: i32 = 1500;

#[derive(Debug)]
pub(crate) struct ResponseRow {
    pub(crate) codes: &'static str,
    pub(crate) meaning: &'static str,
    pub(crate) certainty: Certainty,
    pub(crate) next: Next,
    /// The codes and remarks that the test uses.
    samples: &'static [(i32, &'static str)],
}

/// The responses to a message that is not stored, or only in part. The others are tested in `tests/client`.
pub(crate) const RESPONSES: [ResponseRow; 7] = [
    ResponseRow {
        codes: "2, 14, 17",
        meaning: "this broker cannot store the message: busy or flow control (2), replica or disk full (14), no such topic (17)",
        certainty: Refused,
        next: Another,
        samples: &[(2, "[OVERLOAD]"), (14, "disk full"), (17, "topic[t] not exist")],
    },
    ResponseRow {
        codes: "1500",
        meaning: "the broker is shutting down",
        certainty: Refused,
        next: AgainThenAnother,
        samples: &[(GO_AWAY, "please go away")],
    },
    ResponseRow {
        codes: "16 with `sending message is forbidden` in the remark",
        meaning: "the broker or the topic is not writable",
        certainty: Refused,
        next: Another,
        samples: &[(16, "the broker[127.0.0.1] sending message is forbidden")],
    },
    ResponseRow {
        codes: "16 otherwise; 1 with a remark of [access control](reference/acl.md#when-a-broker-refuses) (4.x, proxy)",
        meaning: "the sender is not authorised at this broker",
        certainty: Refused,
        next: Another,
        samples: &[
            (16, ""),
            (16, "no permission"),
            (1, "org.apache.rocketmq.acl.common.AclException: signature mismatch"),
            (1, "check signature failed."),
        ],
    },
    ResponseRow {
        codes: "3, 13, 15, 29, 604",
        meaning: "the request is not valid or not supported",
        certainty: Refused,
        next: Stop("no broker accepts the message"),
        samples: &[(3, "unknown code"), (13, "too large"), (15, ""), (29, ""), (604, "")],
    },
    ResponseRow {
        codes: "1 otherwise",
        meaning: "the broker failed before or after it stored the message",
        certainty: Unknown,
        next: AnotherIfAllowed,
        samples: &[(1, ""), (1, "java.lang.NullPointerException")],
    },
    ResponseRow {
        codes: "any other code",
        meaning: "a code that this client does not know",
        certainty: Unknown,
        next: AnotherIfAllowed,
        samples: &[(18, ""), (777, "what is this"), (9_999, ""), (-1, ""), (i32::MAX, "")],
    },
];

#[tokio::test(start_paused = true)]
async fn each_response_of_a_broker_leads_to_the_next_step_in_the_table() {
    for ResponseRow { meaning, certainty, next, samples, .. } in &RESPONSES {
        for (code, remark) in *samples {
            let tested = Tested::Send(Script::Respond(*code, remark));
            let expect = fails("RMQ-C08", *certainty, 200, *next);
            let row = Row::new(Stage::AwaitingResponse, Fault::Refuses, meaning, tested, expect);
            check_next(&row, row.failure().expect("a failure")).await;
        }
    }
}

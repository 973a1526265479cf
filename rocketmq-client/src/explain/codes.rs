//! The texts for the codes of failures. `tests/matrix` generates `docs/errors.md` from this module.

#[derive(Debug)]
pub struct CodeText {
    pub code: &'static str,
    pub meaning: &'static str,
    /// What a developer can do in the program.
    pub developer: &'static str,
    /// What an operator should check.
    pub operator: &'static str,
}

/// All codes in order.
pub const CODES: [CodeText; 39] = [
    CodeText {
        code: "RMQ-T01",
        meaning: "The request reached its deadline. `stage` says what it was waiting for.",
        developer: "`NotSent`: send again if there is time. `Unknown`: `late_outcome` waits for a response that may \
                    still arrive, and `resolve_unknown` asks the brokers whether they have the message. Or send \
                    again if a duplicate does no harm.",
        operator: "Find the largest of the `*_ms` fields. `connect_ms`: the network path to the peer. \
                   `before_write_ms`, `writing_ms`: the peer reads too slowly. `awaiting_response_ms`: with \
                   `received_since_written=true`, the peer works but this request is slow (disk, store lock, \
                   threads); with `false`, the peer has sent nothing since, and may be frozen or disconnected. With \
                   `peer_late_ms`, it responds, but too late. With `client_stalled_ms`, our own runtime stood still.",
    },
    CodeText {
        code: "RMQ-T02",
        meaning: "No byte was sent before the start-by time. A producer withdraws a request after half of the remaining time if \
                  another broker is faster, and on a full link when its answer would come too late.",
        developer: "The producer tries again while it has time. If you call the transport directly with \
                    `start_by`, you can use another peer without the risk of a duplicate.",
        operator: "The same as for RMQ-T01 in the same stage.",
    },
    CodeText {
        code: "RMQ-T03",
        meaning: "A limit of this client for requests or bytes in flight was reached. `admission` has the level \
                  (class, peer, client), the dimension, the limit and the usage.",
        developer: "Send more slowly, wait for admission (`max_in_flight` of a producer, \
                    `Admission::Wait` in the transport), or raise the limit in \
                    `admission`.",
        operator: "Find out why so many requests are in flight. Requests to a slow or silent peer count against the limit \
                   until their deadlines. Other lines with the same `peer` have the details.",
    },
    CodeText {
        code: "RMQ-T04",
        meaning: "The request alone is larger than a limit. With these settings it can never be sent.",
        developer: "Make the message smaller, or raise the limit in `admission`.",
        operator: "Nothing on the broker. The settings of the client do not fit its messages.",
    },
    CodeText {
        code: "RMQ-T05",
        meaning: "The request does not fit a frame: it is longer than `max_frame_bytes`, or its header is longer \
                  than `max_header_bytes`.",
        developer: "Make the body or the properties smaller.",
        operator: "Nothing on the broker. It did not receive the request.",
    },
    CodeText {
        code: "RMQ-T06",
        meaning: "The dial failed. The text has the cause: connection refused, no route to the host, name not \
                  resolved, no local port available, no connection within `connect_timeout`, or why the TLS handshake \
                  has failed. If nobody has accepted a connection at a private, loopback or link-local IP address, the \
                  text ends with the reason that is likely: *the broker announced 172.17.0.3:10911, which may be \
                  reachable only in its own network*.",
        developer: "Send again. The producer does so at another broker.",
        operator: "Refused: check that the broker is running and that the route has the right port. Timeout or no \
                   route: check the network and the firewall. Not resolved: check the name service. Address not \
                   available: the client's machine has no free local port; look for sockets in TIME_WAIT. \
                   Announced by the broker: set `brokerIP1` in the configuration of the broker to an address that \
                   its clients can reach, or an address map in the client. TLS and address maps: see \
                   [networks.md](networks.md).",
    },
    CodeText {
        code: "RMQ-T07",
        meaning: "An earlier dial failed, or an earlier connection ended before its first response, and the backoff \
                  has not ended yet. The text has the cause.",
        developer: "Nothing: the backoff is at most `max_backoff`, and the producer uses another broker or waits.",
        operator: "Check the cause in the text. If a peer accepts connections and closes them at once, it is often a \
                   proxy without a backend, the port of another service, or a broker that is starting.",
    },
    CodeText {
        code: "RMQ-T08",
        meaning: "The signer failed, so the request was not sent. The text has the signer's error.",
        developer: "Handle the error of the signer: missing keys, a wrong clock, or a remote signing service.",
        operator: "Check where the signer gets its keys. The broker did not receive the request.",
    },
    CodeText {
        code: "RMQ-T09",
        meaning: "The connection ended before the response. The text has the cause: closed by the peer, reset, \
                  malformed bytes, or a socket that accepted nothing for `max_write_stall`.",
        developer: "`NotSent`: send again. `Unknown`: the broker may have stored the message; send again only if a \
                    duplicate does no harm.",
        operator: "Check whether the broker was restarted or killed at that time. Write stall: check the broker's \
                   machine, because nothing reads from its socket. Malformed bytes: check the port. A port that may require TLS: see \
                   networks.md. Idle connections \
                   that are closed: look for a firewall or load balancer with a shorter idle timeout than ours.",
    },
    CodeText {
        code: "RMQ-T10",
        meaning: "The transport was closed before the request ended, usually by a shutdown of the producer.",
        developer: "Stop sending first, and give the shutdown enough time for the sends in flight. A message with \
                    the certainty `Unknown` may be stored.",
        operator: "Nothing, if the program was being stopped. Otherwise check the program.",
    },
    CodeText {
        code: "RMQ-T11",
        meaning: "A setting cannot be parsed or used: a choice, a limit, an address, credentials, a TLS file or a \
                  proxy.",
        developer: "Correct the value that the text names. No request was sent.",
        operator: "Check the configuration, and that its files can be read.",
    },
    CodeText {
        code: "RMQ-T12",
        meaning: "A frame, its JSON or a field of its header is malformed.",
        developer: "You see this code as the cause of another failure, or if you decode frames yourself.",
        operator: "Check that the port is one of RocketMQ, and whether it requires TLS.",
    },
    CodeText {
        code: "RMQ-T13",
        meaning: "Code of the application has panicked: a connector, resolver, signer, header or request handler.",
        developer: "Correct that code. The text says which it was.",
        operator: "Look for the panic in the program's output.",
    },
    CodeText {
        code: "RMQ-C01",
        meaning: "The message is not valid: its topic, its size or its properties. The text has the details.",
        developer: "Correct the message. No broker accepts it.",
        operator: "Nothing. No request was sent.",
    },
    CodeText {
        code: "RMQ-C02",
        meaning: "The timeout was used up before the first attempt, usually by the route lookup. The text then has \
                  the name servers, and how long each did not respond. In the stage Admission, a send waited for \
                  `max_in_flight`, or a submitted message for earlier ones at a broker that had become slower.",
        developer: "Give the producer its topics and call `start()`, so that the routes are cached before the first \
                    send.",
        operator: "Check the name servers. If `route_ms` is near `budget_ms`, they respond too slowly or not at all.",
    },
    CodeText {
        code: "RMQ-C03",
        meaning: "All name servers that responded have no route for the topic, and no topic to inherit from.",
        developer: "Check the name of the topic.",
        operator: "Create the topic; brokers in production should not create topics automatically. Check that the \
                   client uses the name servers of the right cluster, and that the brokers are registered there.",
    },
    CodeText {
        code: "RMQ-C04",
        meaning: "The topic has a route, but no broker in it has both a master and a writable queue. The text has \
                  the reason for each broker. In other calls than sends: the broker has no master, or is closed for reading.",
        developer: "Nothing in the program.",
        operator: "Check the reasons in the text: a master that is not running, a missing write permission (`perm`), \
                   or the address that a broker registers (`brokerIP1`).",
    },
    CodeText {
        code: "RMQ-C05",
        meaning: "No name server returned a usable response. The text lists each with its cause.",
        developer: "Configure more than one name server.",
        operator: "Check the listed name servers. Each cause has a code of its own on this page.",
    },
    CodeText {
        code: "RMQ-C06",
        meaning: "The call named a queue that does not exist in the topic or is not writable.",
        developer: "Take queues from a current route, or let the producer select the queue.",
        operator: "Check whether the topic now has fewer queues, or its broker lost its write permission.",
    },
    CodeText {
        code: "RMQ-C07",
        meaning: "The body cannot be kept for a retry: the client's limit for retained bytes is reached.",
        developer: "Send more slowly, or raise `client_limit.bytes`. A producer with one attempt retains nothing.",
        operator: "The same as for RMQ-T03.",
    },
    CodeText {
        code: "RMQ-C08",
        meaning: "The broker responded that the message is not stored, or that an error occurred. The text has the \
                  broker's code and remark; the table of responses below explains them.",
        developer: "`Refused`: the message is not stored. `Unknown`: it may be stored.",
        operator: "Check the broker's log at that time. Busy or flow control: check its load. Not authorised: check \
                   the access key and its permissions.",
    },
    CodeText {
        code: "RMQ-C09",
        meaning: "The broker responded that the message is stored, but the response has no valid queue or offset. In \
                  other calls than sends: the response cannot be read.",
        developer: "Treat the message as stored. Sending it again stores it twice.",
        operator: "Check what is between client and broker, and the broker's version. RocketMQ does not send such \
                   responses.",
    },
    CodeText {
        code: "RMQ-C10",
        meaning: "The producer or consumer was shut down. A send ends so before its first attempt, or between two. A batch also ends so if its runtime does.",
        developer: "Do not send after a shutdown, and flush submitted messages before their runtime ends.",
        operator: "Nothing, if the program was being stopped. Otherwise check the program.",
    },
    CodeText {
        code: "RMQ-C11",
        meaning: "`resolve_unknown` was called for a send without an `Unknown` attempt. No request was sent.",
        developer: "Call it only for errors with the certainty `Unknown`.",
        operator: "Nothing.",
    },
    CodeText {
        code: "RMQ-C12",
        meaning: "No broker that responded to `resolve_unknown` has the message, and some brokers did not respond. \
                  The text lists them with their causes.",
        developer: "Call it again: a broker that did not respond may have the message.",
        operator: "Check the listed brokers. Each cause has a code of its own on this page.",
    },
    CodeText {
        code: "RMQ-C13",
        meaning: "A broker has stored the message of `request`, and no reply came by the deadline.",
        developer: "A consumer may have processed it. Send it again only if that does no harm. \
                    `unexpected_replies` counts replies that came too late.",
        operator: "Check that the consumers of the topic run, how far they are behind, and that they reply. A consumer \
                   whose reply was refused has logged that.",
    },
    CodeText {
        code: "RMQ-C14",
        meaning: "The reply to a `request` cannot be read. The source of the error says why.",
        developer: "The consumer has processed the request. Check how it compresses its replies.",
        operator: "Check the version of the client that has replied.",
    },
    CodeText {
        code: "RMQ-C15",
        meaning: "A client, producer or consumer cannot be built with these settings.",
        developer: "Correct the setting that the text names: see [settings.md](settings.md).",
        operator: "Check the configuration. No request was sent.",
    },
    CodeText {
        code: "RMQ-C16",
        meaning: "An argument is invalid: a group, an offset, a message id or a recall handle.",
        developer: "Correct the argument.",
        operator: "Nothing, unless the group should exist.",
    },
    CodeText {
        code: "RMQ-C17",
        meaning: "A queue does not have the offset at which a pull consumer would continue, and `invalid_offset` is \
                  `Fail`.",
        developer: "Decide where to continue. The error has the offsets that the queue has.",
        operator: "Check whether the group was behind for longer than the broker keeps messages, or the topic was \
                   created again.",
    },
    CodeText {
        code: "RMQ-C18",
        meaning: "A received message cannot be read. The source of the error says why.",
        developer: "Record it in `on_unreadable`. Raise `max_body_bytes` if the body is too large.",
        operator: "Check how its producer compresses, and the broker's store.",
    },
    CodeText {
        code: "RMQ-C19",
        meaning: "Not all brokers have confirmed that they created the topic, or running members have undone the reset of one queue.",
        developer: "Repeat the call. The error lists the brokers that have the topic, and the failures of the others. Before a reset, stop the members.",
        operator: "Check the listed brokers and the permissions of the access key.",
    },
    CodeText {
        code: "RMQ-C20",
        meaning: "An operation on offsets has failed for some or all queues.",
        developer: "Iterate over the `OffsetResults` for the code of each queue, and repeat the call for those that have \
                    failed.",
        operator: "Many queues not started: the timeout is too short for their number. Otherwise check the listed \
                   brokers.",
    },
    CodeText {
        code: "RMQ-C21",
        meaning: "Commits of transactions are unconfirmed, so their messages may never be delivered.",
        developer: "Keep a producer of the group with a `transaction_checker` running.",
        operator: "Check that the brokers are reachable, and look for the listed messages.",
    },
    CodeText {
        code: "RMQ-C22",
        meaning: "The embedded broker cannot be started or changed as asked, or awaited messages have not arrived.",
        developer: "Check the setting, topic or port that the text names.",
        operator: "Nothing: it serves tests and demos.",
    },
    CodeText {
        code: "RMQ-C23",
        meaning: "A message was not sent, because it would overtake a submitted message with the same sharding key that \
                  has failed. While 65,536 keys of a topic are paused, this applies to all of its keys.",
        developer: "Call `resume_key`, and submit the failed messages (`SendError::message`) again in their order. `paused_keys` lists the keys. If the first failure is \
                    `Unknown`, wait for its `late_outcome` before.",
        operator: "Find the failure of a send to this topic just before. The key stays paused until the program resumes it.",
    },
    CodeText {
        code: "RMQ-C24",
        meaning: "The server lacks a feature that the operation needs. Nothing was sent.",
        developer: "Use what the text names instead. A repetition fails in the same way.",
        operator: "Upgrade to the version that the text names. `rmq doctor` lists what each broker lacks.",
    },
    CodeText {
        code: "RMQ-C25",
        meaning: "A queue of a member waits for `choose_start` or `before_release`, which has failed or takes long. The other queues go on.",
        developer: "Read the function's error in the text. The member calls it again by itself.",
        operator: "Check the database in which the service keeps its offsets.",
    },
    CodeText {
        code: "RMQ-C26",
        meaning: "A further attempt of a send ran beside an earlier one, which ended first. No send fails with this code.",
        developer: "Nothing. Unless this attempt is `NotSent`, consumers may get the message twice, with the same id.",
        operator: "The broker of the earlier attempt was slow. Look at its load if this recurs.",
    },
];

//! Each warning that the library writes beside the lines of failed requests, and what to do next.

/// The words that the message begins with, and the next step. If two entries match at the same place, the first applies.
pub(super) type WarningKind = (&'static str, &'static str);

/// For a warning of ours that has no entry, such as one of a later version.
pub(super) const OTHER: WarningKind = (
    "other warnings of the client",
    "Use the rmq of the client's version, which knows each of its warnings.",
);

pub(super) const WARNING_KINDS: &[WarningKind] = &[
    // What handlers and applications do with messages.
    (
        "a consumer falls behind",
        "The line has the cause and its remedy. `rmq group describe -g GROUP --watch` shows whether that helps.",
    ),
    (
        "the handler has failed",
        "Repair what the error names. `rmq message get` prints the message, and `rmq dlq list` those that have used up their attempts.",
    ),
    ("a message is delivered again after its invisible time", UNCONFIRMED),
    ("a message is delivered again", "Settle each delivery: one that is dropped counts as failed."),
    ("a message was moved to the dead letters", "Repair the handler, then run `rmq dlq resend`."),
    ("a broadcast message was given up", "No member gets it again by itself. `rmq message get` prints it."),
    (
        "a message is not finished and holds the offset of its queue",
        "Look for a handler that hangs. Set process_timeout, or pass the message with `rmq group reset --queue --offset`.",
    ),
    (
        "a message was dropped without an ack and holds the offset of its queue",
        "Ack each pulled message, or seek past it.",
    ),
    (
        "max_span holds a queue until its first message is finished",
        "Look at the message at that offset, or raise max_span.",
    ),
    (
        "keys are stuck",
        "Look for a handler that hangs or keeps failing at that offset. The other keys go on.",
    ),
    ("a message cannot be read again", RIGHT),
    (
        "a message cannot be read",
        "Print it with `rmq message get`. If it is only too large, raise max_body_bytes.",
    ),
    (
        "a queue waits for a function of the application",
        "Repair choose_start or before_release. The queue goes on when it succeeds.",
    ),
    (
        "a run has ended, and processes no more messages",
        "Correct what the error names, and start the consumer again.",
    ),
    (
        "a runtime has ended before acks were confirmed",
        "Await `shutdown` before `main` returns, also after an error.",
    ),
    ("a function of the application has panicked", PANIC),
    ("the function for unreadable messages has panicked", PANIC),
    // Retries and acks.
    ("a failed message was not sent back, and is repeated in place", DOCTOR),
    ("a failed message stays unsettled", DOCTOR),
    ("the outcome of a message was not confirmed", UNCONFIRMED),
    (
        "the invisible time of a message was not extended",
        "Another member may get the message, too. If it is frequent, raise invisible_time.",
    ),
    ("the invisible time of buffered messages has ended", "Lower max_buffered, or raise invisible_time."),
    ("a message has no valid handle", STRANGE_PEER),
    (
        "a dead letter was not acked",
        "The dead letters may have the message twice. Look at the failures of its broker in this report.",
    ),
    ("a message was not moved to the dead letters", DOCTOR),
    ("retries cannot be acked", "Grant the right that the line names (docs/reference/acl.md)."),
    ("the topic stores batches as one record", "Use a GroupConsumer for this topic."),
    (
        "a message of a batch record was not copied",
        "Read it with `rmq message get`, and send it again. Use a GroupConsumer for this topic.",
    ),
    // Offsets.
    (
        "a consumer continues at another offset of a queue",
        "Nothing is needed after a reset. The other causes are in docs/reference/consumer.md: `deleted` means that messages have expired unread.",
    ),
    ("a start passes stored messages", "If the group needs them, run `rmq group reset --to earliest`."),
    (
        "it is not known whether the group is new",
        "Old messages may be delivered. Repair the broker that the error names.",
    ),
    (
        "a consumer receives no more messages of a queue",
        "Seek to an offset that the queue has, or choose another invalid_offset.",
    ),
    ("the broker has gone back to an earlier commit", RESET),
    ("another consumer may have committed an earlier offset", RESET),
    ("the broker has a later offset", RESET),
    ("a reset of offsets cannot be read", "Stop the members, reset again, and start them."),
    ("a reset that a member has missed was not repeated", "Run the reset again."),
    ("a queue was removed", "Add the queue again until its messages are consumed."),
    (
        "the file has offsets for brokers that are not in the route",
        "Check that the offsets file belongs to this cluster. If brokers were renamed, edit it.",
    ),
    ("the offsets cannot be written", "Give the file space on its disk, and the right to write it."),
    (
        "offsets failed",
        "The line counts the queues by how far they got. Run `rmq doctor -t TOPIC -g GROUP`, which checks the servers and the rights.",
    ),
    ("a read has had no response", "Look at the broker's disk: old offsets are read from it."),
    // Members and hand-overs.
    (
        "the group has more members than the topic has queues",
        "Nothing is needed during a deployment. Otherwise add queues, or run fewer members.",
    ),
    (
        "a queue is released before its messages are finished",
        "Raise handover_timeout or the bound of the shutdown, or make the handler faster.",
    ),
    (
        "queues are released without their last commit",
        "Raise the bound of the shutdown, and look at the failures of that broker in this report.",
    ),
    ("a paused queue is released", "Resume the queue before a deployment."),
    (
        "a queue is released although before_release has not succeeded",
        "Repair the hook, and check what it should have written.",
    ),
    (
        "a member has lost a queue",
        "Look for a stall of the process or the link: the member could not renew its lock.",
    ),
    (
        "another member has not released a queue",
        "Nothing is needed after a crash. If it lasts, `rmq doctor -t TOPIC -g GROUP` names the queues that are locked.",
    ),
    ("queues cannot be locked or unlocked", DOCTOR),
    (
        "a member was missing from the list of its group",
        "Nothing is needed after a restart of that broker. Otherwise look for lost connections.",
    ),
    (
        "another member of the group differs from this one",
        "Give all members the same topics, filters and mode.",
    ),
    ("other members of the group divide its queues", "Use a GroupConsumer, or a group of its own."),
    (
        "the group is set to POP, and this member pulls",
        "Use a Consumer, or set the mode of the group to PULL.",
    ),
    ("an operator's message is refused", "Send the message again to its topic instead."),
    ("a member cannot be compared with the others", RIGHT),
    ("a member cannot see whether its group is set to POP", RIGHT),
    // The servers of consumers.
    ("a broker delivers no messages at the moment", DOCTOR),
    (
        "a consumer gets no route of its topic",
        "Create the topic, or correct the name servers. `rmq doctor -t TOPIC` checks each of them.",
    ),
    ("a replica delivers no messages", "Repair the replica. The master serves the queue meanwhile."),
    ("the proxy seems to drop responses", "Start the proxy with the options that the line names."),
    ("offsets are not copied to a replica", RIGHT),
    ("a replica does not tell where its queues end", RIGHT),
    ("the broker does not search by time", RIGHT),
    ("the broker does not name the end of a queue", RIGHT),
    ("the broker does not tell when it was started", RIGHT),
    ("the broker does not tell where its queues end", RIGHT),
    ("the broker does not tell the first offset of a queue", RIGHT),
    ("the broker does not tell no offset from offset 0", OLD_BROKER),
    ("the broker serves no pull", RIGHT),
    (
        "the broker decides where new queues begin",
        "Grant the rights on offsets (docs/reference/acl.md), or start at Earliest.",
    ),
    // Producers.
    ("no broker can ask the transaction checker before the first send", "Set `topics` of the producer."),
    ("a transaction is undecided", CHECKER),
    ("too many commits are unconfirmed", CHECKER),
    ("a producer has ended with unconfirmed commits", CHECKER),
    ("a commit was refused", CHECKER),
    (
        "the answer to a transaction check was refused",
        "Grant the right to send to that topic (docs/reference/acl.md) before the broker's last check.",
    ),
    ("the transaction check of a broker cannot be read", STRANGE_PEER),
    ("a reply cannot be read", STRANGE_PEER),
    ("a producer uses too many topics", "Spread the topics over several producers."),
    ("a broker has refused a batch for its size", "Set max_message_size to the broker's maxMessageSize."),
    ("brokers ignore this property in a batch", "Send such messages singly."),
    ("consumers may lose compressed messages", "Compress with zlib until the brokers are upgraded."),
    ("the broker ignores priorities", OLD_BROKER),
    ("message traces were dropped", "Check that the trace topic exists, and that its broker keeps up."),
    // Routes and administration.
    ("a route cannot be renewed", "`rmq doctor -t TOPIC` checks each name server."),
    (
        "the list of name servers was not fetched",
        "Repair the server of namesrv_url. The last list is used meanwhile.",
    ),
    ("the translation of an address panicked", PANIC),
    ("a broker has refused a notice", "Correct the keys or the rights (docs/reference/acl.md)."),
    ("a listing may be incomplete", "`rmq doctor` checks each name server."),
    ("queues were closed for reading", "Add them again until their messages are consumed."),
    ("the offsets of a deleted group stay", OLD_BROKER),
    ("offsets by time are not exact", OLD_BROKER),
    // Connections.
    ("unsolicited response", UNSOLICITED),
    ("more unsolicited responses", UNSOLICITED),
    ("response for a foreign owner", BUG),
    ("the system refuses a socket option", "Remove that option from the settings of the transport."),
    ("TLS certificates cannot be read within a second", "Move the files to a local disk."),
    ("changed TLS certificates cannot be used", "Repair the files before the previous certificates expire."),
    ("requests of the peer are refused", "Make the transaction checker faster, or raise peer_request_limit."),
    ("a peer's request was not handled in time", "Look for a transaction checker or a handler that hangs."),
    ("the handler of a peer's request panicked", PANIC),
    // The listening side, as in the embedded broker.
    ("accepting failed", "Raise the limit of open files."),
    (
        "malformed frame, closed the connection",
        "Check which program connects from that address, and whether it expects TLS.",
    ),
    ("no response fits the limits", "Raise max_frame_bytes of the server."),
    ("the task of a connection panicked", BUG),
    ("a handler panicked", PANIC),
    ("the handler panicked at the start or end of a connection", PANIC),
    ("of a response panicked", PANIC),
];

const DOCTOR: &str = "Run `rmq doctor -t TOPIC -g GROUP`, which checks the servers and the rights.";
const RIGHT: &str = "Grant the right that the error names (docs/reference/acl.md), or accept the effect. The consumer goes on.";
const BUG: &str = "Report it as a bug of this client, with the log around the line.";
const PANIC: &str = "Repair that function. The panic hook has written where it has panicked.";
const OLD_BROKER: &str =
    "Upgrade the broker, or see what works without that feature in docs/reference/compatibility.md.";
const STRANGE_PEER: &str = "Check what is listening at that address, and its version. If it is a broker of Apache, report it as a bug.";
const RESET: &str = "If you have just reset the group with mqadmin, repeat that with `rmq group reset`. Otherwise nothing is needed.";
const CHECKER: &str = "Keep a producer of the group with a transaction checker running. `rmq doctor -t TOPIC --producer-group GROUP` checks that.";
const UNCONFIRMED: &str =
    "The message comes again. If it is frequent, look at the failures of its broker in this report.";
const UNSOLICITED: &str =
    "Nothing is needed after timeouts. Otherwise a proxy has answered with an id of its own.";

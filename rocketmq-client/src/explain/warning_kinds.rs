//! Every warning that the library logs, other than failed requests, and what to do about it.

use super::party::Party::{
    self, Application, Broker, BrokerOrNetwork, Client, NameServer, NameServerOrNetwork, Unknown,
};

/// The start of the log message, the party to blame by default, and the next step. The line's fields fill the
/// placeholders in commands. If two entries match at the same position, the first wins.
pub(super) type WarningKind = (&'static str, Party, &'static str);

/// For a warning of ours that has no entry, such as one of a later version.
pub(super) const OTHER: WarningKind = (
    "other warnings of the client",
    Unknown,
    "Use the same version of rmq as the client, so that it recognises every warning.",
);

pub(super) const WARNING_KINDS: &[WarningKind] = &[
    // What handlers and applications do with messages.
    (
        FALLS_BEHIND,
        Application,
        "The log line gives the cause and a remedy. `rmq group describe --group GROUP --watch` shows \
         whether the remedy helps.",
    ),
    (
        HANDLER_FAILED,
        Application,
        "Fix the cause of the error. `rmq message get --topic TOPIC --id ID` prints the message, and `rmq \
         dlq list --group GROUP` lists the messages that have used up their attempts.",
    ),
    ("a message is delivered again after its invisible time", BrokerOrNetwork, UNCONFIRMED),
    (
        "a message is delivered again",
        Application,
        "Ack or otherwise settle every delivery: a dropped delivery counts as failed.",
    ),
    (
        "a message was moved to the dead letters",
        Application,
        "Fix the handler, then redeliver the messages with `rmq dlq resend --group GROUP --mode group`; a \
         POP consumer needs --mode pop.",
    ),
    (
        "a broadcast message was given up",
        Application,
        "The message is not redelivered automatically. `rmq message get --topic TOPIC --id ID` prints it.",
    ),
    (
        "a message is not finished and holds the offset of its queue",
        Application,
        "Find out what the handler is waiting for, and set process_timeout. `rmq group describe --group \
         GROUP` shows whether one message hangs or all do, and suggests a remedy.",
    ),
    (
        "a message was dropped without an ack and holds the offset of its queue",
        Application,
        "Ack each pulled message, or seek past it.",
    ),
    (
        "max_span holds a queue until its first message is finished",
        Application,
        "Look at the message at that offset, or raise max_span.",
    ),
    (
        "keys are stuck",
        Application,
        "Look for a handler that hangs or keeps failing at that offset. The other keys are unaffected.",
    ),
    ("a message cannot be read again", Broker, OPTIONAL),
    (
        "a message cannot be read",
        Application,
        "Print it with `rmq message get --topic TOPIC --broker BROKER --queue QUEUE --offset OFFSET`. If it is only too large, raise max_body_bytes.",
    ),
    (
        "a queue waits for a function of the application",
        Application,
        "Fix choose_start or before_release. The queue resumes once the hook succeeds.",
    ),
    (RUN_ENDED, Unknown, "Fix the cause of the error, and start the consumer again."),
    (
        "a runtime has ended before acks were confirmed",
        Application,
        "Await `shutdown` before `main` returns, even after an error.",
    ),
    ("a function of the application has panicked", Application, PANIC),
    ("the function for unreadable messages has panicked", Application, PANIC),
    // Retries and acks.
    ("a failed message was not sent back, and is repeated in place", Broker, DOCTOR),
    ("a failed message stays unsettled", Broker, DOCTOR),
    ("the outcome of a message was not confirmed", BrokerOrNetwork, UNCONFIRMED),
    (
        "the invisible time of a message was not extended",
        BrokerOrNetwork,
        "Another consumer may also receive the message. If this happens often, raise invisible_time.",
    ),
    (
        "the invisible time of buffered messages has ended",
        Application,
        "Lower max_buffered, or raise invisible_time.",
    ),
    ("a message has no valid handle", Broker, STRANGE_PEER),
    (
        "a dead letter was not acked",
        BrokerOrNetwork,
        "The dead-letter queue may contain the message twice. See its broker's failures in this report.",
    ),
    ("a message was not moved to the dead letters", Broker, DOCTOR),
    (
        "retries cannot be acked",
        Broker,
        "Grant the permission named in the log line (docs/reference/acl.md).",
    ),
    ("the topic stores batches as one record", Application, "Use a GroupConsumer for this topic."),
    (
        "a message of a batch record was not copied",
        Broker,
        "Read it with `rmq message get --topic TOPIC --broker BROKER --queue QUEUE --offset OFFSET`, and send it again. Use a GroupConsumer for this topic.",
    ),
    // Offsets.
    (
        "a consumer continues at another offset of a queue",
        Broker,
        "This is expected after a reset. docs/reference/consumer.md explains the other causes: `deleted` \
         means that messages have expired unread.",
    ),
    (
        "a start passes stored messages",
        Application,
        "If the group needs the skipped messages, run `rmq group reset --group GROUP --topic TOPIC --to \
         earliest`.",
    ),
    (
        "it is not known whether the group is new",
        Broker,
        "Old messages may be delivered. Fix the broker named in the error.",
    ),
    (
        "a consumer receives no more messages of a queue",
        Application,
        "Seek to an offset within the queue's range, or change invalid_offset.",
    ),
    ("the broker has gone back to an earlier commit", Broker, RESET),
    ("another consumer may have committed an earlier offset", Application, RESET),
    ("the broker has a later offset", Application, RESET),
    ("a reset of offsets cannot be read", Broker, "Stop the members, reset again, and start them."),
    ("a reset that a member has missed was not repeated", Broker, "Run the reset again."),
    ("a queue was removed", Broker, "Restore the queue until its messages are consumed."),
    (
        "the file has offsets for brokers that are not in the route",
        Application,
        "Check that the offsets file belongs to this cluster. If brokers were renamed, edit it.",
    ),
    (
        "the offsets cannot be written",
        Client,
        "Free up disk space for the offsets file, and check that it is writable.",
    ),
    (
        OFFSETS_FAILED,
        BrokerOrNetwork,
        "The log line counts the queues by the stage they reached. Run `rmq doctor --topic TOPIC --group \
         GROUP` to check the servers and permissions.",
    ),
    (
        "a read has had no response",
        BrokerOrNetwork,
        "Look at the broker's disk: old offsets are read from it.",
    ),
    // Members and hand-overs.
    (
        "the group has more members than the topic has queues",
        Application,
        "This is expected during a deployment. Otherwise add queues, or run fewer members.",
    ),
    (
        "a queue is released before its messages are finished",
        Application,
        "Raise handover_timeout or the shutdown timeout, or make the handler faster.",
    ),
    (
        "queues are released without their last commit",
        BrokerOrNetwork,
        "Raise the shutdown timeout, and see that broker's failures in this report.",
    ),
    ("a paused queue is released", Application, "Resume the queue before a deployment."),
    (
        "a queue is released although before_release has not succeeded",
        Application,
        "Fix the hook, and check the data that it should have written.",
    ),
    (
        "a member has lost a queue",
        Unknown,
        "The member could not renew its lock. Look for a stalled process or a network outage.",
    ),
    (
        "another member has not released a queue",
        Application,
        "This is expected after a crash. If it persists, `rmq doctor --topic TOPIC --group GROUP` lists the \
         locked queues.",
    ),
    ("queues cannot be locked or unlocked", Broker, DOCTOR),
    (
        "a member was missing from the list of its group",
        BrokerOrNetwork,
        "This is expected after that broker restarts. Otherwise look for lost connections.",
    ),
    (
        "another member of the group differs from this one",
        Application,
        "Give all members the same topics, filters and mode.",
    ),
    (
        "other members of the group divide its queues",
        Application,
        "Use a GroupConsumer, or give this consumer its own group.",
    ),
    (
        "the group is set to POP, and this member pulls",
        Application,
        "Use a PopConsumer, or set the group's mode to PULL.",
    ),
    ("an operator's message is refused", Application, "Send the message again to its topic instead."),
    ("a member cannot be compared with the others", Broker, OPTIONAL),
    ("a member cannot see whether its group is set to POP", Broker, OPTIONAL),
    // The servers of consumers.
    ("a broker delivers no messages at the moment", BrokerOrNetwork, DOCTOR),
    (
        "a broker has left the route with unread messages",
        Broker,
        "No other broker has these messages, so restart the broker with its data intact. If the cause is \
         `unlisted`, it is still running and needs to register again. `rmq doctor --group GROUP` shows \
         whether it is still missing.",
    ),
    (
        "a consumer gets no route of its topic",
        NameServer,
        "Create the topic, or correct the name servers. `rmq doctor --topic TOPIC` checks each of them.",
    ),
    ("a replica delivers no messages", Broker, "Repair the replica. The master serves the queue meanwhile."),
    ("the proxy seems to drop responses", Broker, "Start the proxy with the options named in the log line."),
    ("offsets are not copied to a replica", Broker, OPTIONAL),
    ("a replica does not tell where its queues end", Broker, OPTIONAL),
    ("the broker does not search by time", Broker, OPTIONAL),
    (
        "another broker may have taken over an address",
        NameServer,
        "Bring a name server back. The consumer continues once it has a current route.",
    ),
    (
        "messages wait in a retry topic that only another kind of consumer reads",
        Application,
        "Unless the group still uses such consumers, move the messages with `rmq group recover --group GROUP`.",
    ),
    ("the broker does not name the end of a queue", Broker, OPTIONAL),
    ("the broker does not tell when it was started", Broker, OPTIONAL),
    ("the broker does not tell where its queues end", Broker, OPTIONAL),
    ("the broker does not tell the first offset of a queue", Broker, OPTIONAL),
    ("the broker does not tell no offset from offset 0", Broker, OLD_BROKER),
    ("the broker serves no pull", Broker, OPTIONAL),
    ("the broker decides where new queues begin", Broker, OPTIONAL),
    // Producers.
    (UNHEALTHY, BrokerOrNetwork, DOCTOR),
    (
        "a broker stores messages without replicating them",
        Broker,
        "Start or repair its replica: until then, new messages are lost with the master. `rmq doctor --topic TOPIC` checks both.",
    ),
    (
        "a broker stores messages without flushing them in time",
        Broker,
        "Check that broker's disk: its most recent messages will be lost if its host fails.",
    ),
    (
        "sharding keys move to other queues",
        Broker,
        "Check whether messages with the same key have been processed out of order since then. The keys \
         move back when the route is restored. `rmq doctor --topic TOPIC` compares the name servers.",
    ),
    (
        "no broker can ask the transaction checker before the first send",
        Application,
        "Set the producer's `topics`.",
    ),
    ("a transaction is undecided", Application, CHECKER),
    ("too many commits are unconfirmed", BrokerOrNetwork, CHECKER),
    ("a producer has ended with unconfirmed commits", BrokerOrNetwork, CHECKER),
    ("a commit was refused", Broker, CHECKER),
    (
        "the answer to a transaction check was refused",
        Broker,
        "Fix the cause of the error before the broker's final check. Responding to a check requires \
         permission to send to the topic.",
    ),
    ("the transaction check of a broker cannot be read", Broker, STRANGE_PEER),
    ("a reply cannot be read", Broker, STRANGE_PEER),
    ("a producer uses too many topics", Application, "Spread the topics over several producers."),
    (
        "a broker has refused a batch for its size",
        Application,
        "Set max_message_size to the broker's maxMessageSize.",
    ),
    ("brokers ignore this property in a batch", Application, "Send such messages individually."),
    ("consumers may lose compressed messages", Broker, "Compress with zlib until the brokers are upgraded."),
    ("the broker ignores priorities", Broker, OLD_BROKER),
    (
        "message traces were dropped",
        BrokerOrNetwork,
        "Check that the trace topic exists, and that its broker keeps up.",
    ),
    // Routes and administration.
    (
        "a producer gets no route of its topic",
        NameServerOrNetwork,
        "`rmq doctor --topic TOPIC` checks each name server.",
    ),
    ("a route cannot be renewed", NameServerOrNetwork, "`rmq doctor --topic TOPIC` checks each name server."),
    (
        "the list of name servers was not fetched",
        NameServerOrNetwork,
        "Fix the server behind namesrv_url. The last known list is used meanwhile.",
    ),
    ("the translation of an address panicked", Application, PANIC),
    (
        "a broker has refused a notice",
        Broker,
        "Correct the credentials or permissions (docs/reference/acl.md).",
    ),
    ("a listing may be incomplete", NameServerOrNetwork, "`rmq doctor` checks each name server."),
    ("queues were closed for reading", Application, "Restore the queues until their messages are consumed."),
    ("the offsets of a deleted group stay", Broker, OLD_BROKER),
    ("offsets by time are not exact", Broker, OLD_BROKER),
    // Connections.
    ("unsolicited response", BrokerOrNetwork, UNSOLICITED),
    ("more unsolicited responses", BrokerOrNetwork, UNSOLICITED),
    ("response for a foreign owner", Client, BUG),
    ("the system refuses a socket option", Client, "Remove that option from the transport settings."),
    ("TLS certificates cannot be read within a second", Client, "Move the files to a local disk."),
    (
        "changed TLS certificates cannot be used",
        Application,
        "Repair the files before the previous certificates expire.",
    ),
    (
        "requests of the peer are refused",
        Application,
        "Make the transaction checker faster, or raise peer_request_limit.",
    ),
    (
        "a peer's request was not handled in time",
        Application,
        "Look for a transaction checker or a handler that hangs.",
    ),
    ("the handler of a peer's request panicked", Application, PANIC),
    // The listening side, as in the embedded broker.
    ("accepting failed", Client, "Raise the limit on open files."),
    (
        "malformed frame, closed the connection",
        Unknown,
        "Check which program connects from that address, and whether it expects TLS.",
    ),
    ("no response fits the limits", Application, "Raise the server's max_frame_bytes."),
    ("the task of a connection panicked", Client, BUG),
    ("a handler panicked", Application, PANIC),
    ("the handler panicked at the start or end of a connection", Application, PANIC),
    ("of a response panicked", Application, PANIC),
];

/// The kind whose words come first in `text`, and where they begin.
pub(super) fn find(text: &str) -> Option<(usize, WarningKind)> {
    // `contains` is much faster than `find`, and nearly all kinds are absent.
    let present = WARNING_KINDS.iter().filter(|kind| text.contains(kind.0));
    present.filter_map(|kind| Some((text.find(kind.0)?, *kind))).min_by_key(|(at, _)| *at)
}

/// The party that the field `cause` of a warning names, if it is not the usual one.
pub(super) fn party_of_cause(cause: &str) -> Option<Party> {
    match cause {
        "broker" => Some(BrokerOrNetwork),
        "refusing" => Some(Broker),
        "unlisted" => Some(NameServer),
        "reset" | "stored" => Some(Application),
        "unknown" => Some(Unknown),
        _ => None,
    }
}

/// Whether `step` only stands in for the remedy of an error that cannot be diagnosed.
pub(super) fn depends_on_error(step: &str) -> bool {
    [DOCTOR, OPTIONAL].contains(&step)
}

pub(super) const FALLS_BEHIND: &str = "a consumer falls behind";
pub(super) const HANDLER_FAILED: &str = "the handler has failed";
/// This line has the target of failed requests, but sums up several and lacks their fields.
pub(super) const OFFSETS_FAILED: &str = "offsets failed";
pub(super) const RUN_ENDED: &str = "a run has ended, and processes no more messages";
pub(super) const UNHEALTHY: &str = "a broker is unhealthy";

const DOCTOR: &str = "Run `rmq doctor --topic TOPIC --group GROUP` to check the servers and permissions.";
const OPTIONAL: &str = "Fix the cause of the error, or accept its effect. The consumer keeps running.";
const BUG: &str = "Report this as a bug in the client, and include the surrounding log lines.";
const PANIC: &str = "Fix that function. The panic message shows where it panicked.";
const OLD_BROKER: &str =
    "Upgrade the broker, or see what works without that feature in docs/reference/compatibility.md.";
const STRANGE_PEER: &str = "Check what is listening at that address, and its version. If it is an Apache \
                            broker, report this as a bug.";
const RESET: &str = "If you have just reset the group with mqadmin, reset it again with `rmq group reset \
                     --group GROUP --topic TOPIC --to TIME`. Otherwise no action is needed.";
const CHECKER: &str = "Keep a producer with a transaction checker running in the group. Verify this with \
                       `rmq doctor --topic TOPIC --producer-group GROUP`.";
const UNCONFIRMED: &str =
    "The message is redelivered. If this happens often, see its broker's failures in this report.";
const UNSOLICITED: &str =
    "This is expected after timeouts. Otherwise a proxy has responded with its own request id.";

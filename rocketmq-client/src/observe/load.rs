//! A consumer's bottleneck, and the statistics behind it. `consumer/status/` computes them, and group members
//! report them to admin tools.

use std::{fmt, num::NonZeroU32, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;

use crate::{message::queue::MessageQueue, runtime::sync::Mutex};

/// A consumer's recent bottleneck, and the statistics behind it. `Display` prints one line, such as
/// `16 of 16 handlers busy, 1.3 s each: about 26 are needed`.
///
/// A consumer samples its state about once a second, and this value covers the last 30 s, so a new bottleneck
/// appears after about 15 s. The value is informational: it does not affect the consumer's behaviour.
///
/// # Examples
///
/// ```no_run
/// # fn doc(consumer: rocketmq_client::GroupConsumer) {
/// let load = consumer.status().load;
/// if load.is_falling_behind {
///     println!("{load}. {}", load.remedy("billing"));
/// }
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("lag", "slow consumer"))]
pub struct ConsumerLoad {
    /// What messages have waited for during most of the period. A consumer that is catching up has a
    /// bottleneck, too.
    pub bottleneck: Bottleneck,
    /// Whether the lag has grown for the last minute.
    pub is_falling_behind: bool,
    /// The period that the statistics cover.
    pub period: Duration,
    /// The number of messages acked during the period.
    pub succeeded: u64,
    /// The number of delivery attempts that failed during the period.
    pub failed: u64,
    /// The number of messages from the first unfinished one to the end of each of the consumer's queues. The
    /// value can be up to 15 s old. A [`PopConsumer`](crate::PopConsumer) reports its whole group's lag, and
    /// only queries it while it has a bottleneck. `None` if unknown.
    pub lag: Option<u64>,
    /// How much the lag changed during the period. `None` unless the lag was known at both its start and its
    /// end.
    pub lag_growth: Option<i64>,
    /// How many handlers were running, on average.
    pub busy_handlers: usize,
    /// How many handlers may run at once. Zero if the application calls `receive`, or the number is not
    /// known.
    pub max_handlers: usize,
    /// The mean handler time per message. A batch's time is divided among its messages. `None` if no handler
    /// has completed.
    pub processing_time: Option<Duration>,
    /// The configured rate limit, in messages per second.
    pub max_rate: Option<NonZeroU32>,
    /// A message that hangs or keeps failing. If the bottleneck is ordering, this is a message from the queue
    /// or key with the most waiting messages.
    pub message: Option<MessagePosition>,
    /// The brokers that left the route while they still held messages for this consumer. They stay in this
    /// list, and count towards the lag, until they return. Meanwhile the bottleneck is
    /// [`Broker`](Bottleneck::Broker), unless something else limits the other queues.
    pub missing_brokers: Vec<MissingBroker>,
}

/// A broker that has left the route of a topic, with all its replicas, while messages were waiting there.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingBroker {
    /// The name of the broker.
    pub name: String,
    /// The topic.
    pub topic: String,
    /// The number of unfinished messages known to be on that broker. It may also hold newer ones.
    pub lag: u64,
}

/// Where a message is stored. `rmq message get` prints the message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessagePosition {
    /// Its queue.
    pub queue: MessageQueue,
    /// Its offset in that queue.
    pub offset: i64,
    /// For a message that hangs or keeps failing: how many later offsets of its queue have overtaken it. A
    /// reset or a restart redelivers those messages. `None` if that is not known.
    pub overtaken: Option<u64>,
}

/// What limits a consumer's throughput.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Bottleneck {
    /// The bottleneck is unknown: the consumer has run for less than 5 s, no single cause dominates, or its
    /// client library does not report one.
    #[default]
    Unknown,
    /// The consumer keeps up, or is idle.
    Nothing,
    /// All handlers are busy, or hang.
    Handlers,
    /// The consumer has reached its `max_rate`.
    RateLimit,
    /// The application has paused the consumer, or queues in which messages are waiting.
    Pause,
    /// Messages wait for earlier ones in the same queue, although handlers are free.
    QueueOrder,
    /// Messages wait for earlier ones with the same key, although handlers are free.
    Key,
    /// One message hangs, keeps failing or was dropped: it has been the first unfinished one of its queue for
    /// 30 s, and for ten times as long as a message usually takes. An unordered
    /// [`PopConsumer`](crate::PopConsumer) has no committed offset for a message to hold back, so it never
    /// reports this.
    Message,
    /// More attempts fail than succeed, for several messages.
    Failures,
    /// A queue waits for `choose_start` or `before_release`.
    Hook,
    /// A queue is being handed over to or from another member.
    HandOver,
    /// A broker is failing or [missing](ConsumerLoad::missing_brokers), or the broker and the network deliver
    /// a backlog more slowly than the application could process it.
    Broker,
    /// Messages are buffered, but the application is not receiving them.
    Application,
    /// The consumer [waits for another member](crate::ConsumerStatus::conflicts) of its group to leave.
    Member,
}

/// The latest load of a consumer. Cheap to clone.
pub(crate) type SharedLoad = Arc<Mutex<ConsumerLoad>>;

impl Bottleneck {
    pub(crate) const ALL: [Self; 14] = [
        Self::Unknown,
        Self::Nothing,
        Self::Handlers,
        Self::RateLimit,
        Self::Pause,
        Self::QueueOrder,
        Self::Key,
        Self::Message,
        Self::Failures,
        Self::Hook,
        Self::HandOver,
        Self::Broker,
        Self::Application,
        Self::Member,
    ];

    /// The stable name used in logs, metrics and JSON, such as `rate-limit`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Nothing => "nothing",
            Self::Handlers => "handlers",
            Self::RateLimit => "rate-limit",
            Self::Pause => "pause",
            Self::QueueOrder => "queue-order",
            Self::Key => "key",
            Self::Message => "message",
            Self::Failures => "failures",
            Self::Hook => "hook",
            Self::HandOver => "hand-over",
            Self::Broker => "broker",
            Self::Application => "application",
            Self::Member => "member",
        }
    }

    /// Whether it names a cause.
    pub(crate) const fn is_cause(self) -> bool {
        !matches!(self, Self::Unknown | Self::Nothing)
    }
}

impl ConsumerLoad {
    /// The number of attempts that succeeded or failed during the period.
    pub(crate) const fn ended(&self) -> u64 {
        self.succeeded.saturating_add(self.failed)
    }

    /// The part of the lag in `topic` that is at missing brokers.
    pub(crate) fn missing_lag(&self, topic: &str) -> u64 {
        let of_topic = self.missing_brokers.iter().filter(|broker| broker.topic == topic);
        of_topic.map(|broker| broker.lag).fold(0, u64::saturating_add)
    }

    /// Whether messages are waiting for handlers, and no handler completed during the period.
    pub(crate) const fn handlers_hang(&self) -> bool {
        // Ordering can leave some handlers idle. If several others hang, no single message is at fault.
        let is_in_order =
            matches!(self.bottleneck, Bottleneck::Message | Bottleneck::QueueOrder | Bottleneck::Key);
        self.ended() == 0
            && (matches!(self.bottleneck, Bottleneck::Handlers) || (is_in_order && self.busy_handlers > 1))
    }

    /// Converts `count` to a rate per second over the period.
    pub(crate) fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.period.as_secs_f64().max(1.0)
    }

    /// The number of messages that arrived during the period, if the lag grew.
    fn excess_arrivals(&self) -> Option<u64> {
        let growth = u64::try_from(self.lag_growth?).ok().filter(|growth| *growth > 0)?;
        Some(self.ended().saturating_add(growth))
    }

    fn write_handlers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} handlers busy", self.busy_handlers, self.max_handlers)?;
        let Some(time) = self.processing_time else { return Ok(()) };
        match time.as_millis() {
            0 => f.write_str(", under 1 ms each")?,
            millis @ 1..1_000 => write!(f, ", {millis} ms each")?,
            _ => write!(f, ", {:.1} s each", time.as_secs_f64())?,
        }
        let Some(arrived) = self.excess_arrivals() else { return Ok(()) };
        let needed = (self.per_second(arrived) * time.as_secs_f64()).ceil();
        if needed > self.max_handlers as f64 {
            write!(f, ": about {needed:.0} are needed")
        } else {
            // The estimate is a mean, which includes the part of the period in which handlers were idle.
            f.write_str(": enough on average, but not at peak load")
        }
    }

    fn write_rate(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "max_rate allows {} messages a second", self.max_rate.map_or(0, NonZeroU32::get))?;
        match self.excess_arrivals() {
            Some(arrived) => write!(f, ", and about {:.0} arrive", self.per_second(arrived).ceil()),
            None => Ok(()),
        }
    }
}

impl fmt::Display for ConsumerLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bottleneck {
            _ if self.handlers_hang() => write!(
                f,
                "{} of {} handlers hang: none has ended in {} s",
                self.busy_handlers,
                self.max_handlers,
                self.period.as_secs()
            ),
            Bottleneck::Unknown => f.write_str("the cause is not known"),
            Bottleneck::Nothing if self.failed > 0 => {
                write!(f, "no message waits, but {} of {} attempts have failed", self.failed, self.ended())
            }
            Bottleneck::Nothing => f.write_str("it keeps up"),
            Bottleneck::Handlers => self.write_handlers(f),
            Bottleneck::RateLimit => self.write_rate(f),
            Bottleneck::Pause => f.write_str("the application has paused it"),
            Bottleneck::QueueOrder => f.write_str("messages wait for the order of their queue"),
            Bottleneck::Key => f.write_str("messages wait for the order of their key"),
            Bottleneck::Message => f.write_str("a message hangs or keeps failing"),
            Bottleneck::Failures => write!(f, "{} of {} attempts have failed", self.failed, self.ended()),
            Bottleneck::Hook => f.write_str("a queue waits for a hook of the application"),
            Bottleneck::Member => f.write_str("it would take messages from another member, and waits"),
            Bottleneck::HandOver => f.write_str("a queue is being handed over"),
            Bottleneck::Broker => f.write_str("it waits for a broker or the link"),
            Bottleneck::Application => {
                f.write_str("messages are ready, and the application does not receive them")
            }
        }?;
        if let Some(MessagePosition { queue, offset, overtaken }) = &self.message {
            write!(f, "; see offset {offset} of {}", Excerpt::text(queue))?;
            if let Some(overtaken @ 1..) = overtaken
                && !self.handlers_hang()
            {
                write!(
                    f,
                    "; up to {overtaken} messages have overtaken it, and a reset or a restart repeats them"
                )?;
            }
        }
        self.missing_brokers.iter().try_for_each(|broker| write!(f, "; {broker}"))
    }
}

impl fmt::Display for MissingBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Excerpt::name(&self.name);
        let topic = Excerpt::name(&self.topic);
        write!(f, "{name} has left the route of {topic} with {} messages", self.lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_are_only_said_to_be_needed_while_the_lag_grows() {
        let busy = ConsumerLoad {
            bottleneck: Bottleneck::Handlers,
            period: Duration::from_secs(30),
            succeeded: 369,
            busy_handlers: 16,
            max_handlers: 16,
            processing_time: Some(Duration::from_millis(1_300)),
            ..ConsumerLoad::default()
        };
        let text = |lag_growth| ConsumerLoad { lag_growth, ..busy.clone() }.to_string();
        assert_eq!(text(Some(230)), "16 of 16 handlers busy, 1.3 s each: about 26 are needed");
        assert_eq!([text(Some(-5)), text(None)], ["16 of 16 handlers busy, 1.3 s each"; 2]);
        let at_times = ConsumerLoad { succeeded: 270, busy_handlers: 12, lag_growth: Some(40), ..busy };
        assert!(
            at_times.to_string().ends_with("each: enough on average, but not at peak load"),
            "{at_times}"
        );
    }
}

//! A model of what brokers keep for one consumer group: messages, offsets, members and locks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rocketmq_client::MessageQueue;
use rocketmq_transport::{ClientHandle, Code, Command, Fields, Header, Request, Response};
use serde_json::{Value, json};
use tokio::{sync::Notify, time::Instant};

use crate::{
    network::{COMMIT, COMMITTED, HEARTBEAT, MEMBERS, PULL, UNREGISTER},
    pull_network::number,
    records::{Place, record_at},
};

pub(crate) const SEND_BACK: i32 = 36;
pub(crate) const LOCK: i32 = 41;
pub(crate) const UNLOCK: i32 = 42;
const OFFSET_AT_TIME: i32 = 29;
const MAX_OFFSET: i32 = 30;
const MIN_OFFSET: i32 = 31;
const MEMBERS_CHANGED: i32 = 40;
const RESET: i32 = 220;

/// How long a broker keeps a lock that is not renewed.
pub(crate) const LOCK_LIFE: Duration = Duration::from_secs(60);

/// All brokers of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Brokers {
    /// The index of a record is its offset in the log, and its property `RECORD`.
    pub(crate) log: Vec<Record>,
    pub(crate) queues: BTreeMap<MessageQueue, Queue>,
    /// The members by their connection.
    pub(crate) members: BTreeMap<usize, Registered>,
    /// Members that all brokers list, and that do nothing.
    pub(crate) other_members: Vec<String>,
    /// The holder and the last renewal, by group and queue.
    pub(crate) locks: BTreeMap<(String, MessageQueue), (String, Instant)>,
    pub(crate) dead_letters: Vec<Record>,
    pub(crate) loses_notices: bool,
    /// What no client may cause.
    pub(crate) violations: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) queue: MessageQueue,
    pub(crate) key: String,
    pub(crate) body: Bytes,
    pub(crate) sys_flag: i32,
    /// The topic that the message was sent to.
    pub(crate) origin: String,
    pub(crate) retries: i32,
    /// Whether an offset may pass it: it was processed or sent back.
    pub(crate) is_finished: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Indexes into the log.
    pub(crate) records: Vec<usize>,
    /// The offset of the first message that has not expired.
    pub(crate) first: usize,
    pub(crate) committed: Option<usize>,
    /// The end of the last response with messages.
    pub(crate) pulled: usize,
    /// An offset of an operator, which the next pull is told.
    pub(crate) reset: Option<usize>,
    arrived: Arc<Notify>,
}

#[derive(Debug)]
pub(crate) struct Registered {
    id: String,
    group: String,
    pub(crate) caller: Caller,
}

/// A connection to a broker.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) connection: usize,
    pub(crate) broker: String,
    pub(crate) client: ClientHandle,
}

impl Brokers {
    pub(crate) fn queue(&mut self, queue: &MessageQueue) -> &mut Queue {
        self.queues.get_mut(queue).expect("the queue exists")
    }

    /// Stores a message with the sharding key `key`.
    pub(crate) fn send(&mut self, queue: &MessageQueue, key: impl ToString) -> &mut Record {
        let (queue, key, origin) = (queue.clone(), key.to_string(), queue.topic().to_owned());
        let body = Bytes::from_static(b"two apples");
        self.store(Record { queue, key, body, sys_flag: 0, origin, retries: 0, is_finished: false })
    }

    fn store(&mut self, record: Record) -> &mut Record {
        let (index, queue) = (self.log.len(), self.queues.entry(record.queue.clone()).or_default());
        queue.records.push(index);
        queue.arrived.notify_waiters();
        self.log.push(record);
        &mut self.log[index]
    }

    /// The ids of the members at `broker`.
    pub(crate) fn ids(&self, broker: &str) -> Vec<String> {
        let registered = self.members_at(broker).map(|member| &member.id);
        registered.chain(&self.other_members).cloned().collect()
    }

    fn members_at(&self, broker: &str) -> impl Iterator<Item = &Registered> {
        self.members.values().filter(move |member| member.caller.broker == broker)
    }

    pub(crate) fn lock_holder(&self, group: &str, queue: &MessageQueue) -> Option<&str> {
        let (id, renewed) = self.locks.get(&(group.to_owned(), queue.clone()))?;
        (renewed.elapsed() <= LOCK_LIFE).then_some(id)
    }

    /// Tells the members that an operator has moved the group, as version 4 does.
    pub(crate) fn announce_reset(&self, queue: &MessageQueue, offset: usize) {
        let name = json!({"brokerName": queue.broker(), "queueId": queue.id(), "topic": queue.topic()});
        let body = Bytes::from(format!(r#"{{"offsetTable":{{{name}:{offset}}}}}"#));
        for member in self.members_at(queue.broker()) {
            let fields =
                [("topic", queue.topic()), ("group", &member.group), ("timestamp", "0"), ("isForce", "true")];
            let request = Request { code: Code(RESET), header: &header(fields), body: body.clone() };
            member.caller.client.notify(&request);
        }
    }

    /// The route of `topic`, if it exists.
    pub(crate) fn route(&self, topic: &str) -> Option<String> {
        let queues = self.queues.keys().filter(|queue| queue.topic() == topic);
        let counts: BTreeMap<_, _> = queues.map(|queue| (queue.broker(), queue.id() + 1)).collect();
        let datas = counts.iter().map(|(name, count)| {
            (
                json!({"brokerName": name, "brokerAddrs": {"0": format!("{name}:1")}}),
                json!({"brokerName": name, "perm": 6, "readQueueNums": count, "writeQueueNums": count}),
            )
        });
        let (brokers, queues): (Vec<_>, Vec<_>) = datas.unzip();
        (!counts.is_empty()).then(|| json!({"brokerDatas": brokers, "queueDatas": queues}).to_string())
    }

    /// What a pull waits for, if it is held.
    pub(crate) fn hold(&self, broker: &str, pull: &Command) -> Option<Arc<Notify>> {
        let queue = self.queues.get(&queue_of(broker, pull))?;
        let is_at_end = size(pull, "queueOffset") == queue.records.len() && queue.reset.is_none();
        (is_at_end && number(pull, "sysFlag") & 2 != 0).then(|| queue.arrived.clone())
    }

    pub(crate) fn respond(&mut self, caller: &Caller, request: &Command) -> Response {
        match request.code().0 {
            HEARTBEAT => self.register(caller, request),
            UNREGISTER => self.unregister(caller.connection),
            MEMBERS if self.ids(&caller.broker).is_empty() => return status(1, "no consumer for this group"),
            MEMBERS => return with_body(json!({"consumerIdList": self.ids(&caller.broker)})),
            LOCK | UNLOCK => return self.change_locks(request),
            SEND_BACK => self.send_back(&caller.broker, request),
            PULL | COMMIT | COMMITTED | OFFSET_AT_TIME | MAX_OFFSET | MIN_OFFSET => {
                return self.respond_for(&queue_of(&caller.broker, request), request);
            }
            _ => return Response::not_supported(request.code()),
        }
        status(0, "")
    }

    fn respond_for(&mut self, name: &MessageQueue, request: &Command) -> Response {
        let Some(queue) = self.queues.get(name) else {
            let has_topic = self.queues.contains_key(&MessageQueue::new(name.topic(), name.broker(), 0));
            return if has_topic {
                status(29, "queueId[] is illegal")
            } else {
                status(17, "the topic does not exist")
            };
        };
        let offset = match (request.code().0, queue.committed) {
            (PULL, _) => return self.pull(name, request),
            (COMMIT, _) => return self.commit(name, size(request, "commitOffset")),
            (COMMITTED, Some(offset)) => offset,
            (COMMITTED, None) if queue.first > 0 || text(request, "setZeroIfNotFound") == "false" => {
                return status(22, "not found");
            }
            // All records were stored long ago.
            (MAX_OFFSET | OFFSET_AT_TIME, _) => queue.records.len(),
            _ => queue.first,
        };
        Response { header: Box::new(header([("offset", offset)])), ..status(0, "") }
    }

    fn commit(&mut self, name: &MessageQueue, offset: usize) -> Response {
        let queue = self.queues.get_mut(name).expect("the queue exists");
        let is_finished = |at: &usize| queue.records.get(*at).is_some_and(|it| self.log[*it].is_finished);
        if let Some(at) = (queue.first..offset).find(|at| !is_finished(at)) {
            self.violations.push(format!("offset {offset} of {name} passes the unfinished message {at}"));
        }
        queue.committed = Some(queue.reset.unwrap_or(offset));
        status(0, "")
    }

    fn pull(&mut self, name: &MessageQueue, request: &Command) -> Response {
        let queue = self.queue(name);
        let (offset, first, end) = (size(request, "queueOffset"), queue.first, queue.records.len());
        let (code, remark, next) = match queue.reset.take() {
            Some(reset) => (21, "OFFSET_RESET", reset),
            None if offset < first => (21, "OFFSET_TOO_SMALL", first),
            None if offset > end => (21, "OFFSET_OVERFLOW_BADLY", end),
            None if offset == end => (19, "OFFSET_OVERFLOW_ONE", end),
            None => (0, "FOUND", end.min(offset + size(request, "maxMsgNums"))),
        };
        let mut body = Vec::new();
        if code == 0 {
            queue.pulled = next;
            (offset..next).for_each(|offset| body.extend(self.encode(name, offset)));
        }
        let fields = [
            ("suggestWhichBrokerId", 0),
            ("nextBeginOffset", next),
            ("minOffset", first),
            ("maxOffset", end),
        ];
        Response { header: Box::new(header(fields)), body: body.into(), ..status(code, remark) }
    }

    fn encode(&self, queue: &MessageQueue, offset: usize) -> Vec<u8> {
        let index = self.queues[queue].records[offset];
        let Record { key, body, sys_flag, origin, retries, .. } = &self.log[index];
        let mut properties = format!("RECORD\u{1}{index}\u{2}__SHARDINGKEY\u{1}{key}\u{2}");
        if *retries > 0 {
            properties += &format!("RETRY_TOPIC\u{1}{origin}\u{2}");
        }
        let place = Place {
            topic: queue.topic(),
            queue: queue.id().cast_signed(),
            queue_offset: offset as i64,
            log_offset: index as i64,
            retries: *retries,
        };
        record_at(place, *sys_flag, body, &properties)
    }

    /// The copy can be pulled at once.
    fn send_back(&mut self, broker: &str, request: &Command) {
        let record = &mut self.log[size(request, "offset")];
        if record.queue.broker() != broker {
            return self.violations.push(format!("a message of {} is sent back to {broker}", record.queue));
        }
        record.is_finished = true;
        let queue = retry_queue(&text(request, "group"), broker);
        let copy = Record { queue, retries: record.retries + 1, is_finished: false, ..record.clone() };
        let max_retries = text(request, "maxReconsumeTimes").parse().unwrap_or(16);
        if number(request, "delayLevel") < 0 || record.retries >= max_retries {
            self.dead_letters.push(copy);
        } else {
            self.store(copy);
        }
    }

    fn register(&mut self, caller: &Caller, request: &Command) {
        let body: Value = serde_json::from_slice(request.body()).expect("JSON");
        let Some(group) = body["consumerDataSet"][0]["groupName"].as_str() else { return };
        self.queues.entry(retry_queue(group, &caller.broker)).or_default();
        let member =
            Registered { id: string(&body["clientID"]), group: group.into(), caller: caller.clone() };
        if self.members.insert(caller.connection, member).is_none() {
            self.notify(&caller.broker);
        }
        let ids = self.ids(&caller.broker);
        if BTreeSet::from_iter(&ids).len() < ids.len() {
            self.violations.push(format!("an id is listed twice: {ids:?}"));
        }
    }

    pub(crate) fn unregister(&mut self, connection: usize) {
        if let Some(member) = self.members.remove(&connection) {
            self.notify(&member.caller.broker);
        }
    }

    pub(crate) fn notify(&self, broker: &str) {
        for member in self.members_at(broker).filter(|_| !self.loses_notices) {
            let header = &header([("consumerGroup", &member.group)]);
            member.caller.client.notify(&Request { code: Code(MEMBERS_CHANGED), header, body: Bytes::new() });
        }
    }

    fn change_locks(&mut self, request: &Command) -> Response {
        let body: Value = serde_json::from_slice(request.body()).expect("JSON");
        let (group, id, mut locked) = (string(&body["consumerGroup"]), string(&body["clientId"]), Vec::new());
        for name in body["mqSet"].as_array().expect("queues") {
            let number = name["queueId"].as_u64().expect("a number") as u32;
            let queue = MessageQueue::new(string(&name["topic"]), string(&name["brokerName"]), number);
            if self.lock_holder(&group, &queue).is_some_and(|holder| holder != id) {
                continue;
            }
            if request.code().0 == LOCK {
                self.locks.insert((group.clone(), queue), (id.clone(), Instant::now()));
                locked.push(name);
            } else {
                self.locks.remove(&(group.clone(), queue));
            }
        }
        with_body(json!({"lockOKMQSet": locked}))
    }
}

pub(crate) fn retry_queue(group: &str, broker: &str) -> MessageQueue {
    MessageQueue::new(format!("%RETRY%{group}"), broker, 0)
}

fn queue_of(broker: &str, request: &Command) -> MessageQueue {
    MessageQueue::new(text(request, "topic"), broker, size(request, "queueId") as u32)
}

pub(crate) fn text(request: &Command, field: &str) -> String {
    request.field(field).unwrap_or_default().into_owned()
}

fn size(request: &Command, field: &str) -> usize {
    usize::try_from(number(request, field)).expect("not negative")
}

fn string(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

pub(crate) fn status(code: i32, remark: &'static str) -> Response {
    let remark = (!remark.is_empty()).then_some(remark.into());
    Response { code: Code(code), remark, header: Box::new(()), body: Bytes::new() }
}

pub(crate) fn with_body(body: impl ToString) -> Response {
    Response { body: body.to_string().into(), ..status(0, "") }
}

fn header<const N: usize>(fields: [(&'static str, impl ToString); N]) -> TextFields<N> {
    TextFields(fields.map(|(name, value)| (name, value.to_string())))
}

struct TextFields<const N: usize>([(&'static str, String); N]);

impl<const N: usize> Header for TextFields<N> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.0.iter().for_each(|(name, value)| fields.str(name, value));
    }
}

//! Headers are read as they were written.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use rocketmq_transport::{
    Code, Command, EncodeOptions, Fields, FrameLimits, Header, HeaderEncoding, Opaque, Request, decode_frame,
};

use super::{
    admin::{
        create_topic::CreateTopic,
        query::{KeyKind, QueryMessage},
    },
    code,
    heartbeat::Unregister,
    operation::DecodeHeader,
    produce::{
        check_transaction::CheckTransaction,
        end_transaction::EndTransaction,
        push_reply::PushReply,
        recall::RecallMessage,
        send::{self, ExtraFields, SendRequest, SendResponse},
    },
    route::RouteRequest,
};

const ENCODINGS: [HeaderEncoding; 2] = [HeaderEncoding::Json, HeaderEncoding::Binary];

/// The command that a peer receives for a request with `header`.
fn received(code: Code, header: &dyn Header, encoding: HeaderEncoding) -> Command {
    let request = Request { code, header, body: Bytes::new() };
    let limits = FrameLimits::default();
    let options = EncodeOptions { encoding, ..EncodeOptions::default() };
    let frame = request.encode(Opaque(1), options, &limits).unwrap();
    decode_frame(&mut BytesMut::from(&*frame), &limits).unwrap().expect("a whole frame")
}

/// A send in the layout with long field names.
struct LongNames<'a>(&'a SendRequest<'a>);

impl Header for LongNames<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.0.write_as(&send::V1, fields);
    }
}

/// The text of a field. It is not empty, because empty fields are left out.
fn text() -> impl Strategy<Value = Cow<'static, str>> {
    "[ -~ä-ü\u{1}\u{2}\u{1F980}]{1,20}".prop_map(Cow::Owned)
}

prop_compose! {
    fn send_request()(
        [group, topic, default_topic, broker] in [text(), text(), text(), text()],
        properties in prop_oneof![Just(Cow::Borrowed("")), text()],
        [default_topic_queue_nums, queue_id, sys_flag, flag, reconsume_times] in any::<[i32; 5]>(),
        born_timestamp in any::<i64>(),
        batch in any::<bool>(),
    ) -> SendRequest<'static> {
        SendRequest {
            group, topic, default_topic, default_topic_queue_nums, queue_id, sys_flag, born_timestamp, flag,
            properties, reconsume_times, batch, broker,
        }
    }
}

proptest! {
    #[test]
    fn a_send_is_read_as_it_was_written_in_both_layouts_and_encodings(request in send_request()) {
        for encoding in ENCODINGS {
            let short = received(code::SEND_MESSAGE_V2, &request, encoding);
            prop_assert_eq!(&SendRequest::decode(&short).unwrap(), &request);
            let long = received(code::SEND_MESSAGE, &LongNames(&request), encoding);
            prop_assert_eq!(&SendRequest::decode(&long).unwrap(), &request);
            let pushed = PushReply {
                // A reply is sent alone.
                sent: SendRequest { batch: false, ..request.clone() },
                born_host: ([1, 2, 3, 4], 5).into(),
                store_host: ([6, 7, 8, 9], 10).into(),
                store_timestamp: request.born_timestamp,
            };
            let read = PushReply::decode(&received(code::PUSH_REPLY_MESSAGE_TO_CLIENT, &pushed, encoding));
            prop_assert_eq!(read, Ok(pushed));
        }
    }
}

#[test]
fn the_other_headers_are_read_as_they_were_written() {
    for encoding in ENCODINGS {
        let stored =
            SendResponse { offset_message_id: "0A".into(), queue_id: 3, queue_offset: i64::MAX, extra: None };
        let read = SendResponse::decode(&received(Code::SUCCESS, &stored, encoding));
        assert_eq!(read, Ok(stored));

        let route = RouteRequest { topic: "orders".into() };
        let command = received(code::GET_ROUTEINFO_BY_TOPIC, &route, encoding);
        assert_eq!(command.field("acceptStandardJsonOnly").as_deref(), Some("true"));
        assert_eq!(RouteRequest::decode(&command), Ok(route));

        let unregister = Unregister {
            client_id: "1@2".into(),
            producer_group: "orders".into(),
            consumer_group: "readers".into(),
        };
        let read = Unregister::decode(&received(code::UNREGISTER_CLIENT, &unregister, encoding));
        assert_eq!(read, Ok(unregister));

        for key_kind in [KeyKind::Unique, KeyKind::Unspecified] {
            let query = QueryMessage {
                topic: "orders".into(),
                key: "0A".into(),
                max: 32,
                begin: 0,
                end: i64::MAX,
                key_kind,
            };
            let read = QueryMessage::decode(&received(code::QUERY_MESSAGE, &query, encoding));
            assert_eq!(read, Ok(query));
        }

        let topic = CreateTopic {
            topic: "orders".into(),
            default_topic: "TBW102".into(),
            read_queue_nums: 4,
            write_queue_nums: 8,
            perm: 6,
            sys_flag: 0,
            order: true,
            attributes: Some("+message.type=FIFO".into()),
        };
        let read = CreateTopic::decode(&received(code::UPDATE_AND_CREATE_TOPIC, &topic, encoding));
        assert_eq!(read, Ok(topic));
    }
}

#[test]
fn the_headers_of_transactions_are_read_as_they_were_written() {
    for encoding in ENCODINGS {
        let end = EndTransaction {
            group: "shop".into(),
            topic: "orders".into(),
            half_offset: 1,
            log_offset: i64::MAX,
            decision: EndTransaction::ROLLBACK,
            is_checked: true,
            message_id: "0A".into(),
            transaction_id: "0B".into(),
            broker: "broker-a".into(),
        };
        let read = EndTransaction::decode(&received(code::END_TRANSACTION, &end, encoding));
        assert_eq!(read, Ok(end));

        let check = CheckTransaction {
            topic: "orders".into(),
            half_offset: 1,
            log_offset: 2,
            message_id: "0A".into(),
            transaction_id: "0B".into(),
            broker: "broker-a".into(),
        };
        let read = CheckTransaction::decode(&received(code::CHECK_TRANSACTION_STATE, &check, encoding));
        assert_eq!(read, Ok(check));
    }
}

#[test]
fn the_header_of_a_recall_is_read_as_it_was_written() {
    for encoding in ENCODINGS {
        let recall = RecallMessage {
            group: "shop".into(),
            topic: "reminders".into(),
            handle: "djE=".into(),
            broker: "broker-a".into(),
        };
        assert_eq!(RecallMessage::decode(&received(code::RECALL_MESSAGE, &recall, encoding)), Ok(recall));
    }
}

#[test]
fn a_field_that_is_missing_or_no_number_is_named() {
    struct Bad(&'static str);
    impl Header for Bad {
        fn write(&self, fields: &mut Fields<'_>) {
            fields.str("msgId", "0A");
            fields.str("queueId", self.0);
            fields.int("queueOffset", 1);
        }
    }
    for bad in ["", "abc", "-1", "99999999999", "1.5", " 7"] {
        let error =
            SendResponse::decode(&received(Code::SUCCESS, &Bad(bad), HeaderEncoding::Json)).unwrap_err();
        assert!(error.to_string().contains("queueId"), "{error}");
    }
    let error = SendRequest::decode(&received(code::SEND_MESSAGE_V2, &(), HeaderEncoding::Json)).unwrap_err();
    assert!(error.to_string().contains('a'), "{error}");
}

#[test]
fn the_region_for_traces_is_that_of_the_broker_unless_it_wants_no_traces() {
    struct Traces(&'static str, &'static str);
    impl Header for Traces {
        fn write(&self, fields: &mut Fields<'_>) {
            fields.str("MSG_REGION", self.0);
            fields.str("TRACE_ON", self.1);
        }
    }
    for (region, traces, expected) in [
        ("eu-1", "true", Some("eu-1")),
        ("eu-1", "", Some("eu-1")),
        ("", "true", Some("DefaultRegion")),
        ("eu-1", "false", None),
    ] {
        let response = received(Code::SUCCESS, &Traces(region, traces), HeaderEncoding::Json);
        assert_eq!(ExtraFields::read(&response).trace_region.as_deref(), expected);
    }
}

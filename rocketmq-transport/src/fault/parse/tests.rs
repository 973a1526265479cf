use proptest::prelude::*;

use super::*;

#[test]
fn every_form_of_a_fault_is_parsed() {
    use ConnectionFault::{Cut as CutAt, Refuse, Slow, StopReading};
    let busy = |remark: &'static str| RequestFault::Answer { code: Code(2), remark: remark.into() };
    let cut = |direction, after, how| Fault::on_connection(CutAt { direction, after, how });
    let ms = Duration::from_millis;
    for (text, fault) in [
        ("code=310,times=2,answer=2:busy", Fault::on(Code(310), busy("busy")).times(2)),
        ("times=2,code=310,answer=2:[PC], try later", Fault::on(Code(310), busy("[PC], try later")).times(2)),
        ("answer=2", Fault::on_any(busy(""))),
        ("code=-1,skip=5,never", Fault::on(Code(-1), RequestFault::Never).skip(5)),
        ("delay=1500", Fault::on_any(RequestFault::Delay(ms(1500)))),
        ("ignore", Fault::on_any(RequestFault::Ignore)),
        ("twice", Fault::on_any(RequestFault::Twice)),
        ("opaque=unknown", Fault::on_any(RequestFault::Opaque(WrongOpaque::Unknown))),
        ("opaque=foreign", Fault::on_any(RequestFault::Opaque(WrongOpaque::Foreign))),
        ("garbage", Fault::on_any(RequestFault::Garbage { bytes: 64 })),
        ("garbage=9", Fault::on_any(RequestFault::Garbage { bytes: 9 })),
        ("connect=refuse", Fault::on_connection(Refuse)),
        ("times=1,connect=slow:50", Fault::on_connection(Slow(ms(50))).times(1)),
        ("stop-reading", Fault::on_connection(StopReading { after: 0 })),
        ("stop-reading=7", Fault::on_connection(StopReading { after: 7 })),
        ("cut=out:100:rst", cut(Direction::Out, 100, Cut::Rst)),
        ("cut=in:0:fin", cut(Direction::In, 0, Cut::Fin)),
        ("skip=1,cut=in:3:half", cut(Direction::In, 3, Cut::Half).skip(1)),
    ] {
        assert_eq!(text.parse(), Ok(fault), "{text}");
    }
}

#[test]
fn every_invalid_text_has_its_own_error() {
    for (text, error) in [
        ("", "the fault is missing"),
        ("code=310", "the fault is missing"),
        ("code=310,", "the fault is missing"),
        ("code=x,never", "code is \"x\", expected a numeric request code"),
        ("skip=-1,never", "skip is \"-1\", expected a number from 0"),
        ("times=1,times=2,never", "times is given twice"),
        ("explode", "\"explode\" is not a known fault: expected delay, never"),
        ("never=1", "never takes no value, found \"1\""),
        ("never,times=1", "\"times=1\" follows the fault, which must come last"),
        ("delay", "delay has no value, expected a number of milliseconds"),
        ("delay=soon", "delay is \"soon\""),
        ("opaque=own", "opaque is \"own\", expected unknown or foreign"),
        ("answer", "answer has no value, expected CODE"),
        ("answer=busy", "answer is \"busy\", expected CODE"),
        ("garbage=0", "garbage is \"0\", expected a number of bytes from 1"),
        ("connect", "connect has no value, expected refuse or slow:MS"),
        ("connect=never", "connect is \"never\", expected refuse or slow:MS"),
        ("connect=slow:x", "connect=slow is \"x\", expected a number of milliseconds"),
        ("times=1,connect=refuse", "times cannot be combined with connect=refuse"),
        ("code=310,stop-reading", "code cannot be combined with a connection fault"),
        ("cut", "cut has no value, expected in:BYTES:HOW"),
        ("cut=out:1", "cut is \"out:1\", expected in:BYTES:HOW or out:BYTES:HOW"),
        ("cut=up:1:fin", "the cut direction is \"up\", expected in or out"),
        ("cut=in:x:fin", "the cut position is \"x\", expected a number of bytes"),
        ("cut=in:1:bang", "the cut mode is \"bang\", expected fin, rst or half"),
    ] {
        let found = text.parse::<Fault>().expect_err(text).to_string();
        assert!(found.starts_with(error), "{text}: {found}");
    }
}

#[test]
fn a_selector_for_a_field_has_the_same_rules_as_the_others() {
    const QUEUE: FieldSelector = FieldSelector { name: "queue", fields: &["queueId"] };
    let never = Fault::on(Code(30), RequestFault::Never).field(QUEUE, 3);
    assert_eq!(Fault::parse("queue=3,code=30,never", &[QUEUE]), Ok(never));
    for (text, error) in [
        ("queue=x,never", "queue is \"x\", expected a number from 0"),
        ("queue=1,queue=2,never", "queue is given twice"),
        ("queue=1,stop-reading", "queue cannot be combined with a connection fault"),
        ("never,queue=1", "\"queue=1\" follows the fault"),
    ] {
        let found = Fault::parse(text, &[QUEUE]).expect_err(text).to_string();
        assert!(found.starts_with(error), "{text}: {found}");
    }
    let unknown = "queue=1,never".parse::<Fault>().unwrap_err();
    assert!(unknown.to_string().starts_with("\"queue\" is not a known fault"), "{unknown}");
}

proptest! {
    #[test]
    fn parsing_never_panics(text in "([a-z-]{0,8}[=:,]?[0-9a-zä,:=]{0,6}){0,4}") {
        let _ = text.parse::<Fault>();
    }
}

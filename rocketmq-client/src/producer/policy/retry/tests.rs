use std::{io, sync::Arc};

use proptest::prelude::*;
use rocketmq_transport::{Class, CloseCause, Code, Dimension};

use super::*;
use crate::protocol::produce::send::SendStatus;

const MS: Duration = Duration::from_millis(1);

fn refusal(level: Level) -> Refusal {
    Refusal { level, dimension: Dimension::Bytes, limit: 1, in_use: 1, asked: 1 }
}

fn io_error() -> Arc<io::Error> {
    Arc::new(io::ErrorKind::ConnectionRefused.into())
}

#[test]
fn every_status_has_its_decision() {
    let unavailable = Decision::Next(RetryAfter::Overload);
    let busy = Decision::Next(RetryAfter::Busy);
    let unknown = Decision::Next(RetryAfter::Never);
    let denied = Decision::Next(RetryAfter::PermanentFailure);
    for (code, remark, allow, forbid) in [
        (0, "", Decision::Stop, Decision::Stop),
        (10, "", unknown, Decision::Stop),
        (11, "", unknown, Decision::Stop),
        (12, "", unknown, Decision::Stop),
        (2, "[OVERLOAD]", busy, busy),
        (1500, "", busy, busy),
        (14, "disk full", busy, busy),
        (17, "topic[t] not exist", unavailable, unavailable),
        (16, "the broker[127.0.0.1] sending message is forbidden", unavailable, unavailable),
        (16, "no permission", denied, denied),
        (1, "org.apache.rocketmq.acl.common.AclException: no", denied, denied),
        (3, "", Decision::Stop, Decision::Stop),
        (13, "too large", Decision::Stop, Decision::Stop),
        (15, "", Decision::Stop, Decision::Stop),
        (29, "", Decision::Stop, Decision::Stop),
        (604, "", Decision::Stop, Decision::Stop),
        (1, "java.lang.NullPointerException", unknown, Decision::Stop),
        (18, "", unknown, Decision::Stop),
        (9_999, "", unknown, Decision::Stop),
        (-1, "", unknown, Decision::Stop),
    ] {
        let after = |duplicates| match SendStatus::of(Code(code)) {
            Some(SendStatus::Stored) => Decision::Stop,
            Some(status) => {
                let kind = SendErrorKind::NotDurable { status };
                decide(&AttemptFailure::new(kind, Certainty::Unknown), duplicates)
            }
            None => {
                let kind = SendErrorKind::Answer { code: Code(code), remark: remark.into() };
                decide(
                    &AttemptFailure::new(kind, StatusClass::of(Code(code), remark).certainty()),
                    duplicates,
                )
            }
        };
        assert_eq!(after(Duplicates::Allow), allow, "{code} {remark}");
        assert_eq!(after(Duplicates::Forbid), forbid, "{code} {remark}");
    }
    assert_eq!(SendStatus::of(Code(10)), Some(SendStatus::FlushDiskTimeout));
    assert_eq!(SendStatus::of(Code(11)), Some(SendStatus::SlaveNotAvailable));
    assert_eq!(SendStatus::of(Code(12)), Some(SendStatus::FlushSlaveTimeout));
}

#[test]
fn every_error_of_the_transport_has_its_decision() {
    use Certainty::{NotSent, Refused, Unknown};
    use TransportErrorKind as Kind;
    let next = Decision::Next;
    let lost = || Kind::ConnectionLost(CloseCause::EndOfStream);
    let backing_off = Kind::BackingOff { remaining: MS, source: io_error() };
    for (kind, certainty, allow, forbid) in [
        (
            Kind::ConnectFailed(io_error()),
            NotSent,
            next(RetryAfter::FailedDial),
            next(RetryAfter::FailedDial),
        ),
        (backing_off, NotSent, next(RetryAfter::Backoff(MS)), next(RetryAfter::Backoff(MS))),
        (Kind::NotStarted, NotSent, next(RetryAfter::Now), next(RetryAfter::Now)),
        (Kind::DeadlineExpired, NotSent, next(RetryAfter::Now), next(RetryAfter::Now)),
        (Kind::SigningFailed(io_error()), NotSent, next(RetryAfter::Now), next(RetryAfter::Now)),
        (lost(), NotSent, next(RetryAfter::Now), next(RetryAfter::Now)),
        (lost(), Unknown, next(RetryAfter::Now), Decision::Stop),
        (Kind::DeadlineExpired, Unknown, next(RetryAfter::Never), Decision::Stop),
        (Kind::Closed, NotSent, Decision::Stop, Decision::Stop),
        (Kind::Closed, Unknown, Decision::Stop, Decision::Stop),
        (Kind::TooLarge(refusal(Level::Peer)), Refused, Decision::Stop, Decision::Stop),
        (Kind::QueueSaturated(refusal(Level::Client)), Refused, Decision::Stop, Decision::Stop),
        (
            Kind::QueueSaturated(refusal(Level::Peer)),
            Refused,
            next(RetryAfter::Overload),
            next(RetryAfter::Overload),
        ),
        (
            Kind::QueueSaturated(refusal(Level::Class(Class::Data))),
            Refused,
            next(RetryAfter::Overload),
            next(RetryAfter::Overload),
        ),
    ] {
        assert_eq!(after_transport_error(&kind, certainty, Duplicates::Allow), allow, "{kind:?} {certainty}");
        assert_eq!(
            after_transport_error(&kind, certainty, Duplicates::Forbid),
            forbid,
            "{kind:?} {certainty}"
        );
    }
}

#[test]
fn pauses_double_up_to_their_limit_and_jitter_shortens_them_by_half_at_most() {
    let backoff = RetryPauses { min_dial: 10 * MS, max_dial: 50 * MS };
    assert_eq!(
        [1, 2, 3, 4, 99].map(|nth| backoff.after_dial(nth)),
        [10 * MS, 20 * MS, 40 * MS, 50 * MS, 50 * MS]
    );
    for (nth, longest) in [(1, 100 * MS), (3, 400 * MS), (99, 5_000 * MS)] {
        let pause = backoff.after_overload(nth);
        assert!((longest / 2..=longest).contains(&pause), "{pause:?}");
    }
}

proptest! {
    #[test]
    fn no_attempt_follows_an_unknown_status_if_duplicates_are_forbidden(
        code in any::<i32>(),
        remark in ".{0,40}",
    ) {
        let class = StatusClass::of(Code(code), &remark);
        if class == StatusClass::Unknown {
            prop_assert_eq!(after_status(class, Duplicates::Forbid), Decision::Stop);
        }
    }
}

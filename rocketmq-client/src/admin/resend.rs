//! Delivering dead letters to their group again.
//!
//! The broker makes the copy, as for a failed message. A send to the retry topic would become a dead letter again whenever the group
//! holds a queue lock, and a send to the original topic would reach every group.

use std::collections::{BTreeMap, BTreeSet};

use rocketmq_transport::RequestDeadline;

use super::{
    dead_letters::original_topic,
    error::AdminError,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome, Target},
};
use crate::{
    error::operation::OperationError,
    message::{queue::DEAD_LETTER_PREFIX, received::ReceivedMessage},
    protocol::{
        admin::group_config::{GetAllGroups, GetGroup},
        consume::send_back::SendBack,
    },
};

/// How a group receives its retries. Brokers cannot tell, and a copy in the wrong retry topic is not delivered.
///
/// Pull consumers, broadcasting members and ordered POP consumers read no retry topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResendMode {
    /// Through `%RETRY%<group>`: for [`GroupConsumer`](crate::GroupConsumer) and Java's push consumer.
    Group,
    /// Through `%RETRY%<group>_<topic>`: for [`Consumer`](crate::Consumer).
    ///
    /// Brokers copy to that topic only in the name of a group `<group>_<topic>`, which they create. With
    /// `autoCreateSubscriptionGroup=false`, create it first. With `enableRetryTopicV2`, brokers must keep the default of
    /// `retrieveMessageFromPopRetryTopicV1`.
    Pop,
}

/// What one broker has done with its dead letters.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ResentLetters {
    /// Each dead letter with its result. After a failure, [`AdminError::certainty`] says whether it may have been resent.
    pub letters: Vec<(ReceivedMessage, Result<(), AdminError>)>,
    /// Whether the broker has shown that the group has retry queues. Without any, it confirms each copy and stores none. False if it has
    /// refused to show the settings, as the proxy does.
    pub has_checked_retry_queues: bool,
}

impl Admin {
    /// Delivers `letters`, which are from [`dead_letters`](Self::dead_letters), to `group` again and to no other group.
    ///
    /// They arrive after the first delay level of the broker, a second by default, with their id, body and properties. The count of
    /// attempts goes on, so one that has used them up becomes a dead letter again at its next failure. The dead letters stay, and each
    /// call makes another copy. No request is repeated.
    ///
    /// # Errors
    ///
    /// As for [`dead_letters`](Self::dead_letters); nothing was resent. Nor has a broker whose outcome is an error resent anything, such as
    /// one at which the group has [no retry queues](OperationError::NoRetryQueues).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the letters may be resent.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Admin, AdminError, DeadLetterFilter, ResendMode};
    ///
    /// # async fn doc(admin: Admin) -> Result<(), AdminError> {
    /// let mut letters = Vec::new();
    /// for outcome in admin.dead_letters("billing", &DeadLetterFilter::default()).await? {
    ///     letters.extend(outcome.result?.messages);
    /// }
    /// for outcome in admin.resend_dead_letters("billing", &letters, ResendMode::Group).await? {
    ///     for (letter, result) in outcome.result?.letters {
    ///         println!("{}: {result:?}", letter.message_id());
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn resend_dead_letters(
        &self,
        group: &str,
        letters: &[ReceivedMessage],
        mode: ResendMode,
    ) -> Result<Vec<BrokerOutcome<ResentLetters>>, AdminError> {
        let (qualified, deadline) = (self.qualify_group(group)?, RequestDeadline::after(self.timeout));
        let route = self.targets_of_topic(&format!("{DEAD_LETTER_PREFIX}{group}"), deadline).await?;
        let brokers = BTreeSet::from_iter(letters.iter().map(|letter| letter.queue().broker()));
        let target = |name: &str| {
            let known = route.iter().find(|known| *known.name == *name);
            known.cloned().unwrap_or_else(|| Target { name: name.into(), address: None })
        };
        let targets = brokers.into_iter().map(target).collect();
        Ok(self.fan_out(targets, deadline, |broker| resend(broker, &qualified, letters, mode)).await)
    }
}

/// Resends those of `letters` that `broker` has, one at a time, so that they keep their order.
async fn resend(
    broker: BrokerCaller,
    group: &str,
    letters: &[ReceivedMessage],
    mode: ResendMode,
) -> Result<ResentLetters, AdminError> {
    let own = Vec::from_iter(letters.iter().filter(|letter| *letter.queue().broker() == *broker.name));
    let requests = Vec::from_iter(own.iter().map(|letter| request(letter, group, mode)));
    let groups = BTreeSet::from_iter(requests.iter().map(|request| &*request.group));
    let mut resent = ResentLetters { letters: Vec::new(), has_checked_retry_queues: true };
    for group in groups {
        match retry_queues(&broker, group).await? {
            Some(1..) => {}
            Some(_) => {
                return Err(broker.failure(OperationError::NoRetryQueues { broker: broker.name.clone() }));
            }
            None => resent.has_checked_retry_queues = false,
        }
    }
    // The messages of a batch may be one record, which is copied whole.
    let mut records = BTreeMap::new();
    for (letter, request) in own.into_iter().zip(&requests) {
        let result = match records.remove(&request.log_offset) {
            Some(result) => result,
            None => broker.call(request).await,
        };
        records.insert(request.log_offset, result.clone());
        resent.letters.push((letter.clone(), result));
    }
    Ok(resent)
}

fn request<'a>(letter: &'a ReceivedMessage, group: &'a str, mode: ResendMode) -> SendBack<'a> {
    let topic = original_topic(letter, group);
    SendBack {
        group: match mode {
            ResendMode::Group => group.into(),
            ResendMode::Pop => format!("{group}_{topic}").into(),
        },
        log_offset: letter.log_offset(),
        delay_level: 1,
        max_retries: Some(i32::MAX),
        message_id: letter.message_id().into(),
        topic: topic.into(),
        broker: letter.queue().broker().into(),
    }
}

/// The number of retry queues of `group`. `None` if the broker does not tell.
async fn retry_queues(broker: &BrokerCaller, group: &str) -> Result<Option<i32>, AdminError> {
    let settings = match broker.call(&GetGroup { group }).await {
        Err(AdminError::Broker(failure)) if failure.error().is_unsupported() => {
            broker.call(&GetAllGroups).await.map(|mut all| all.remove(group))
        }
        one => one.map(Some),
    };
    match settings {
        Err(AdminError::Broker(failure)) if matches!(failure.error(), OperationError::Answer { .. }) => {
            Ok(None)
        }
        settings => Ok(settings?.map(|settings| settings.retry_queue_nums)),
    }
}

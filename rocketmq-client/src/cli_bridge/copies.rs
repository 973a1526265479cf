//! What `rmq` needs to copy stored messages.

use crate::{
    client::Client,
    message::{
        Message,
        properties::{ORIGIN_MESSAGE_ID, RETRY_TOPIC},
        queue::{DEAD_LETTER_PREFIX, RETRY_PREFIX},
        validate,
    },
};

/// The property in which a copy records the id of its original. A copy of a copy keeps it.
pub const ORIGINAL_ID: &str = "ORIGINAL_MSG_ID";

/// Completes a `copy` that was made with [`Message::with_stored_properties`], from the `id` and the `stored`
/// properties of its original.
pub fn complete<'p>(copy: &mut Message, id: &str, stored: impl IntoIterator<Item = (&'p str, &'p str)>) {
    let is_of_group = [RETRY_PREFIX, DEAD_LETTER_PREFIX].iter().any(|it| copy.topic().starts_with(it));
    for (name, value) in stored {
        let is_kept = OF_THE_SENDER.contains(&name) || (is_of_group && OF_A_FAILURE.contains(&name));
        if is_kept && validate::property_text(name, value).is_ok() {
            copy.put_property(name.into(), value.into());
        }
    }
    if copy.property(ORIGINAL_ID).is_none() && copy.properties_bound() + id.len() <= MAX_WITH_ID {
        // An id that brokers cannot store is no reason to lose the message.
        drop(copy.set_property(ORIGINAL_ID, id));
    }
}

/// The name of a topic or a group as the brokers of `client` know it.
#[must_use]
pub fn qualified(client: &Client, name: &str) -> String {
    client.0.routes.namespace().qualify(name).into_owned()
}

/// Whether brokers accept `name` for a group of `client`.
#[must_use]
pub fn is_group(client: &Client, name: &str) -> bool {
    validate::is_group(&qualified(client, name))
}

/// Reserved properties that the senders of other clients set for their consumers.
const OF_THE_SENDER: [&str; 2] = ["BUYER_ID", "TRACE_CONTEXT"];
/// Reserved properties that say where a retry or a dead letter is from. In an ordinary topic they would
/// misdirect the copy's own retries, since brokers do not replace them.
const OF_A_FAILURE: [&str; 4] = [RETRY_TOPIC, ORIGIN_MESSAGE_ID, "DLQ_ORIGIN_MESSAGE_ID", "DLQ_ORIGIN_TOPIC"];
/// With longer properties, the id could take a copy beyond the 32 KiB that brokers allow.
const MAX_WITH_ID: usize = 32_200;

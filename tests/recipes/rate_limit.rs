use rocketmq_client::{BuildError, Client, GroupConsumer, MessageFilter};

/// The mail server accepts 200 messages a second, and up to four instances run.
fn mailer(client: &Client) -> Result<GroupConsumer, BuildError> {
    client.group_consumer("mailer").subscribe("mails", MessageFilter::All).max_rate(50).build()
}

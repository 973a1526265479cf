use rocketmq_client::{BuildError, Client, GroupConsumer, Message, MessageError, MessageFilter};

fn parcel(region: &str, kilos: &str) -> Result<Message, MessageError> {
    Message::new("parcels", "a piano").with_property("region", region)?.with_property("kilos", kilos)
}

fn freight(client: &Client) -> Result<GroupConsumer, BuildError> {
    let heavy = MessageFilter::Sql("region = 'eu' AND kilos > 30.0".into());
    client.group_consumer("freight-eu").subscribe("parcels", heavy).build()
}

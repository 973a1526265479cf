use std::{error::Error, num::NonZeroU16};
use rocketmq_client::{Admin, BrokerSelection};

/// `admin` is `client.admin()`.
async fn create_orders(admin: &Admin) -> Result<(), Box<dyn Error>> {
    let queues = NonZeroU16::try_from(8)?; // at each broker
    let brokers = admin.create_topic("orders", queues, &BrokerSelection::All).await?;
    println!("created at {brokers:?}"); // a broker that is down is left out
    Ok(())
}

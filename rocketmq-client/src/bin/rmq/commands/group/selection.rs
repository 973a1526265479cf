//! Applying `--brokers` and `--cluster` to what all brokers have said about a group.

use rocketmq_client::{Admin, AdminError, BrokerOutcome, BrokerSelection};

use crate::error::CommandError;

/// Keeps the outcomes of the selected `brokers`. Fails if one of them has none.
pub(super) async fn retain_selected<T>(
    admin: &Admin,
    found: &mut Vec<BrokerOutcome<T>>,
    brokers: BrokerSelection,
) -> Result<(), CommandError> {
    if let Some(names) = names_of(admin, brokers).await? {
        if let Some(unknown) = names.iter().find(|name| found.iter().all(|it| &*it.broker != name.as_str())) {
            return Err(AdminError::NoMaster(format!("broker {unknown}")).into());
        }
        found.retain(|it| names.iter().any(|name| name.as_str() == &*it.broker));
    }
    Ok(())
}

/// The names of the selected brokers. `None` for all.
async fn names_of(admin: &Admin, brokers: BrokerSelection) -> Result<Option<Vec<String>>, CommandError> {
    let cluster = match brokers {
        BrokerSelection::Cluster(cluster) => cluster,
        BrokerSelection::Named(names) => return Ok(Some(names)),
        _ => return Ok(None),
    };
    let all = admin.describe_cluster().await?.entries;
    let names =
        Vec::from_iter(all.into_iter().filter(|broker| broker.cluster == cluster).map(|broker| broker.name));
    if names.is_empty() {
        Err(AdminError::NoMaster(format!("cluster {cluster}")).into())
    } else {
        Ok(Some(names))
    }
}

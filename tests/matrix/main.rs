//! The fault matrix: every stage with every fault, and how requests end there.

#[cfg(test)]
mod calls;
#[path = "../../rocketmq-client/src/bin/rmq/commands/explain/causes.rs"]
mod causes;
mod check;
#[path = "../../rocketmq-client/src/bin/rmq/commands/explain/codes.rs"]
mod codes;
#[cfg(test)]
mod examples;
#[cfg(test)]
mod explain;
mod page;
#[path = "../../rocketmq-client/src/bin/rmq/commands/explain/party.rs"]
#[expect(dead_code, reason = "each cause has a known party")]
mod party;
mod responses;
#[cfg(test)]
mod retries;
mod row;
#[cfg(test)]
mod sends;
#[cfg(test)]
mod sources;
mod table;
#[cfg(test)]
mod wire;

//! The fault matrix: every stage with every fault, and how requests end there.

#[cfg(test)]
mod calls;
mod check;
#[cfg(test)]
mod examples;
#[cfg(test)]
mod explain;
mod generated;
mod page;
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

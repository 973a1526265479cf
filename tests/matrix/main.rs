//! The fault matrix: every stage with every fault, and how requests end there.

#[cfg(test)]
mod calls;
mod check;
mod codes;
#[cfg(test)]
mod examples;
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

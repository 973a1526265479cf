//! Tests with Apache RocketMQ, which they fetch and start.

mod admin;
mod common;
mod consumers;
mod group;
mod pop;
mod producer;
mod pull;
mod support;
mod topologies;

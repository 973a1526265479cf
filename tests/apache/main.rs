//! Tests with Apache RocketMQ, which they fetch and start.

mod access;
mod acks;
mod admin;
mod admin_commands;
mod allocations;
mod applications;
mod as_java;
mod audit;
mod batches;
mod broadcast;
mod consumer;
mod consumer_filter;
mod consumer_full;
mod consumer_log;
mod consumer_order;
mod consumer_restart;
mod consumer_status;
mod dead_letters;
mod doctor;
mod embedded;
mod explain;
mod failing;
#[cfg(feature = "slow")]
mod failover;
mod group_deployments;
mod group_operators;
mod group_run;
mod group_settings;
#[cfg(feature = "slow")]
mod group_table;
mod harness;
mod java_member;
mod messages;
mod moved;
mod mqadmin;
mod name_servers;
mod namespaces;
mod offsets;
mod ordered_sends;
mod pair;
#[cfg(feature = "slow")]
mod pop_operators;
mod pop_outcomes;
#[path = "../client/pop_scenarios.rs"]
mod pop_scenarios;
mod proxy;
mod pull;
mod pull_changes;
mod refused;
mod replaced;
mod requests;
mod restarted;
mod rmq;
mod rmq_input;
mod round_trip;
mod setup;
mod static_topics;
mod stored_messages;
mod tls;
mod topics;
mod traces;
mod traffic;
mod transaction_checks;
mod transactions;
mod version_four;
mod workload;

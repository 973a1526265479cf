//! Behaviour common to producers and consumers: settings, addresses, routes, registration, errors and their
//! messages.

mod addresses;
mod aggregated_lines;
mod application_tests;
mod auto_traits;
pub(crate) mod clients;
mod config;
mod consumed;
mod cuts;
mod deprecated;
mod error_codes;
mod health;
mod hosted;
mod instance_names;
mod lookups;
mod many_addresses;
mod name_server_url;
mod names;
mod namespaces;
mod other_clients;
mod own_code;
mod proxy_limits;
mod refusals;
mod registration;
mod roles;
mod route_warnings;
mod routing;
mod secrets;
mod static_topics;
mod texts;
mod tls;
mod traces;
mod unserved;
pub(crate) mod versions;

//! Behaviour common to producers and consumers: permissions, TLS, namespaces, and parity with the Java
//! client.

mod access;
mod as_java;
mod embedded;
mod name_servers;
mod namespaces;
mod recipes;
mod roles;
mod tls;
mod traces;
mod version_four;

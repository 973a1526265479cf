//! What all roles of a client share: rights, encryption, namespaces, and the likeness to Java's client.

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

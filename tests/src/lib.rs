//! Code that several test suites use.

pub mod any_consumer;
pub mod apache;
pub mod audit;
#[cfg(any(test, doctest))]
mod documents;
pub mod log_text;
pub mod member;
pub mod relay;
pub mod rmq;

//! User input: values with units, times, and the lines of files.

pub(crate) mod bodies;
pub(crate) mod bounded;
pub(crate) mod json;
pub(crate) mod lines;
mod pacer;
pub(crate) mod time;
pub(crate) mod values;

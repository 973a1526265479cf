//! Operations that this client does not send yet. The embedded broker serves them to other clients.

pub(crate) mod code;
pub(crate) mod index_state;
pub(crate) mod topics;

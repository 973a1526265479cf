//! The errors that all roles share: invalid settings, and failed requests to one server.
//!
//! Each operation has an error type beside it, such as [`SendError`](crate::SendError) or [`ReceiveError`](crate::ReceiveError). Every error has
//! a `code_id`, which `rmq explain` and the manual explain. Those of requests also have a [`Stage`](crate::transport::Stage) and a
//! [`Certainty`](crate::transport::Certainty).

pub(crate) mod build;
pub(crate) mod operation;

pub use self::{
    build::BuildError,
    operation::{OperationError, PeerFailure},
};
pub use crate::{address::AddressMapError, compatibility::UnsupportedFeature};

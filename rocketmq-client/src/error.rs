//! The errors that all roles share: invalid settings, and failed requests to one server.
//!
//! Each operation has an error type beside it, such as [`SendError`](crate::SendError) or [`ReceiveError`](crate::ReceiveError). Every error has
//! a `code_id`, which `rmq explain` and the manual explain. Those of requests also have a [`Stage`] and a
//! [`Certainty`].

pub(crate) mod build;
pub(crate) mod operation;

#[doc(inline)]
pub use rocketmq_transport::{Certainty, Stage, StageClock};

pub use self::{
    build::BuildError,
    operation::{OperationError, PeerFailure},
};
pub use crate::{address::AddressMapError, compatibility::UnsupportedFeature};

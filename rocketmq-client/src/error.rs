//! Errors shared by producers, consumers and admin calls: invalid settings, and failed requests to a single
//! server.
//!
//! Each operation also has its own error type, such as [`SendError`](crate::SendError) or
//! [`ReceiveError`](crate::ReceiveError). Every error provides a stable `code_id`, which you can look up with
//! `rmq explain` or in the manual. Request errors also report how far the request got ([`Stage`]) and whether
//! it may have taken effect ([`Certainty`]).

pub(crate) mod build;
pub(crate) mod operation;

#[doc(inline)]
pub use rocketmq_transport::{Certainty, Stage, StageClock};

pub use self::{
    build::BuildError,
    operation::{OperationError, PeerFailure},
};
pub use crate::{address::AddressMapError, compatibility::UnsupportedFeature};

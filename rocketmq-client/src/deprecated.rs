//! Earlier names of public items.

use crate::{
    error::operation::{OperationError, PeerFailure},
    producer::{MessageLocation, SendReceipt, StoredCopy},
};

#[doc(hidden)]
#[deprecated(note = "use `OperationError`")]
pub type BrokerError = OperationError;

#[doc(hidden)]
#[deprecated(note = "use `OperationError`")]
pub type NameServerError = OperationError;

#[doc(hidden)]
#[deprecated(note = "use `PeerFailure`")]
pub type BrokerFailure = PeerFailure;

#[doc(hidden)]
#[deprecated(note = "use `PeerFailure`")]
pub type NameServerFailure = PeerFailure;

#[doc(hidden)]
#[deprecated(note = "use `MessageLocation`")]
pub type MessagePlace = MessageLocation;

impl SendReceipt {
    #[doc(hidden)]
    #[deprecated(note = "use `location`")]
    pub const fn place(&self) -> &MessageLocation {
        self.location()
    }
}

impl StoredCopy {
    #[doc(hidden)]
    #[deprecated(note = "use `location`")]
    pub const fn place(&self) -> &MessageLocation {
        self.location()
    }
}

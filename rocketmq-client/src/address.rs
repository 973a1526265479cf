//! The addresses that brokers announce, and those at which they can be reached.

mod announced;
pub(crate) mod broker;
pub(crate) mod identity;
mod map;
mod translation;

pub use self::map::AddressMapError;
pub(crate) use self::{announced::AnnouncedAddress, translation::AddressTranslation};

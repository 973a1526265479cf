//! Translating brokers' announced addresses into reachable ones, and this client's own identity.

mod announced;
pub(crate) mod broker;
pub(crate) mod identity;
mod map;
mod translation;

pub use self::map::AddressMapError;
pub(crate) use self::{announced::AnnouncedAddress, translation::AddressTranslation};

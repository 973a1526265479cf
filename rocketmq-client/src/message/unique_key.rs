//! The ids that a client gives its messages (`MessageClientIDSetter`).

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    sync::atomic::{AtomicU16, AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use super::{calendar::start_of_month, properties};
use crate::runtime::system::{process_id, random_id, unix_time};

/// The id of a message, stored as its encoded property.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct UniqueKey([u8; PROPERTY_LENGTH]);

impl UniqueKey {
    /// The length of an id.
    pub(crate) const LENGTH: usize = 32;

    /// The 32 hexadecimal digits.
    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.0[DIGITS..DIGITS + Self::LENGTH]).expect(ASCII)
    }

    /// The encoded property.
    pub(crate) fn as_property(&self) -> &str {
        str::from_utf8(&self.0).expect(ASCII)
    }

    /// Fills in the process and the generator. The format has two bytes for the process, so its other bits
    /// change the generator.
    #[cold]
    fn with_generator(self, process: u32, discriminator: u32) -> Self {
        self.with_digits(
            GENERATOR,
            u64::from(process & 0xFFFF) << 32 | u64::from(discriminator ^ (process >> 16)),
        )
    }

    /// Fills in the time and the counter.
    #[inline]
    fn with_serial(self, time: u32, count: u16) -> Self {
        self.with_digits(VARYING, u64::from(time) << 16 | u64::from(count))
    }

    /// Writes the lower 12 digits of `value` from index `start`.
    #[inline]
    fn with_digits(mut self, start: usize, mut value: u64) -> Self {
        for digit in self.0[start..start + 12].iter_mut().rev() {
            *digit = HEX[(value & 0xF) as usize];
            value >>= 4;
        }
        self
    }
}

/// The properties in the header of a send whose message has none but its id. They need no allocation.
pub(crate) struct PlainProperties([u8; PROPERTY_LENGTH + properties::WAIT_FOR_STORE.len()]);

impl PlainProperties {
    #[inline]
    pub(crate) fn new(key: &UniqueKey) -> Self {
        let mut text = [0; size_of::<Self>()];
        text[..PROPERTY_LENGTH].copy_from_slice(&key.0);
        text[PROPERTY_LENGTH..].copy_from_slice(properties::WAIT_FOR_STORE.as_bytes());
        Self(text)
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect(ASCII)
    }
}

impl fmt::Debug for UniqueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Generates ids that are unique over all clients: 32 hexadecimal digits of address, process, generator, time
/// and counter, in a format that Java's tools can parse.
#[derive(Debug)]
pub(crate) struct UniqueKeys {
    /// The template for ids, with the address (4 bytes), process id (2) and generator (4) filled in. The time
    /// and counter are zero.
    pattern: UniqueKey,
    discriminator: u32,
    /// The process that `pattern` names. After a `fork`, the generator also runs in others.
    creator: u32,
    /// The time of the latest id in the upper half, and the process that generated it in the lower half.
    latest: AtomicU64,
    /// Milliseconds since the Unix epoch at `started`. Later times come from the monotonic clock, so that a
    /// wall clock that is set back does not repeat an id.
    origin_ms: u64,
    started: Instant,
    counter: AtomicU16,
}

impl UniqueKeys {
    /// Creates a generator at `address`.
    pub(crate) fn at(address: IpAddr) -> Self {
        let discriminator = u32::try_from(random_id() >> 32).unwrap_or_default();
        // A clock before 1970 gives ids of 1970, which are unique as well.
        let origin = unix_time();
        Self::new(address, discriminator, origin)
    }

    /// Creates a generator at `address`. `discriminator` distinguishes the generators of a process; `origin`
    /// is the time since the Unix epoch.
    pub(crate) fn new(address: IpAddr, discriminator: u32, origin: Duration) -> Self {
        let address = match address {
            IpAddr::V4(address) => address,
            // The format has four bytes for the address. The discriminator keeps the ids unique.
            IpAddr::V6(address) => address.to_ipv4().unwrap_or(Ipv4Addr::LOCALHOST),
        };
        let mut pattern = String::with_capacity(PROPERTY_LENGTH);
        let digits = format!("{:08X}{:024X}", address.to_bits(), 0);
        properties::push(&mut pattern, properties::UNIQ_KEY, [digits.as_str()]);
        let creator = process_id();
        let pattern = UniqueKey(pattern.into_bytes().try_into().expect("an id has 32 digits"));
        Self {
            pattern: pattern.with_generator(creator, discriminator),
            discriminator,
            creator,
            // No id has this time.
            latest: AtomicU64::new(u64::MAX),
            origin_ms: u64::try_from(origin.as_millis()).unwrap_or(u64::MAX),
            started: Instant::now(),
            counter: AtomicU16::new(0),
        }
    }

    /// Generates an id at `now`.
    pub(crate) fn next(&self, now: Instant) -> UniqueKey {
        let time = self.time(now);
        // Relaxed: the counter synchronises no other memory; each value is taken once.
        self.pattern(time).with_serial(time, self.counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Generates `count` ids at `now`.
    pub(crate) fn several(&self, count: usize, now: Instant) -> Vec<UniqueKey> {
        let time = self.time(now);
        let pattern = self.pattern(time);
        // The counter wraps around.
        let first = self.counter.fetch_add(count as u16, Ordering::Relaxed);
        (0..count).map(|index| pattern.with_serial(time, first.wrapping_add(index as u16))).collect()
    }

    /// The template for the current process. Asking for the process is a system call, so only the first id of
    /// each millisecond does.
    #[inline]
    fn pattern(&self, time: u32) -> UniqueKey {
        // Relaxed: the value is complete in itself.
        let mut latest = self.latest.load(Ordering::Relaxed);
        if latest >> 32 != u64::from(time) {
            latest = u64::from(time) << 32 | u64::from(process_id());
            self.latest.store(latest, Ordering::Relaxed);
        }
        match latest as u32 {
            process if process == self.creator => self.pattern,
            process => self.pattern.with_generator(process, self.discriminator),
        }
    }

    /// Milliseconds since the start of the month (UTC), as Java's tools expect. Less than 2^32.
    fn time(&self, now: Instant) -> u32 {
        let passed = now.saturating_duration_since(self.started).as_millis();
        let since_epoch = self.origin_ms.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX));
        u32::try_from(since_epoch - start_of_month(since_epoch)).unwrap_or(u32::MAX)
    }
}

const HEX: &[u8; 16] = b"0123456789ABCDEF";
/// The invariant behind the conversions of a key.
const ASCII: &str = "a key is ASCII";
/// The index of the first digit in the property, after its name and separator.
const DIGITS: usize = properties::UNIQ_KEY.len() + 1;
/// The index of the first digit of the process. The digits of the generator follow.
const GENERATOR: usize = DIGITS + 8;
/// The index of the first digit of the time. The digits of the counter follow.
const VARYING: usize = DIGITS + 20;
const PROPERTY_LENGTH: usize = properties::UNIQ_KEY.len() + UniqueKey::LENGTH + properties::OVERHEAD;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_are_32_digits_of_address_process_generator_time_and_counter() {
        // 2 January 1970, 00:00:05.
        let origin = Duration::from_secs(24 * 3_600 + 5);
        let keys = UniqueKeys::new(Ipv4Addr::new(10, 0, 0, 1).into(), 0xABCD_1234, origin);
        let key = keys.next(Instant::now());
        let key = key.as_str();
        assert_eq!(key.len(), UniqueKey::LENGTH);
        let generator = format!("{:08X}", 0xABCD_1234 ^ (process_id() >> 16));
        assert_eq!((&key[..8], &key[12..20], &key[28..]), ("0A000001", &*generator, "0000"));
        assert_eq!(u16::from_str_radix(&key[8..12], 16).ok(), Some(process_id() as u16));
        let time = u32::from_str_radix(&key[20..28], 16).unwrap();
        assert!(time >= 86_405_000);
        assert_eq!(&keys.next(Instant::now()).as_str()[28..], "0001");
    }

    #[test]
    fn a_generator_that_a_fork_has_copied_names_its_new_process() {
        let new = || UniqueKeys::new(Ipv4Addr::LOCALHOST.into(), 7, Duration::ZERO);
        let own = new().next(Instant::now());
        for parent in [process_id() + 1, process_id() + (1 << 16)] {
            // The parent has generated no id, or one in an earlier millisecond.
            for latest in [u64::MAX, u64::from(parent)] {
                let pattern = own.with_generator(parent, 7);
                let keys = UniqueKeys { pattern, creator: parent, latest: latest.into(), ..new() };
                let now = Instant::now() + Duration::from_millis(1);
                for key in [keys.next(now), keys.next(now), keys.several(1, now)[0]] {
                    assert_eq!(key.as_str()[..20], own.as_str()[..20]);
                    assert_ne!(key.as_str()[..20], pattern.as_str()[..20]);
                }
            }
        }
    }

    #[test]
    fn ids_of_two_generators_and_of_many_threads_differ() {
        let make = |discriminator| UniqueKeys::new(Ipv4Addr::LOCALHOST.into(), discriminator, Duration::ZERO);
        let first = make(1);
        let second = make(2);
        let now = Instant::now();
        let ids = std::thread::scope(|scope| {
            let threads: Vec<_> = [&first, &first, &second]
                .map(|keys| {
                    scope.spawn(|| (0..1_000).map(|_| keys.next(now).as_str().to_owned()).collect::<Vec<_>>())
                })
                .into();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect::<HashSet<_>>()
        });
        assert_eq!(ids.len(), 3_000);
    }
}

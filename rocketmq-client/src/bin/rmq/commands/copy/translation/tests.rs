//! The translation against a model of a target queue, whose true content is known.

use std::cell::Cell;

use futures_util::FutureExt as _;
use proptest::{collection::vec, option, prelude::*, sample::Index};

use super::*;
use crate::commands::copy::origin::OffsetSyncs;

/// What happens to the target queue.
#[derive(Clone, Debug)]
enum Event {
    /// The next originals of a source queue are copied.
    Round {
        queue: u32,
        length: i64,
        mishap: Option<(Index, Mishap)>,
    },
    /// The copy is killed, and the next run starts this many messages earlier.
    Restart(i64),
    /// A request that had timed out is stored after all.
    LateCopies,
    Foreign(Foreign),
}

/// What happens at one message of a round.
#[derive(Clone, Copy, Debug)]
enum Mishap {
    /// The request that ends here is stored twice.
    Repeat,
    /// The same, but the second time comes with the next [`Event::LateCopies`].
    Timeout,
    /// Its key selects another queue.
    OtherQueue,
    /// The same, and another message takes its place, so that the distances still agree.
    Swap(Foreign),
}

/// A message that is no copy from the source.
#[derive(Clone, Copy, Debug)]
enum Foreign {
    /// From another producer, or a copy without a record.
    Unrecorded,
    OtherTopic,
    /// From a cluster with the same names, such as the one that the source's own messages were copied from.
    OtherCluster,
    /// From a deleted topic of the same name.
    EarlierTopic,
}

/// The record of a message, and the source queue and offset of which it truly is a copy.
type Stored = (Option<String>, Option<(u32, i64)>);

#[derive(Default)]
struct Model {
    stored: Vec<Stored>,
    late: Vec<Stored>,
    syncs: OffsetSyncs,
    /// By source queue, the next offset to copy and the oldest one that has not expired.
    next: [i64; 2],
    oldest: [i64; 2],
    /// The offset of the target's oldest message.
    first: usize,
    reads: Cell<usize>,
}

fn source_queue(id: u32) -> MessageQueue {
    MessageQueue::new("t", "a, with a comma", id)
}

fn original(id: u32, offset: i64) -> Origin {
    let stored_ms = 1_000 + u128::from(offset.unsigned_abs()) / 3;
    Origin { queue: source_queue(id), offset, stored_ms, host: HOST, sync: None }
}

impl Model {
    fn apply(&mut self, event: &Event) {
        match *event {
            Event::Round { queue, length, mishap } => self.round(queue, length, mishap),
            Event::Restart(back) => {
                self.syncs = OffsetSyncs::default();
                self.next = self.next.map(|next| (next - back).max(0));
            }
            Event::LateCopies => self.stored.append(&mut self.late),
            Event::Foreign(foreign) => self.store_foreign(foreign),
        }
    }

    fn round(&mut self, id: u32, length: i64, mishap: Option<(Index, Mishap)>) {
        let (source, target, other) =
            (source_queue(id), MessageQueue::new("t", "x", 0), MessageQueue::new("t", "x", 1));
        let start = self.next[id as usize];
        let mishap = mishap.map(|(at, mishap)| (start + at.index(length as usize) as i64, mishap));
        let mut placing = self.syncs.clone();
        let mut request = Vec::new();
        for offset in start..start + length {
            let mishap = mishap.filter(|(at, _)| *at == offset).map(|(_, mishap)| mishap);
            let is_here = !matches!(mishap, Some(Mishap::OtherQueue | Mishap::Swap(_)));
            let queue = if is_here { &target } else { &other };
            let sync = placing.place((&source, offset), Some(queue));
            self.syncs.stored((&source, offset), (queue, self.stored.len() as i64));
            if is_here {
                let copy = (Some(Origin { sync, ..original(id, offset) }.to_string()), Some((id, offset)));
                request.push(copy.clone());
                self.stored.push(copy);
            }
            match mishap {
                Some(Mishap::Repeat) => self.stored.append(&mut request),
                Some(Mishap::Timeout) => self.late.append(&mut request),
                Some(Mishap::Swap(foreign)) => self.store_foreign(foreign),
                Some(Mishap::OtherQueue) | None => {}
            }
        }
        self.next[id as usize] += length;
    }

    fn store_foreign(&mut self, foreign: Foreign) {
        let like = original(0, self.next[0].max(self.oldest[0]));
        let record = match foreign {
            Foreign::Unrecorded => None,
            Foreign::OtherTopic => {
                Some(Origin { queue: MessageQueue::new("u", like.queue.broker(), 0), ..like })
            }
            Foreign::OtherCluster => Some(Origin { host: SocketAddr::new(HOST.ip(), 2), ..like }),
            Foreign::EarlierTopic => Some(Origin { stored_ms: 1, ..like }),
        };
        self.stored.push((record.map(|record| record.to_string()), None));
    }

    fn entries(&self, offset: i64) -> impl Iterator<Item = Entry> {
        self.reads.set(self.reads.get() + 1);
        let offsets = self.first.max(offset as usize)..self.stored.len();
        offsets.map(|at| (at as i64, self.stored[at].0.as_deref().and_then(Origin::parse)))
    }

    /// The result of the translation for groups with these offsets in the two source queues.
    fn translated(&self, groups: &[[i64; 2]]) -> Vec<i64> {
        let committed = |offsets: &[i64; 2]| (0..).map(source_queue).zip(*offsets).collect();
        let groups: Vec<Committed> = groups.iter().map(committed).collect();
        let (originals, end) = (Originals::new(self, BTreeSet::new()), self.stored.len() as i64);
        translate(&originals, &mut &*self, end, &Vec::from_iter(&groups)).now_or_never().unwrap().unwrap()
    }

    /// The first stored message that is not a copy of one that the group has consumed.
    fn expected(&self, group: [i64; 2]) -> i64 {
        let is_consumed =
            |at: &usize| self.stored[*at].1.is_some_and(|(id, offset)| offset < group[id as usize]);
        (self.first..self.stored.len()).find(|at| !is_consumed(at)).unwrap_or(self.stored.len()) as i64
    }
}

impl ReadSource for &Model {
    async fn first_from(&self, queue: &MessageQueue, offset: i64) -> Result<Option<Origin>, AdminError> {
        Ok(Some(original(queue.id(), offset.max(self.oldest[queue.id() as usize]))))
    }
}

impl ReadTarget for &Model {
    async fn page(&mut self, offset: i64) -> Result<Vec<Entry>, AdminError> {
        Ok(self.entries(offset).take(32).collect())
    }

    async fn origin_at(&self, offset: i64) -> Result<Option<Origin>, AdminError> {
        Ok(self.entries(offset).next().and_then(|(_, origin)| origin))
    }
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let foreign = || {
        prop::sample::select(
            &[Foreign::Unrecorded, Foreign::OtherTopic, Foreign::OtherCluster, Foreign::EarlierTopic][..],
        )
    };
    let mishap = prop_oneof![
        Just(Mishap::Repeat),
        Just(Mishap::Timeout),
        Just(Mishap::OtherQueue),
        foreign().prop_map(Mishap::Swap)
    ];
    let round = (prop::bool::weighted(0.1), 1..500_i64, option::weighted(0.25, (any::<Index>(), mishap)));
    let event = prop_oneof![
        20 => round.prop_map(|(is_second, length, mishap)| Event::Round { queue: is_second.into(), length, mishap }),
        1 => (0..300_i64).prop_map(Event::Restart),
        2 => Just(Event::LateCopies),
        1 => foreign().prop_map(Event::Foreign),
    ];
    vec(event, 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_group_continues_at_the_first_message_that_it_has_not_consumed(
        events in events(),
        oldest in [0..600_i64, 0..600_i64],
        expired in option::of(any::<Index>()),
        groups in vec([0..3_000_i64, 0..600_i64], 1..4),
    ) {
        let mut model = Model { oldest, ..Model::default() };
        events.iter().for_each(|event| model.apply(event));
        model.first = expired.map_or(0, |it| it.index(model.stored.len() + 1));
        let expected = Vec::from_iter(groups.iter().map(|group| model.expected(*group)));
        prop_assert_eq!(model.translated(&groups), expected);
    }

    #[test]
    fn no_record_makes_the_translation_panic(numbers in any::<[i64; 4]>()) {
        let [offset, source, target, at] = numbers;
        if let Some(origin) = Origin::parse(&format!("t,0,{offset},1,{HOST},{source},{target},a")) {
            prop_assert!(origin.exact_sync(at).is_none_or(|sync| sync.target < at));
            prop_assert_eq!(lead(&[(origin.queue.clone(), at)].into(), &origin) >= 0, offset < at);
        }
    }
}

#[test]
fn consecutive_copies_are_skipped_but_not_a_message_that_has_taken_the_place_of_one() {
    let mut model = Model::default();
    (0..100).for_each(|_| model.round(0, 200, None));
    assert_eq!(model.translated(&[[7_000, 0], [19_000, 0], [20_000, 0]]), [7_000, 19_000, 20_000]);
    assert!(model.reads.get() < 50, "{:?}", model.reads);

    // The first and the last copy are still as far apart as their originals.
    model.syncs.stored((&source_queue(0), 20_000), (&MessageQueue::new("t", "x", 1), 0));
    model.next[0] += 1;
    model.store_foreign(Foreign::Unrecorded);
    (0..100).for_each(|_| model.round(0, 200, None));
    assert_eq!(model.translated(&[[40_001, 0]]), [20_000]);
}

#[test]
fn a_former_address_of_a_broker_counts_once_the_source_confirms_a_record() {
    struct Moved;
    impl ReadSource for Moved {
        async fn first_from(&self, _: &MessageQueue, offset: i64) -> Result<Option<Origin>, AdminError> {
            Ok(Some(Origin { host: SocketAddr::new(HOST.ip(), offset as u16), ..original(0, offset) }))
        }
    }
    let originals = Originals::new(Moved, BTreeSet::new());
    for (offset, is_included) in [(2, false), (1, true), (2, true)] {
        assert_eq!(originals.include(&original(0, offset)).now_or_never().unwrap().unwrap(), is_included);
    }
}

const HOST: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

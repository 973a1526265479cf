//! The failures over time, for the page. Its size is bounded: neighbours in time are merged, and no count is lost.

use std::collections::HashMap;

use jiff::Timestamp;
use rocketmq_transport::Certainty;

use super::failure::{Failure, Origin, TIMES};

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Each series with its index.
    pub(super) series: HashMap<Series, usize>,
    pub(super) points: Vec<Point>,
    /// The width of the intervals in which points were merged; 0 if none were.
    pub(super) resolution_ms: i64,
}

/// What the failures of a point have in common.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Series {
    pub(super) group: usize,
    pub(super) topic: Option<String>,
    pub(super) certainty: Option<Certainty>,
    pub(super) origin: Origin,
    pub(super) has_times: bool,
}

#[derive(Debug)]
pub(super) struct Point {
    pub(super) series: usize,
    /// Milliseconds since 1970.
    pub(super) time: Option<i64>,
    pub(super) count: u64,
    /// The mean milliseconds of each stage.
    pub(super) times: [f32; TIMES.len()],
}

impl Timeline {
    pub(super) fn add(&mut self, group: usize, failure: &Failure) {
        let &Failure { certainty, origin, .. } = failure;
        let topic = failure.topic.clone();
        let mut series = Series { group, topic, certainty, origin, has_times: failure.has_times() };
        let next = self.series.len();
        if next >= MAX_NAMED_SERIES && !self.series.contains_key(&series) {
            series.topic = Some("(other topics)".to_owned());
        }
        if self.points.len() == MAX_POINTS {
            self.merge();
        }
        self.points.push(Point {
            series: *self.series.entry(series).or_insert(next),
            time: failure.time.map(Timestamp::as_millisecond),
            count: failure.count.into(),
            times: failure.times.map(|ms| ms.unwrap_or(0) as f32),
        });
    }

    /// Widens the intervals until half of the room is free. That ends: the widest leave two points of each series, with and without
    /// a time, and the limits for groups and topics allow fewer than 32,768 series.
    fn merge(&mut self) {
        self.points.sort_unstable_by_key(|point| (point.series, point.time));
        self.resolution_ms = self.resolution_ms.max(1);
        loop {
            let key = |point: &Point| (point.series, point.time.map(|time| time / self.resolution_ms));
            self.points.dedup_by(|next, kept| {
                let is_same = key(next) == key(kept);
                if is_same {
                    kept.count += next.count;
                    let weight = next.count as f32 / kept.count as f32;
                    kept.times
                        .iter_mut()
                        .zip(next.times)
                        .for_each(|(mean, ms)| *mean += (ms - *mean) * weight);
                }
                is_same
            });
            if self.points.len() <= MAX_POINTS / 2 {
                return;
            }
            self.resolution_ms *= 2;
        }
    }
}

/// 8 MiB.
const MAX_POINTS: usize = 1 << 17;
/// From this number of series on, new topics share one name.
const MAX_NAMED_SERIES: usize = 4000;

#[cfg(test)]
mod tests {
    use super::{super::failure::code, *};

    #[test]
    fn ever_new_times_and_topics_keep_the_size_the_count_and_the_mean() {
        let mut timeline = Timeline::default();
        let mut failure = Failure::new(Origin::RequestLine, code("RMQ-T01").unwrap(), "");
        for number in 0..200_000 {
            failure.time = Timestamp::from_second(number).ok();
            failure.topic = Some(number.to_string());
            (failure.count, failure.times[0]) = if number % 2 == 0 { (1, Some(500)) } else { (3, Some(100)) };
            timeline.add(0, &failure);
        }
        assert!(timeline.points.capacity() <= MAX_POINTS);
        assert_eq!(timeline.series.len(), MAX_NAMED_SERIES + 1);
        assert_eq!(timeline.points.iter().map(|point| point.count).sum::<u64>(), 400_000);
        let sum: f64 =
            timeline.points.iter().map(|point| f64::from(point.times[0]) * point.count as f64).sum();
        assert_eq!((sum / 400_000.0).round(), 200.0);
    }
}

//! Messages of different sizes and texts, the same in each run.

use fastrand::Rng;
use rocketmq_client::Message;

/// The message with this number, with a body of [`size`] bytes.
pub(crate) fn message(topic: &str, number: usize) -> Message {
    let mut message =
        Message::new(topic, body(number)).with_flag(i32::try_from(number).expect("they are few"));
    let text = TEXTS[number % TEXTS.len()];
    let word = text.replace(char::is_whitespace, "_");
    // The numbers have no common factor, so each text occurs with and without a tag and keys.
    if !number.is_multiple_of(7) {
        message = message.with_tag(format!("tag-{word}"));
    }
    message = message.with_keys((0..number % 4).map(|key| format!("{word}-{number}-{key}")));
    for property in 0..number % 3 {
        let name = format!("name {property} {}", TEXTS[(number + property) % TEXTS.len()]);
        message = message.with_property(name, format!("{text} {number}")).expect("no text is reserved");
    }
    if number % 1000 == 500 {
        message = message.with_property("long", "長".repeat(10_000)).expect("it is within the limit");
    }
    message
}

/// The body length: half of the bodies have up to 256 bytes, a few up to 384 KiB, and one in a thousand
/// exactly 4 MiB. The average is about 10 KB.
fn size(number: usize) -> usize {
    let mut random = Rng::with_seed(number as u64);
    let limit = match (number % 1000, random.usize(..100)) {
        (999, _) => return MAX_SIZE,
        (_, 0..50) => 256,
        (_, 50..80) => 4 << 10,
        (_, 80..98) => 16 << 10,
        _ => 384 << 10,
    };
    random.usize(1..=limit)
}

fn body(number: usize) -> Vec<u8> {
    let mut body = vec![0; size(number)];
    Rng::with_seed(!(number as u64)).fill(&mut body);
    body
}

/// The default limit of a broker.
pub(crate) const MAX_SIZE: usize = 4 << 20;

/// ASCII, characters that JSON escapes, and UTF-8 sequences of two, three and four bytes, composed and
/// decomposed.
const TEXTS: [&str; 8] = [
    "plain",
    "quote \" backslash \\ slash /",
    "line\nfeed\ttab\rreturn\u{1f}unit",
    "größe",
    "e\u{301}galite\u{301}",
    "消息队列",
    "🚀👩‍👩‍👧",
    "\u{2028}separator\u{2029}",
];

#[test]
fn ten_thousand_messages_have_about_a_hundred_megabytes() {
    let sizes: Vec<usize> = (0..10_000).map(size).collect();
    let megabytes = sizes.iter().sum::<usize>() / 1_000_000;
    assert!((90..110).contains(&megabytes), "{megabytes} MB");
    assert_eq!(sizes.iter().filter(|&&size| size == MAX_SIZE).count(), 10);
    assert!(sizes.iter().all(|&size| size > 0));
}

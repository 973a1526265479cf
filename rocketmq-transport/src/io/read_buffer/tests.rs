use proptest::prelude::*;

use super::*;
use crate::codec::{
    EncodeOptions,
    command::{Code, Opaque, Response},
};

/// A response with a body of `len` bytes, each of which is the lowest byte of the opaque.
fn frame(opaque: i32, len: usize) -> Vec<u8> {
    let body = vec![opaque as u8; len].into();
    let response = Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body };
    response.encode(Opaque(opaque), EncodeOptions::default(), &FrameLimits::default()).unwrap()
}

/// Reads `stream` in parts, whose lengths are `parts` in turn, and takes each frame as soon as it has
/// arrived.
fn read(mut stream: &[u8], parts: &[usize], mut see: impl FnMut(&ReadBuffer)) -> Vec<Command> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut buffer = ReadBuffer::new();
    let mut commands = Vec::new();
    for len in parts.iter().cycle() {
        let (mut part, rest) = stream.split_at((*len).min(stream.len()));
        while !part.is_empty() {
            runtime.block_on(buffer.fill(&mut part)).unwrap();
            see(&buffer);
            commands.extend(std::iter::from_fn(|| buffer.next(&FrameLimits::default()).unwrap()));
        }
        if rest.is_empty() {
            break;
        }
        stream = rest;
    }
    assert!(buffer.is_empty());
    commands
}

proptest! {
    #[test]
    #[ignore = "long: tests/run has it"]
    fn frames_are_the_same_at_any_split(
        lens in proptest::collection::vec(prop_oneof![0..300usize, 4_000..5_000usize, 0..200_000usize], 1..12),
        parts in proptest::collection::vec(prop_oneof![1..20usize, 1..100_000usize], 1..5),
    ) {
        let frames = lens.iter().zip(0..).map(|(len, opaque)| frame(opaque, *len)).collect::<Vec<_>>();
        let commands = read(&frames.concat(), &parts, |_| ());
        prop_assert_eq!(commands.len(), lens.len());
        for ((command, len), opaque) in commands.iter().zip(lens).zip(0..) {
            prop_assert_eq!(command.opaque(), Opaque(opaque));
            prop_assert!(command.body() == vec![opaque as u8; len]);
        }
    }
}

#[test]
fn a_large_frame_grows_the_buffer_as_it_arrives_and_keeps_its_memory() {
    let large = frame(1, 10 << 20);
    let mut arrived = 0;
    let mut growths = 0;
    let mut capacity = 0;
    let commands = read(&large, &[5_000], |buffer| {
        arrived = buffer.bytes.len();
        growths += usize::from(buffer.bytes.capacity() != capacity);
        capacity = buffer.bytes.capacity();
        assert!(capacity <= (2 * arrived).max(MAX_READ), "{capacity} bytes for {arrived}");
    });
    assert_eq!((arrived, capacity), (large.len(), large.len()));
    assert!(growths < 12, "{growths} growths");
    assert_eq!(commands[0].frame_len(), large.len());
}

#[test]
fn small_frames_share_chunks_and_keep_little_memory_alive() {
    let small = frame(1, 5);
    let commands = read(&small.repeat(2 * CHUNK_LEN / small.len()), &[usize::MAX], |_| ());
    let mut chunks = 0;
    let mut end = None;
    for command in &commands {
        assert_eq!((command.body(), command.frame_len()), (&[1; 5][..], small.len()));
        let body = command.body().as_ptr_range();
        chunks += usize::from(end != Some(body.end.wrapping_sub(small.len())));
        end = Some(body.end);
    }
    assert!((2..=3).contains(&chunks), "{chunks}");
}

#[test]
fn a_frame_above_the_chunk_limit_has_memory_of_its_own() {
    let small = frame(1, 5);
    let larger = frame(2, MAX_SHARED);
    let mut buffer = ReadBuffer::new();
    buffer.bytes = [small, larger].concat();
    buffer.next(&FrameLimits::default()).unwrap().unwrap();
    let left = buffer.chunk.capacity();
    buffer.next(&FrameLimits::default()).unwrap().unwrap();
    assert_eq!(buffer.chunk.capacity(), left);
}

#[test]
fn a_read_ends_just_after_a_large_frame() {
    let large = frame(1, 40_000);
    let commands = read(&large.repeat(10), &[usize::MAX], |buffer| {
        assert!(buffer.bytes.len() <= large.len() + READ_AHEAD, "{buffer:?}");
    });
    assert_eq!(commands.len(), 10);
}

#[tokio::test]
async fn the_memory_of_dropped_frames_is_reused_up_to_a_limit_and_until_the_buffer_shrinks() {
    let mut buffer = ReadBuffer::new();
    buffer.read_len = MAX_READ;
    let mut receive = async |opaque| {
        buffer.fill(&mut &frame(opaque, 40_000)[..]).await.unwrap();
        let command = buffer.next(&FrameLimits::default()).unwrap().unwrap();
        assert!(command.body() == [opaque as u8; 40_000]);
        (command, buffer.bytes.capacity() > 0)
    };
    let mut kept = Vec::new();
    for expected in [0, MAX_SPARE] {
        kept.clear();
        for opaque in 0..50 {
            kept.push(receive(opaque).await);
        }
        assert_eq!(kept.iter().filter(|(_, had_spare)| *had_spare).count(), expected);
    }
    let spare = Arc::downgrade(buffer.spare.as_ref().unwrap());
    buffer.shrink();
    assert_eq!(spare.strong_count(), 0, "frames that are kept must not keep the spare memory");
}

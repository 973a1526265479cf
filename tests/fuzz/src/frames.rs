//! Checks that a connection's read buffer, fed in chunks, decodes a stream exactly as `decode_frame` does.

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use rocketmq_transport::{Command, FrameError, FrameLimits, decode_frame, fuzz_bridge::ReadBuffer};

use crate::{assert_one_short_line, golden};

/// The first four input bytes select the two limits, the chunk sizes and a repeat count. The rest is the
/// stream.
pub fn check(input: &[u8]) {
    let &[frame, header, chunks, repeats, ref stream @ ..] = input else { return };
    let limits =
        FrameLimits { max_frame_bytes: usize::from(frame).pow(3), max_header_bytes: 8 * usize::from(header) };
    // Repetitions supply the bodies of frames that are larger than the buffer.
    let stream = stream.repeat(usize::from(repeats.saturating_sub(192)) + 1);
    let (whole, end) = read_whole(&stream, &limits);
    let (chunked, chunked_end) = read_chunks(&stream, &limits, chunks);
    // An error quotes as many bytes as have arrived.
    let kind = |end: &End| end.as_ref().copied().map_err(std::mem::discriminant);
    assert_eq!((whole.len(), kind(&end)), (chunked.len(), kind(&chunked_end)));
    for (whole, chunked) in whole.iter().zip(&chunked) {
        let parts = |it: &Command| (it.code(), it.opaque(), it.flag(), it.frame_len(), it.body_bytes());
        assert_eq!((parts(whole), whole.remark()), (parts(chunked), chunked.remark()));
        assert!(whole.fields().eq(chunked.fields()));
    }
    if let Err(error) = end {
        assert_one_short_line(&error.to_string());
    }
}

/// The number of bytes of an incomplete frame at the end of a stream.
type End = Result<usize, FrameError>;

fn read_whole(mut stream: &[u8], limits: &FrameLimits) -> (Vec<Command>, End) {
    let (mut buffer, mut commands) = (BytesMut::from(stream), Vec::new());
    loop {
        let mut prefix = stream;
        let announced = prefix.try_get_u32().ok().map(|length| length as usize + 4);
        let command = match decode_frame(&mut buffer, limits) {
            Ok(Some(command)) => command,
            end => {
                assert_eq!(buffer, stream, "only whole frames are taken");
                let may_wait =
                    announced.is_none_or(|len| stream.len() < len && len <= limits.max_frame_bytes);
                assert!(end.is_err() || may_wait);
                return (commands, end.map(|_| stream.len()));
            }
        };
        let (frame_len, header_len) = (command.frame_len(), prefix.get_u32() as usize & 0xFF_FFFF);
        assert!(frame_len <= limits.max_frame_bytes && header_len <= limits.max_header_bytes);
        assert_eq!((Some(frame_len), command.body()), (announced, &stream[8 + header_len..frame_len]));
        stream.advance(frame_len);
        commands.push(command);
    }
}

fn read_chunks(mut stream: &[u8], limits: &FrameLimits, seed: u8) -> (Vec<Command>, End) {
    let (mut buffer, mut commands) = (ReadBuffer::default(), Vec::new());
    let mut rng = fastrand::Rng::with_seed(seed.into());
    let max_chunk = (1 << (seed % 18)) + stream.len() / 256;
    loop {
        match buffer.next_frame(limits) {
            Ok(Some(command)) => commands.push(command),
            Ok(None) if stream.is_empty() => return (commands, Ok(buffer.buffered())),
            Ok(None) => {
                if rng.u8(..8) == 0 {
                    buffer.shrink();
                }
                let chunk = &stream[..rng.usize(1..=max_chunk).min(stream.len())];
                let read = buffer.fill(chunk).now_or_never().and_then(Result::ok);
                stream.advance(read.filter(|read| *read > 0).expect("no false end of the stream"));
            }
            Err(error) => return (commands, Err(error)),
        }
    }
}

/// Pairs of golden frames, and frames with long bodies.
pub fn seeds() -> Vec<Vec<u8>> {
    let frames = golden::frames();
    let pairs =
        frames.chunks(2).zip(0..).map(|(pair, chunks)| [vec![255, 255, chunks, 0], pair.concat()].concat());
    let long = [5_000_u32, 70_000, 140_000].map(|length| {
        let mut seed = [&[255, 255, 16, 255], &(length - 4).to_be_bytes(), &frames[0][4..]].concat();
        seed.resize(4 + 2_500, b'.');
        seed
    });
    pairs.chain(long).collect()
}

//! Forwards a connection frame by frame, so that a filter can delay, change, drop or respond to each frame.

use std::{
    fmt::Debug,
    io::{self, Read, Write},
    net::{Shutdown, TcpStream},
    sync::{
        Mutex, PoisonError,
        mpsc::{self, Receiver},
    },
    thread,
    time::{Duration, Instant},
};

use super::{Direction, MAX_CHUNKS, RelayShared, Sockets, close};

/// Decides what happens to each frame on a relay's connections.
pub trait FrameFilter: Debug + Send + Sync {
    /// Receives a whole frame, including its length prefix. While this call blocks, the relay reads nothing
    /// more from that socket.
    fn decide(&self, direction: Direction, frame: Vec<u8>) -> FrameFate;

    /// The size of the receive buffer for each client in bytes. With `None`, the system chooses it.
    fn receive_buffer(&self) -> Option<usize> {
        None
    }
}

/// What becomes of a frame. A wait adds to the relay's delay, and later frames do not overtake a waiting one.
#[derive(Debug)]
pub enum FrameFate {
    /// These bytes go to the other side after the wait.
    Forward(Vec<u8>, Duration),
    /// These bytes go back to the sender after the wait.
    Answer(Vec<u8>, Duration),
    /// Neither side gets anything.
    Lose,
}

/// Forwards both directions until their streams end or fail.
pub(super) fn forward(relay: &RelayShared, filter: &dyn FrameFilter, sockets: &Sockets) {
    // A filter's response shares its socket with the other direction's frames, so each write takes a lock.
    let outputs = sockets.each_ref().map(Mutex::new);
    thread::scope(|scope| {
        for direction in [Direction::Requests, Direction::Responses] {
            let place = direction as usize;
            let back = &outputs[place];
            let onward = &outputs[1 - place];
            let (sender, fates) = mpsc::sync_channel(MAX_CHUNKS);
            scope.spawn(move || write_when_due(fates, back, onward).unwrap_or_else(|_| close(sockets)));
            scope.spawn(move || {
                while let Ok(frame) = read_frame(&sockets[place]) {
                    let fate = filter.decide(direction, frame);
                    if sender.send((relay.due(), fate)).is_err() {
                        break;
                    }
                }
            });
        }
    });
}

/// Reads nothing beyond the frame, so that later ones queue in the sockets while a filter blocks.
fn read_frame(mut socket: &TcpStream) -> io::Result<Vec<u8>> {
    let mut prefix = [0; 4];
    socket.read_exact(&mut prefix)?;
    let mut frame = prefix.to_vec();
    frame.resize(prefix.len() + u32::from_be_bytes(prefix) as usize, 0);
    socket.read_exact(&mut frame[prefix.len()..])?;
    Ok(frame)
}

fn write_when_due<'a>(
    fates: Receiver<(Instant, FrameFate)>,
    back: &Mutex<&'a TcpStream>,
    onward: &Mutex<&'a TcpStream>,
) -> io::Result<()> {
    for (due, fate) in fates {
        let (output, bytes, wait) = match fate {
            FrameFate::Forward(bytes, wait) => (onward, bytes, wait),
            FrameFate::Answer(bytes, wait) => (back, bytes, wait),
            FrameFate::Lose => continue,
        };
        thread::sleep((due + wait).saturating_duration_since(Instant::now()));
        output.lock().unwrap_or_else(PoisonError::into_inner).write_all(&bytes)?;
    }
    onward.lock().unwrap_or_else(PoisonError::into_inner).shutdown(Shutdown::Write)
}

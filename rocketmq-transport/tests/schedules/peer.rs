//! The peer's end of a connection.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use rocketmq_transport::{
    Code, Command, EncodeOptions, FrameLimits, Opaque, Response, decode_frame, test_support::PipeEnd,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep_until},
};

use crate::{
    environment::{ConnectionLog, lock, number},
    plan::{Cut, CutKind, CutTime, PeerPlan, ReadPlan, RequestKind, ResponsePlan, Schedule},
};

/// Serves the connection with the number `nth` of its peer until either side ends it.
pub(crate) async fn serve(schedule: Arc<Schedule>, nth: usize, end: PipeEnd, log: Arc<Mutex<ConnectionLog>>) {
    let (peer, opened) = {
        let log = lock(&log);
        (log.peer, log.opened)
    };
    let plan = schedule.peers[peer].clone();
    let cut = plan.cuts.get(nth).copied().flatten();
    let connection = PeerConnection {
        schedule,
        plan,
        end,
        log,
        opened,
        cut,
        can_respond: true,
        buffer: BytesMut::new(),
        read: 0,
        paused_until: opened,
        responses: BTreeMap::new(),
        planned: 0,
    };
    connection.run().await;
}

struct PeerConnection {
    schedule: Arc<Schedule>,
    plan: PeerPlan,
    end: PipeEnd,
    log: Arc<Mutex<ConnectionLog>>,
    opened: Instant,
    cut: Option<Cut>,
    /// False after a half-close or bytes that are not a frame.
    can_respond: bool,
    buffer: BytesMut,
    read: usize,
    paused_until: Instant,
    /// The frames to send, in the order of their times and then of their planning. Responses have the number
    /// of their request.
    responses: BTreeMap<(Instant, u64), (Option<usize>, Vec<u8>)>,
    planned: u64,
}

enum Event {
    Cut,
    Respond,
    /// Reading starts or stops.
    ReadingChanges,
    Read(io::Result<usize>),
}

impl PeerConnection {
    async fn run(mut self) {
        loop {
            match self.next_event().await {
                Event::ReadingChanges => {}
                Event::Respond => self.respond().await,
                Event::Read(Ok(0) | Err(_)) => return,
                Event::Read(Ok(read)) => self.receive(read),
                Event::Cut => {
                    let Some(Cut { kind, .. }) = self.cut.take() else { continue };
                    lock(&self.log).cut = Some((kind, Instant::now()));
                    self.can_respond = false;
                    match kind {
                        CutKind::Fin => return,
                        CutKind::Reset => return self.end.reset(io::ErrorKind::ConnectionReset),
                        CutKind::HalfClose => _ = self.end.shutdown().await,
                        CutKind::Garbage => _ = self.end.write_all(&[0x7F; 64]).await,
                    }
                }
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        let now = Instant::now();
        let (cut_at, mut max_read) = match self.cut.map(|cut| cut.time) {
            Some(CutTime::After(wait)) => (Some(self.opened + Duration::from_millis(wait)), usize::MAX),
            Some(CutTime::Read(bytes)) if bytes == self.read => (Some(now), 1),
            Some(CutTime::Read(bytes)) => (None, bytes - self.read),
            None => (None, usize::MAX),
        };
        let mut change = Some(self.paused_until).filter(|until| now < *until);
        let mut reads = change.is_none();
        match self.plan.reading {
            ReadPlan::AtOnce => {}
            ReadPlan::Chunks { bytes, .. } => max_read = max_read.min(bytes),
            ReadPlan::Stops { after, pause } => {
                let stop = self.opened + Duration::from_millis(after);
                let resume = stop + Duration::from_millis(pause);
                change = [stop, resume].into_iter().find(|at| now < *at);
                reads = now < stop || resume <= now;
            }
        }
        let respond_at = self.responses.keys().next().map(|(at, _)| *at);
        let mut reader = (&mut self.end).take(max_read as u64);
        tokio::select! {
            biased;
            () = sleep_until(cut_at.unwrap_or(now)), if cut_at.is_some() => Event::Cut,
            () = sleep_until(respond_at.unwrap_or(now)), if respond_at.is_some() => Event::Respond,
            () = sleep_until(change.unwrap_or(now)), if change.is_some() => Event::ReadingChanges,
            read = reader.read_buf(&mut self.buffer), if reads => Event::Read(read),
        }
    }

    fn receive(&mut self, read: usize) {
        self.read += read;
        if let ReadPlan::Chunks { pause, .. } = self.plan.reading {
            self.paused_until = Instant::now() + Duration::from_millis(pause);
        }
        let limits = FrameLimits::default();
        while let Some(request) = decode_frame(&mut self.buffer, &limits).expect("valid frames") {
            let number = number(request.body());
            lock(&self.log).decoded.push(number);
            let plan = self.schedule.requests[number];
            if plan.kind == RequestKind::Oneway {
                continue;
            }
            match plan.response {
                ResponsePlan::Never => {}
                ResponsePlan::After(wait) => self.plan_response(&request, wait),
                ResponsePlan::Twice(wait) => {
                    self.plan_response(&request, 0);
                    self.plan_response(&request, wait);
                }
                ResponsePlan::UnknownOpaqueFirst(wait) => {
                    let unknown = Opaque(request.opaque().0 ^ UNKNOWN_OPAQUE);
                    self.plan_frame(0, None, response(unknown, u32::MAX));
                    self.plan_response(&request, wait);
                }
            }
        }
    }

    fn plan_response(&mut self, request: &Command, wait: u64) {
        let number = number(request.body());
        self.plan_frame(wait, Some(number), response(request.opaque(), number as u32));
    }

    fn plan_frame(&mut self, wait: u64, number: Option<usize>, frame: Vec<u8>) {
        let at = Instant::now() + Duration::from_millis(wait);
        self.planned += 1;
        self.responses.insert((at, self.planned), (number, frame));
    }

    async fn respond(&mut self) {
        let Some((_, (number, frame))) = self.responses.pop_first() else { return };
        if self.can_respond
            && self.end.write_all(&frame).await.is_ok()
            && let Some(number) = number
        {
            lock(&self.log).responses.push((number, Instant::now()));
        }
    }
}

/// A response with the number of its request as the body.
fn response(opaque: Opaque, number: u32) -> Vec<u8> {
    let body = Bytes::copy_from_slice(&number.to_be_bytes());
    let response = Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body };
    response.encode(opaque, EncodeOptions::default(), &FrameLimits::default()).expect("a small response")
}

/// A bit that the opaques of a schedule do not reach.
const UNKNOWN_OPAQUE: i32 = 0x4000_0000;

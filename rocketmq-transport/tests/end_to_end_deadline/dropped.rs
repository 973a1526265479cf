//! Dropping a request's future in each stage has the same effect as a timeout in that stage.

use std::sync::Arc;

use rocketmq_transport::{
    Certainty, Completed, Stage, TransportConfig,
    test_support::{AtLimit, Dialing, Network, Readiness, ScriptedPeer, ScriptedSigner, settle},
};

use crate::support::*;

/// A request that stays in a stage, and its surroundings.
struct Frozen {
    client: Client,
    network: Network,
    peer: Option<ScriptedPeer>,
    /// The request that has the only permit while the other one waits for admission.
    holder: Option<InFlight<Completed>>,
}

async fn frozen(stage: Stage) -> (Frozen, InFlight<Completed>) {
    let (client, mut network) = match stage {
        Stage::Signing => {
            setup_signed(Arc::new(ScriptedSigner::new(Readiness::Hold)), TransportConfig::default())
        }
        Stage::Admission => setup_with(config(|config| config.data_limit.requests = 1), LARGE_PIPE),
        _ => setup_with(TransportConfig::default(), LARGE_PIPE),
    };
    match stage {
        Stage::Connect => network.set_dialing(Dialing::Hold),
        Stage::BeforeWrite => network.set_allowance(0),
        Stage::Writing => network.set_allowance(10),
        Stage::Route | Stage::Admission | Stage::Signing | Stage::AwaitingResponse => {}
    }
    let holder = (stage == Stage::Admission).then(|| client.call(within(60 * SECOND).code(1)));
    settle().await;
    let call = client.call(within(ms(500)).waiting());
    settle().await;
    let peer = network.try_accept();
    (Frozen { client, network, peer, holder }, call)
}

impl Frozen {
    /// Checks that only the holder and `tombstones` are in use, and that the peer then reads `frames` of the
    /// request.
    async fn assert_remaining(mut self, tombstones: u64, frames: u64) {
        let usage = self.client.usage();
        let held = u64::from(self.holder.is_some());
        assert_eq!((usage.data.requests, usage.pending, usage.queued), (held, held, 0));
        assert_eq!(usage.tombstones, tombstones);
        self.network.set_dialing(Dialing::Connect);
        if let Some(peer) = &mut self.peer {
            peer.accept_all();
            if let Some(holder) = self.holder {
                let request = peer.expect_code(1).await;
                peer.respond(&request).await;
                holder.succeeds().await;
            }
            for _ in 0..frames {
                peer.expect_code(SEND).await;
            }
            peer.expect_nothing().await;
        }
        assert_only_tombstones(&self.client, tombstones);
        // The peer is silent, so the connection is retired. The tombstones expire.
        elapse(61 * SECOND).await;
        assert_idle(&self.client);
    }
}

const STAGES: [(Stage, Certainty, u64, u64); 6] = [
    (Stage::Admission, Certainty::NotSent, 0, 0),
    (Stage::Connect, Certainty::NotSent, 0, 0),
    (Stage::Signing, Certainty::NotSent, 0, 0),
    (Stage::BeforeWrite, Certainty::NotSent, 0, 0),
    (Stage::Writing, Certainty::Unknown, 1, 1),
    (Stage::AwaitingResponse, Certainty::Unknown, 1, 1),
];

#[tokio::test(start_paused = true)]
async fn a_deadline_in_each_stage_names_the_stage_and_releases_everything() {
    for (stage, certainty, tombstones, frames) in STAGES {
        let (frozen, call) = frozen(stage).await;
        let error = call.fails().await;
        assert_ended(&error, stage, certainty);
        assert_eq!(error.stage_clock().spent(stage), Some(ms(500)));
        frozen.assert_remaining(tombstones, frames).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_in_each_stage_has_the_same_effect_as_a_deadline() {
    for (stage, _, tombstones, frames) in STAGES {
        let (frozen, call) = frozen(stage).await;
        call.dropped().await;
        frozen.assert_remaining(tombstones, frames).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_certainty_after_a_lost_connection_follows_the_sent_bytes_in_each_stage() {
    let stages = [
        (Stage::BeforeWrite, Certainty::NotSent),
        (Stage::Writing, Certainty::NotSent),
        (Stage::AwaitingResponse, Certainty::Unknown),
    ];
    for (stage, certainty) in stages {
        let (Frozen { client, peer, .. }, call) = frozen(stage).await;
        drop(peer.unwrap());
        assert_ended(&call.fails().await, stage, certainty);
        assert_idle(&client);
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_is_finished_after_its_future_is_dropped_and_its_response_is_late() {
    let (client, mut network) = setup(10);
    let mut peer = connected(&client, &mut network).await;
    let call = client.call(within(SECOND).body(vec![5; 100]));
    settle().await;
    let torn_off = peer.read_bytes(10).await;
    call.dropped().await;
    assert_eq!(client.usage().tombstones, 1);
    let next = client.call(within(SECOND).code(2));

    let mut frame = torn_off.to_vec();
    let rest = within(SECOND).body(vec![5; 100]).frame_len(1) as usize - 10;
    frame.extend(peer.read_bytes(rest).await);
    assert!(frame.ends_with(&[5; 100]));
    elapse(ms(40)).await;
    peer.respond_to(rocketmq_transport::Opaque(1)).await;
    let request = peer.expect_code(2).await;
    peer.respond(&request).await;
    next.succeeds().await;
    assert_eq!((client.usage().late, client.usage().unsolicited, network.dials()), (1, 0, 1));
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_dial_continues_after_the_caller_that_began_it_is_dropped() {
    let (client, mut network) = setup(LARGE_PIPE);
    network.set_dialing(Dialing::Hold);
    let first = client.call(within(SECOND));
    settle().await;
    let second = client.call(within(SECOND));
    settle().await;
    first.dropped().await;
    network.set_dialing(Dialing::Connect);
    let mut peer = network.accept().await;
    let request = peer.expect().await;
    peer.respond(&request).await;
    second.succeeds().await;
    assert_eq!(network.dials(), 1);
    peer.accept_only(0, AtLimit::Wait);
    assert_idle(&client);
}

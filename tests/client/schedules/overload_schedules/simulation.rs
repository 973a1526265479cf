//! Builds a schedule's cluster, and injects its fault while the load runs.

use rocketmq_client::MessageQueue;

use super::{
    load,
    machines::Machines,
    records::{Call, add_requests},
    schedule::{Bottleneck, HEADER_BYTES, HEADROOM, Schedule, Trouble},
};
use crate::{
    schedules::delivery_schedules::seeded::{paused_runtime, with_runtime},
    support::{
        group_brokers::{BUSY, Capacity, REPLY_TOPIC, SEND_REPLY},
        group_network::{Cluster, Fault, Host},
        link::Link,
        network::{MS, SEND},
        values::{HOUR, SECOND},
    },
};

/// Returns the calls of `schedule` in the order of their numbers.
pub(super) fn simulate(schedule: &Schedule) -> Vec<Call> {
    let cluster_runtime = (schedule.trouble == Trouble::Stall).then(|| paused_runtime(schedule.seed));
    with_runtime(schedule.seed, |runtime| {
        let mut machines = Machines::new(runtime, cluster_runtime.as_ref().unwrap_or(runtime));
        let cluster = machines.at_cluster(|| cluster(schedule));
        let host = cluster.host();
        host.path().exchanges = Some(Vec::new());
        let client = host.client().connector(machines.connector(link(schedule, &host)));
        let requester = host.client().connector(machines.connector(cluster.host()));
        let load = runtime.spawn(load::run(*schedule, client, requester));

        machines.run_for(schedule.begins());
        run_trouble(schedule, &mut machines, &cluster, &host);
        while !load.is_finished() {
            assert!(machines.elapsed() < HOUR, "a call never ends in {schedule:?}");
            machines.run_for(SECOND);
        }
        // A request from the last calls may still be in transit.
        machines.run_for(SECOND);

        let mut calls = runtime.block_on(load).expect("the load does not panic");
        let exchanges = host.path().exchanges.take().expect("the path records them");
        add_requests(&mut calls, &exchanges, machines.cluster_start(), schedule.round_trip / 2);
        if let Trouble::Burst(Bottleneck::Link, _) | Trouble::Steady(_) = schedule.trouble {
            calls.iter_mut().for_each(Call::backdate_requests);
        }
        calls
    })
}

fn cluster(schedule: &Schedule) -> Cluster {
    let per_second = schedule.broker_rate * schedule.kind.messages_per_call();
    let capacity = match schedule.trouble {
        Trouble::Burst(Bottleneck::QueueingBrokers, _) => Capacity { per_second, max_wait: None },
        Trouble::Burst(Bottleneck::RefusingBrokers, _) => Capacity { per_second, max_wait: Some(200 * MS) },
        _ => Capacity { per_second: 10_000, max_wait: None },
    };
    let cluster = Cluster::default();
    for broker in schedule.broker_names() {
        (0..load::QUEUES).for_each(|id| cluster.fill(&MessageQueue::new("orders", *broker, id), 0));
        cluster.fill(&MessageQueue::new(REPLY_TOPIC, *broker, 0), 0);
        for code in SENDS {
            cluster.brokers().backlogs.set_capacity(broker, code, capacity);
        }
    }
    cluster
}

fn link(schedule: &Schedule, host: &Host) -> Link {
    let link = Link::new(host.clone(), schedule.round_trip);
    link.set_upstream(match schedule.trouble {
        Trouble::Burst(Bottleneck::Link, _) => {
            (f64::from(schedule.rate * (schedule.body_bytes + HEADER_BYTES)) * HEADROOM) as u32
        }
        Trouble::Steady(workload) => workload.bandwidth,
        _ => return link,
    });
    link.with_socket_buffer(schedule.socket_bytes)
}

/// Runs both machines for the duration of the fault.
fn run_trouble(schedule: &Schedule, machines: &mut Machines<'_>, cluster: &Cluster, host: &Host) {
    let freeze = |server| machines.at_cluster(|| cluster.brokers().backlogs.freeze(server, schedule.length));
    let fail_sends = |fault| SENDS.into_iter().for_each(|code| host.fail(code, fault));
    match schedule.trouble {
        // The burst is already part of the call times.
        Trouble::Burst(..) => {}
        Trouble::Slow(delay) => fail_sends(Fault::DelayResponse(delay)),
        Trouble::Steady(workload) => {
            host.path().faulty_broker = workload.is_one_slow.then_some("a");
            fail_sends(Fault::DelayResponse(workload.delay));
        }
        Trouble::OneFrozen => freeze("a"),
        Trouble::AllFrozen => schedule.broker_names().iter().copied().for_each(freeze),
        Trouble::Busy => fail_sends(Fault::Refuse(2, BUSY)),
        Trouble::NameServerDown => cluster.brokers().stop_master("ns"),
        Trouble::NameServerFrozen => freeze("ns"),
        Trouble::Stall => return machines.stall_client(schedule.length),
    }
    machines.run_for(schedule.length);
    host.heal();
    cluster.brokers().broker_mut("ns").is_master_down = false;
}

const SENDS: [i32; 2] = [SEND, SEND_REPLY];

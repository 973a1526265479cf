//! `rmq copy`.

use std::{collections::BTreeMap, fs, time::Duration};

use rocketmq_client::{
    CompressionFormat, EmbeddedBroker, FaultSite, Message, MessageFilter, QueuePosition, SendOptions,
};
use rocketmq_transport::{Code, Fields, Header, Request, RequestDeadline, Transport, TransportConfig};
use tokio::time::timeout;

use crate::{
    fixtures::file_in,
    orders::{
        self, ORDERS, clear_faults, client, count_in_order, count_requests, requests, set_fault, struck,
    },
    process::{PATIENCE, ProcessOutput, RunningProcess, command, rmq, until},
    stub_broker::StubBroker,
};

/// A source with `events` of each order, a target with other queues, and the command that copies.
async fn clusters(events: usize) -> (EmbeddedBroker, EmbeddedBroker, String) {
    let source = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.expect("free ports");
    let target = EmbeddedBroker::builder().brokers(3).topic("t", 3).start().await.expect("free ports");
    orders::store(&source, 0..events).await;
    let line = copy_line(&source, &target);
    (source, target, line)
}

/// The options that name the brokers of [`clusters`].
const BROKERS: &str = "--brokers broker-0,broker-1 --to-brokers broker-0,broker-1,broker-2";

fn copy_line(source: &EmbeddedBroker, target: &EmbeddedBroker) -> String {
    format!("copy -n {} -t t -g mover --to-namesrv {}", source.namesrv(), target.namesrv())
}

async fn one_queue() -> EmbeddedBroker {
    EmbeddedBroker::builder().topic("t", 1).start().await.expect("free ports")
}

#[tokio::test]
async fn a_group_whose_offset_is_past_the_end_does_not_count_as_done() {
    let (source, target) = (one_queue().await, one_queue().await);
    orders::store(&source, 0..1).await;
    let offsets = client(&source).offsets().timeout(PATIENCE);
    let queue = offsets.queues("t").await.unwrap().remove(0);
    offsets.commit("mover", [(queue, 1_000)]).await.into_complete().unwrap();
    let ended = rmq(&copy_line(&source, &target)).await;
    assert!(ended.code == Some(1) && ended.err.contains("past the end"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_keeps_the_order_needs_few_round_trips_and_resumes() {
    let (source, target, line) = clusters(200).await;
    // The source's other requests, such as commits, depend on the time and not on the number of messages.
    set_fault(&source, "code=11,delay=1");
    count_requests(&target);
    let ended = rmq(&format!("{line} {BROKERS}")).await;
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
    assert!(
        ended.out.starts_with("read 20000 messages: 10400 from broker-0, 9600 from broker-1\n"),
        "{ended:?}"
    );
    assert!(ended.out.contains("stored 20000 messages: "), "{ended:?}");
    assert_eq!((count_in_order(&target, "t"), target.stored_count("t")), (20_000, 20_000));
    let requests = [struck(&source), requests(&target)];
    println!("{requests:?} requests for 20,000 messages");
    assert!(!requests.contains(&0) && requests[0] + requests[1] <= 20_000 / 20, "{requests:?}");

    orders::store(&source, 200..201).await;
    for read in [ORDERS, 0] {
        let ended = rmq(&line).await;
        assert!(ended.code == Some(0) && ended.out.starts_with(&format!("read {read} ")), "{ended:?}");
    }
    assert_eq!((count_in_order(&target, "t"), target.stored_count("t")), (20_100, 20_100));
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "long: tests/run has it")]
async fn the_memory_of_a_copy_does_not_grow_with_the_topic() {
    let start = || EmbeddedBroker::builder().topic("t", 4).max_retained_bytes(1 << 30).start();
    let (source, target) = (start().await.unwrap(), start().await.unwrap());
    let producer = client(&source).producer("shop").timeout(PATIENCE).build().unwrap();
    let batch = vec![Message::new("t", vec![b'x'; 64 << 10]); 32];
    for _ in 0..160 {
        producer.send_batch(&batch, SendOptions::default()).await.unwrap();
    }
    let running = RunningProcess::start(&format!("{} --follow", copy_line(&source, &target)));
    for quarter in 1..=4 {
        until(|| target.stored_count("t") >= quarter * 1_280).await;
        let peak = running.peak_kib();
        println!("{peak} KiB after {} MiB", quarter * 80);
        assert!(peak < 160 << 10);
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_refusal_ends_the_copy_and_the_next_run_leaves_no_gap() {
    let (_source, target, line) = clusters(40).await;
    set_fault(&target, "code=310,skip=3,answer=16:no permission");
    let ended = rmq(&line).await;
    assert!(ended.code == Some(1) && ended.err.contains("cannot be copied"), "{ended:?}");
    assert!((1..4_000).contains(&count_in_order(&target, "t")));
    clear_faults(&target);
    assert_eq!(rmq(&line).await.code, Some(0));
    assert_eq!(count_in_order(&target, "t"), 4_000);
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[cfg_attr(unix, ignore = "long: tests/run has it")]
#[tokio::test]
async fn the_next_run_leaves_no_gap_after_any_signal() {
    for (signal, code) in [("INT", Some(1)), ("KILL", None)] {
        let (_source, target, line) = clusters(40).await;
        set_fault(&target, "code=310,skip=3,answer=17:not here");
        let mut running = RunningProcess::start(&line);
        running.wait_for_stderr("waiting for the target").await;
        running.signal(signal).await;
        assert_eq!(running.end().await.0, code);
        clear_faults(&target);
        assert_eq!(rmq(&line).await.code, Some(0));
        assert_eq!(count_in_order(&target, "t"), 4_000, "{signal}");
    }
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[cfg_attr(unix, ignore = "long: tests/run has it")]
#[tokio::test]
async fn a_following_copy_waits_out_a_restart_of_either_side() {
    let (source, target, line) = clusters(1).await;
    let mut running = RunningProcess::start(&format!("{line} --follow --timeout 5s"));
    until(|| target.stored_count("t") >= ORDERS).await;
    target.stop(FaultSite::Broker(1)).await.unwrap();
    orders::store(&source, 1..20).await;
    running.wait_for_stderr("waiting for the target").await;
    target.restart(FaultSite::Broker(1)).await.unwrap();
    running.wait_for_stderr("the target works again").await;
    source.stop(FaultSite::Broker(0)).await.unwrap();
    running.wait_for_stderr("waiting for the source").await;
    source.restart(FaultSite::Broker(0)).await.unwrap();
    orders::store(&source, 20..30).await;
    until(|| count_in_order(&target, "t") == 3_000).await;
    running.signal("INT").await;
    let (code, err) = running.end().await;
    assert_eq!(code, Some(0), "{err}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_ends_at_the_ends_of_its_start_also_across_a_restart_of_the_source() {
    let (source, target, line) = clusters(10).await;
    set_fault(&target, "code=310,answer=17:not here");
    let mut running = RunningProcess::start(&line);
    running.wait_for_stderr("waiting for the target").await;
    orders::store(&source, 10..12).await;
    source.stop(FaultSite::Broker(0)).await.unwrap();
    clear_faults(&target);
    running.wait_for_stderr("waiting for the source").await;
    source.restart(FaultSite::Broker(0)).await.unwrap();
    let (code, err) = running.end().await;
    assert_eq!((code, count_in_order(&target, "t")), (Some(0), 1_000), "{err}");
    assert_eq!(rmq(&line).await.code, Some(0));
    assert_eq!(count_in_order(&target, "t"), 1_200);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_stops_before_the_first_message_keeps_its_keys() {
    let (source, target, line) = clusters(1).await;
    assert_eq!(rmq(&line).await.code, Some(0));
    set_fault(&source, "code=11,delay=1");
    let mut running = RunningProcess::start(&format!("{line} --follow --timeout 5s"));
    // Before the copy starts, it reads one message of each broker to tell the two topics apart.
    until(|| struck(&source) > 2).await;
    target.stop(FaultSite::Broker(1)).await.unwrap();
    orders::store(&source, 1..2).await;
    running.wait_for_stderr("waiting for the target").await;
    target.restart(FaultSite::Broker(1)).await.unwrap();
    until(|| count_in_order(&target, "t") == 2 * ORDERS).await;
}

#[tokio::test]
async fn a_copy_that_is_not_replicated_is_not_committed() {
    let source = one_queue().await;
    let target = one_queue().await;
    client(&source)
        .producer("shop")
        .timeout(PATIENCE)
        .build()
        .unwrap()
        .send(Message::new("t", "a"))
        .await
        .unwrap();
    let (stub, broker) = StubBroker::start(None).await;
    broker.allowed.add_permits(100);
    let line = format!("copy -n {} -t t -g mover --to-namesrv {}", source.namesrv(), stub.local_addr());
    let ended = rmq(&format!("{line} --to-topic unreplicated --max-outage 1ms --timeout 5s")).await;
    assert!(ended.code == Some(1) && ended.out.contains("stored 0 messages"), "{ended:?}");
    assert_eq!((rmq(&copy_line(&source, &target)).await.code, target.stored_count("t")), (Some(0), 1));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_long_outage_ends_the_copy() {
    let (_source, target, line) = clusters(1).await;
    set_fault(&target, "code=310,answer=17:not here");
    let ended = rmq(&format!("{line} --max-outage 100ms --timeout 5s")).await;
    assert!(ended.code == Some(1) && ended.err.contains("longer than --max-outage"), "{ended:?}");
}

#[tokio::test]
async fn a_copy_keeps_its_content_and_records_the_original_whatever_its_size() {
    let source = one_queue().await;
    let target = EmbeddedBroker::builder().topic("t", 1).max_message_bytes(64 << 10).start().await.unwrap();
    let producer = client(&source).producer("shop").timeout(PATIENCE).max_message_size(8 << 20);
    let producer = producer.compression(CompressionFormat::Zlib).build().unwrap();
    let small = Message::new("t", "small").with_tag("tag").with_keys(["a", "b"]).with_flag(7);
    let small = small.with_property("colour", "red").unwrap().with_sharding_key("key").unwrap();
    let bodies = [30 << 10, 30 << 10, 30 << 10, 100 << 10, 5 << 20].map(|length| vec![b'x'; length]);
    let large = bodies.into_iter().map(|body| Message::new("t", body));
    let mut originals = Vec::new();
    for message in [small.clone()].into_iter().chain(large).chain([small.with_priority(1)]) {
        originals.push((producer.send(message.clone()).await.unwrap().message_id().to_owned(), message));
    }
    let ended = rmq(&copy_line(&source, &target)).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let consumer = client(&target).pull_consumer("g", "t").start(QueuePosition::Earliest).build().unwrap();
    for (id, original) in &originals {
        let copy = consumer.receive().await.unwrap();
        assert!(copy.body() == original.body() && copy.keys().eq(original.keys()));
        assert_eq!((copy.tag(), copy.flag()), (original.tag(), original.flag()));
        assert!(original.properties().all(|(name, value)| copy.property(name) == Some(value)));
        assert_eq!(copy.property("ORIGINAL_MSG_ID"), Some(&**id));
    }
    let found = rmq(&format!("message read -n {} -t t --id {}", target.namesrv(), originals[0].0)).await;
    assert!(found.out.ends_with("small\n"), "{found:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_services_group_gets_the_rest_and_fails_while_it_runs_or_has_retries() {
    let source =
        EmbeddedBroker::builder().topic("t", 1).delay_levels([Duration::ZERO]).start().await.unwrap();
    let target = EmbeddedBroker::builder().topic("t", 1).topic("%RETRY%mover", 1).start().await.unwrap();
    let line = copy_line(&source, &target);
    let service = client(&source);
    let producer = client(&source).producer("shop").timeout(PATIENCE).build().unwrap();
    producer.send(Message::new("t", "failed")).await.unwrap();
    let member = service.group_consumer("mover").subscribe("t", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let failed = member.receive().await.unwrap();
    let ended = rmq(&line).await;
    assert!(ended.code == Some(1) && ended.err.contains("has a running member"), "{ended:?}");
    member.pause_all();
    failed.retry().await.unwrap();
    source.wait_for_stored("%RETRY%mover", 1, PATIENCE).await.unwrap();
    service.shutdown(PATIENCE).await;
    producer.send(Message::new("t", "rest")).await.unwrap();

    let ended = rmq(&line).await;
    assert!(ended.code == Some(1) && ended.err.contains("1 retries of the group still wait"), "{ended:?}");
    assert_eq!(Vec::from_iter(target.stored("t").into_iter().map(|it| it.body)), ["rest"]);
    assert_eq!(rmq(&line.replace("-t t", "-t %RETRY%mover")).await.code, Some(0));
    assert_eq!(target.stored("%RETRY%mover")[0].properties["RETRY_TOPIC"], "t");
    assert_eq!(rmq(&line).await.code, Some(0));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_ends_when_a_service_joins_its_group_and_needs_no_admin_permission_to_see_that() {
    let (source, target, line) = clusters(1).await;
    // This request lists a group's connections.
    set_fault(&source, "code=203,answer=16:no permission");
    let running = RunningProcess::start(&format!("{line} --follow"));
    until(|| target.stored_count("t") == ORDERS).await;
    let service = client(&source).group_consumer("mover").subscribe("t", MessageFilter::All).build().unwrap();
    service.start().await.unwrap();
    let (code, err) = timeout(PATIENCE, running.end()).await.expect("the copy ends");
    assert!(code == Some(1) && err.contains("has a running member"), "{err}");
    let ended = rmq(&line).await;
    assert!(ended.out.is_empty() && ended.err.contains("has a running member"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_from_the_latest_message_ends_without_any_and_the_next_run_continues_there() {
    let (source, target, line) = clusters(1).await;
    let line = format!("{line} --from latest");
    assert_eq!((rmq(&line).await.code, target.stored_count("t")), (Some(0), 0));
    orders::store(&source, 0..2).await;
    assert_eq!((rmq(&line).await.code, target.stored_count("t")), (Some(0), 2 * ORDERS));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn no_run_passes_an_unreadable_message() {
    let (source, target) = (one_queue().await, one_queue().await);
    let transport = Transport::new(TransportConfig::default()).unwrap();
    let (_, peer) = source.brokers().next().unwrap();
    for (body, sys_flag) in [("before", 0), ("not zlib", 1), ("after", 0)] {
        let request = Request { code: Code(310), header: &SendHeader { sys_flag }, body: body.into() };
        transport.call(peer, request, RequestDeadline::after(PATIENCE)).await.unwrap();
    }
    for _ in 0..2 {
        let ended = rmq(&copy_line(&source, &target)).await;
        assert!(ended.code == Some(1) && ended.err.contains("offset 1 of queue 0"), "{ended:?}");
        assert_eq!(Vec::from_iter(target.stored("t").into_iter().map(|it| it.body)), ["before"]);
    }
}

/// The header of a send to queue 0 of `t`. A `sys_flag` of 1 says that the body is compressed.
struct SendHeader {
    sys_flag: i64,
}

impl Header for SendHeader {
    fn write(&self, fields: &mut Fields<'_>) {
        for (name, value) in [("a", "shop"), ("b", "t"), ("c", "TBW102")] {
            fields.str(name, value);
        }
        for name in ["d", "e", "g", "h"] {
            fields.int(name, 0);
        }
        fields.int("f", self.sys_flag);
    }
}

#[tokio::test]
async fn a_topic_is_not_copied_onto_itself_or_to_a_missing_one() {
    let broker = EmbeddedBroker::builder().topic("t", 1).topic("other", 1).start().await.unwrap();
    orders::store(&broker, 0..1).await;
    let line = format!("copy -n {} -t t -g mover", broker.namesrv());
    let by_name = broker.namesrv().as_str().replace("127.0.0.1", "localhost");
    for (target, code, text) in [
        ("", 2, "--to-topic"),
        ("--to-topic t", 2, "the same topic"),
        (&format!("--to-namesrv {by_name}"), 2, "the same topic"),
        ("--to-topic missing", 1, "the target: "),
        ("-t other --to-topic missing", 2, "a single --topic"),
        ("--to-topic other", 0, ""),
    ] {
        let ended = rmq(&format!("{line} {target}")).await;
        assert!(ended.code == Some(code) && ended.err.contains(text), "{target}: {ended:?}");
    }
    assert_eq!(["t", "other", "missing"].map(|topic| broker.stored_count(topic)), [ORDERS, ORDERS, 0]);
}

#[tokio::test]
async fn the_target_has_its_own_credentials_and_never_gets_those_of_the_source() {
    // The target would accept the source's keys.
    let start = || EmbeddedBroker::builder().topic("t", 1).credentials("user", "secret").start();
    let (source, target) = (start().await.unwrap(), start().await.unwrap());
    let run = async |line: &str| -> ProcessOutput {
        let mut command = command(format!("{line} --access-key user").split_whitespace());
        command.env("RMQ_SECRET_KEY", "secret").env("NAMESRV_ADDR", source.namesrv().as_str());
        command.output().await.unwrap().into()
    };
    assert_eq!(run("produce -t t").await.code, Some(0));
    let folder = tempfile::tempdir().unwrap();
    let file = file_in(&folder, "target.toml");
    let namesrv = format!("namesrv = '{}'", target.namesrv());
    for (settings, code, text) in [
        (namesrv.clone(), 1, "cannot be copied"),
        (format!("{namesrv}\ncredentials.access_key = 'user'"), 2, "there is no `secret_key`"),
        ("namesrv = '${NO_SUCH_VARIABLE}'".to_owned(), 2, "NO_SUCH_VARIABLE"),
        ("namespace = 'test'".to_owned(), 2, "--to-config names no name servers"),
        (format!("{namesrv}\ncredentials = {{ access_key = 'user', secret_key = 'secret' }}"), 0, ""),
    ] {
        assert_eq!(target.stored_count("t"), 0);
        fs::write(&file, &settings).unwrap();
        let ended = run(&format!("copy -t t -g mover --to-config {file}")).await;
        assert!(ended.code == Some(code) && ended.err.contains(text), "{settings}: {ended:?}");
    }
    assert_eq!(target.stored_count("t"), 1);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_run_waits_for_a_named_broker_that_is_down_at_its_start() {
    let (source, target, line) = clusters(1).await;
    for (cluster, side) in [(&source, "source"), (&target, "target")] {
        cluster.stop(FaultSite::Broker(1)).await.unwrap();
        let ended = rmq(&format!("{line} {BROKERS} --max-outage 1ms")).await;
        let text =
            format!("the {side} has failed for longer than --max-outage: no name server lists the broker");
        assert!(ended.code == Some(1) && ended.err.contains(&text), "{ended:?}");
        assert_eq!(target.stored_count("t"), 0);
        cluster.restart(FaultSite::Broker(1)).await.unwrap();
    }
    source.stop(FaultSite::Broker(1)).await.unwrap();
    let mut running = RunningProcess::start(&format!("{line} {BROKERS}"));
    running.wait_for_stderr("waiting for the source").await;
    source.restart(FaultSite::Broker(1)).await.unwrap();
    assert_eq!((running.end().await.0, count_in_order(&target, "t")), (Some(0), ORDERS));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_run_without_all_names_prints_the_options_and_a_named_broker_need_not_have_the_topic() {
    let (source, _target, line) = clusters(1).await;
    for options in ["", "--brokers broker-0 --to-brokers broker-0,broker-1,broker-2"] {
        let ended = rmq(&format!("{line} {options}")).await;
        assert!(ended.code == Some(0) && ended.err.trim_end().ends_with(BROKERS), "{ended:?}");
    }
    assert_eq!(
        rmq(&format!("topic create -n {} -t one --broker broker-1", source.namesrv())).await.code,
        Some(0)
    );
    let ended = rmq(&format!("{} --to-topic t {BROKERS}", line.replace("-t t", "-t one"))).await;
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn with_equal_totals_each_queue_goes_to_the_one_at_its_position_also_after_the_source_is_closed() {
    let source = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.unwrap();
    let target = EmbeddedBroker::builder().brokers(4).topic("t", 2).start().await.unwrap();
    orders::store(&source, 0..1).await;
    let close = format!("topic create -n {} -t t --update --permission read", source.namesrv());
    assert_eq!(rmq(&close).await.code, Some(0));
    assert_eq!(rmq(&copy_line(&source, &target)).await.code, Some(0));
    let positions = async |cluster: &EmbeddedBroker| {
        let queues = client(cluster).offsets().timeout(PATIENCE).queues("t").await.unwrap();
        let keyless =
            cluster.stored("t").into_iter().filter(|it| !it.properties.contains_key("__SHARDINGKEY"));
        BTreeMap::from_iter(keyless.map(|it| (it.body, queues.binary_search(&it.queue).unwrap())))
    };
    assert_eq!(positions(&target).await, positions(&source).await);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_run_waits_until_the_brokers_have_dropped_an_earlier_copy() {
    let (source, target, line) = clusters(1).await;
    let mut earlier =
        command(format!("{line} --follow --instance-name host-1").split_whitespace()).spawn().unwrap();
    until(|| target.stored_count("t") == ORDERS).await;
    until(|| source.clients().iter().any(|it| format!("{it:?}").contains("@host-1"))).await;
    let mut next = RunningProcess::start(&line);
    next.wait_for_stderr("waiting up to 150 s").await;
    earlier.kill().await.unwrap();
    let (code, err) = next.end().await;
    assert_eq!((code, count_in_order(&target, "t")), (Some(0), ORDERS), "{err}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_wait_for_an_end_that_never_comes_is_bounded() {
    let (source, target) = (one_queue().await, one_queue().await);
    orders::store(&source, 0..1).await;
    // The broker confirms each commit, and stores none.
    set_fault(&source, "code=15,answer=0:");
    let line = format!("{} --max-outage 1ms --timeout 5s", copy_line(&source, &target));
    let ended = timeout(PATIENCE, rmq(&line)).await.expect("the copy ends");
    assert!(ended.code == Some(1) && ended.err.contains("longer than --max-outage"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_of_a_copy_replaces_its_record_and_full_properties_leave_it_out() {
    let clusters = [one_queue().await, one_queue().await, one_queue().await];
    let producer = async |cluster| client(cluster).producer("shop").timeout(PATIENCE).build().unwrap();
    let full =
        Message::new("t", "full").with_property("ORIGINAL_POSITION", "t,0,0,0,127.0.0.1:1,,,a").unwrap();
    let first = producer(&clusters[0]).await;
    first.send(Message::new("t", "small")).await.unwrap();
    first.send(full.with_property("filler", "x".repeat(32_140)).unwrap()).await.unwrap();
    producer(&clusters[1]).await.send(Message::new("t", "earlier")).await.unwrap();
    for pair in clusters.windows(2) {
        assert_eq!(rmq(&copy_line(&pair[0], &pair[1])).await.code, Some(0));
    }
    let [_, small, full] = &clusters[2].stored("t")[..] else { panic!("three copies") };
    let record = &small.properties["ORIGINAL_POSITION"];
    assert!(record.starts_with("t,0,1,") && record.ends_with(",broker-0"), "{record}");
    assert!(!full.properties.contains_key("ORIGINAL_POSITION"));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_is_exempt_from_a_proxys_check_of_types_and_an_older_proxy_gets_a_remedy() {
    let (source, target) = (one_queue().await, one_queue().await);
    orders::store(&source, 0..1).await;
    set_fault(&target, "code=310,answer=13:TopicMessageType validate failed");
    let ended = rmq(&copy_line(&source, &target)).await;
    assert!(ended.code == Some(1) && ended.err.contains("copy directly to the brokers"), "{ended:?}");
    clear_faults(&target);
    assert_eq!(rmq(&copy_line(&source, &target)).await.code, Some(0));
    assert!(target.stored("t").iter().all(|it| it.properties.contains_key("TRANSFER_FLAG")));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn several_topics_share_a_process_and_need_few_round_trips() {
    let topics = ["a", "b", "c", "d"];
    let start = || topics.iter().fold(EmbeddedBroker::builder(), |it, topic| it.topic(*topic, 4)).start();
    let (source, target) = (start().await.unwrap(), start().await.unwrap());
    let producer = client(&source).producer("shop").timeout(PATIENCE).build().unwrap();
    for topic in topics.iter().cycle().take(4 * 20) {
        producer.send_batch(&vec![Message::new(*topic, "x"); 250], SendOptions::default()).await.unwrap();
    }
    set_fault(&source, "code=11,delay=1");
    count_requests(&target);
    let ended = rmq(&copy_line(&source, &target).replace("-t t", "-t a -t b -t c -t d -t a")).await;
    assert!(ended.code == Some(0) && ended.out.starts_with("read 20000 messages"), "{ended:?}");
    assert_eq!(topics.map(|topic| target.stored_count(topic)), [5_000; 4]);
    let requests = [struck(&source), requests(&target)];
    println!("{requests:?} requests for 20,000 messages");
    assert!(requests[0] + requests[1] <= 20_000 / 20, "{requests:?}");
}

#[tokio::test]
async fn a_refusal_in_one_topic_ends_a_copy_that_follows_several() {
    let start = || EmbeddedBroker::builder().topic("t", 1).topic("idle", 1).start();
    let (source, target) = (start().await.unwrap(), start().await.unwrap());
    orders::store(&source, 0..1).await;
    set_fault(&target, "code=310,answer=16:no permission");
    let line = format!("{} -t idle --follow", copy_line(&source, &target));
    let ended = timeout(PATIENCE, rmq(&line)).await.expect("the copy ends");
    assert!(ended.code == Some(1) && ended.err.contains("cannot be copied"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_closed_broker_of_the_target_does_not_move_the_queues_of_the_others() {
    let start = || EmbeddedBroker::builder().brokers(3).topic("t", 2).start();
    let (source, target) = (start().await.unwrap(), start().await.unwrap());
    orders::store(&source, 0..1).await;
    let close =
        format!("topic create -n {} -t t --update --permission read --broker broker-0", target.namesrv());
    assert_eq!(rmq(&close).await.code, Some(0));
    assert_eq!(rmq(&copy_line(&source, &target)).await.code, Some(0));
    let copies = BTreeMap::from_iter(target.stored("t").into_iter().map(|it| (it.body, it.queue)));
    for original in source.stored("t").iter().filter(|it| !it.properties.contains_key("__SHARDINGKEY")) {
        assert!(original.queue.broker() == "broker-0" || copies[&original.body] == original.queue);
    }
}

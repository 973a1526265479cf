//! The commands of `rmq`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::{
    Support,
    consumers::{open_dead_letters, popping, refuse_pop},
    fixture::{BUDGET, Fixture, body, within},
    offsets::History,
    target::Topology,
};

pub(crate) async fn produce_and_consume(it: &Fixture) -> Result<Support> {
    it.create().await?;
    it.json("produce -t NAME --body confirmed").await?;
    it.read(1).await?;
    it.json("produce -t NAME --body unconfirmed --oneway").await?;
    for mode in ["pull", "group"] {
        let lines = it
            .json(&format!("consume -t NAME -g NAME-{mode} --mode {mode} --from earliest --count 2"))
            .await?;
        assert_eq!(column(&lines, "body"), json!(["confirmed", "unconfirmed"]));
    }
    Ok(Support::Works)
}

pub(crate) async fn compress(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let text = "apples".repeat(1_000);
    let remarks = it.remarks(&format!("produce -t NAME --body {text} --count 3 --compress lz4")).await?;
    let warnings = Vec::from_iter(remarks.lines().filter(|line| line.contains("4.9.4")));
    assert_eq!(warnings.len(), usize::from(it.is_before([4, 9, 4])), "{remarks}");
    assert!(it.read(3).await?.iter().all(|read| body(read) == text));
    Ok(warnings.first().map_or(Support::Works, |&warning| Support::Warns(warning.to_owned())))
}

pub(crate) async fn doctor(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let mut expected = Vec::from_iter(it.is_before([4, 9, 0]).then_some("old-version"));
    for arguments in [format!("-t {}", it.name), format!("-t {0} -g {0} --watch 1ms", it.name)] {
        let (report, findings) = it.access.doctor(&arguments).await?;
        assert_eq!(findings, expected, "{report}");
        if !it.is_behind_proxy() {
            assert_eq!(
                step(&report, "version")?["detail"].as_str().map(|it| &it[..5]),
                Some(&it.target.version[..5])
            );
            let lacks = step(&report, "features").map(Value::to_string).unwrap_or_default();
            for (feature, since) in
                [("delay by time", [5, 0, 0]), ("ordered POP", [5, 1, 1]), ("recall", [5, 3, 2])]
            {
                assert_eq!(lacks.contains(feature), it.is_before(since), "{feature}: {report}");
            }
        }
    }
    expected.extend((it.is_behind_proxy() || it.is_before([5, 0, 0])).then_some("no-pop"));
    let (report, findings) = it.access.doctor(&format!("-t {} --pop --broker-settings", it.name)).await?;
    assert_eq!(findings, expected, "{report}");
    let needs_clock = matches!(it.target.topology, Topology::LeastRights) && it.is_before([5, 4, 0]);
    assert_eq!(report.to_string().contains("the client's clock"), needs_clock, "{report}");
    Ok(Support::Works)
}

pub(crate) async fn cluster(it: &Fixture) -> Result<Support> {
    if it.is_behind_proxy() {
        return refused_by_proxy(it, &["cluster"]).await;
    }
    // Old brokers measure the disk of their first file.
    it.create().await?;
    it.send(["apples"]).await?;
    let broker = it.json("cluster").await?.remove(0);
    let expected = json!(["broker-a", it.target.cluster.brokers()[0].to_string(), it.target.version]);
    assert_eq!(json!([broker["broker"], broker["address"], broker["version"]]), expected);
    assert!(broker["disk_used"].as_f64() > Some(0.0), "{broker}");
    Ok(Support::Works)
}

pub(crate) async fn route(it: &Fixture) -> Result<Support> {
    it.create_typed("NORMAL", 3).await?;
    let broker = &it.json("route -t NAME").await?[0]["brokers"][0];
    let master = it.target.proxy().unwrap_or(it.target.cluster.brokers()[0]).to_string();
    assert_eq!(
        json!([broker["broker"], broker["master"], broker["write_queues"]]),
        json!(["broker-a", master, 3])
    );
    Ok(Support::Works)
}

pub(crate) async fn offsets(it: &Fixture) -> Result<Support> {
    let history = History::store(it).await?;
    let times = history.times_ms().map(|(time, offset)| (time.to_string(), offset));
    for (point, offset) in [("earliest".to_owned(), 0), ("latest".to_owned(), 203)].into_iter().chain(times) {
        assert_eq!(
            column(&it.json(&format!("offsets -t NAME --at {point}")).await?, "offset"),
            json!([offset])
        );
    }
    it.client()?.offsets().timeout(BUDGET).commit(&it.name, [(it.queue(), 200)]).await.into_complete()?;
    it.wait_for_commit(200).await?;
    assert_eq!(column(&it.json("offsets -t NAME -g NAME").await?, "lag"), json!([3]));
    Ok(Support::Works)
}

pub(crate) async fn topic(it: &Fixture) -> Result<Support> {
    if it.is_behind_proxy() {
        it.create().await?;
        return refused_by_proxy(
            it,
            &["topic create -t NAME-new", "topic list", "topic delete -t NAME --yes"],
        )
        .await;
    }
    let is_listed = async || anyhow::Ok(it.text("topic list").await?.lines().any(|line| line == it.name));
    it.text("topic create -t NAME --queues 3").await?;
    it.harness(|cluster, topic| cluster.wait_for_route(topic, |route| route.write_queue_nums == 3)).await?;
    assert!(is_listed().await?);
    it.send(["apples"]).await?;
    it.read(1).await?;
    let lines = it.json("topic delete -t NAME --yes").await?;
    assert_eq!(json!([lines[0]["queues"], lines[0]["messages"], lines[1]["outcome"]]), json!([3, 1, "done"]));
    let stats =
        it.harness(|cluster, topic| cluster.request(0, GET_TOPIC_STATS_INFO, &[("topic", topic)], "")).await;
    assert!(stats.is_err_and(|error| error.to_string().contains("not exist")));
    Ok(Support::Works)
}

pub(crate) async fn group(it: &Fixture) -> Result<Support> {
    it.harness(|cluster, topic| cluster.create_topic(topic, 1)).await?;
    if it.is_behind_proxy() {
        let lines =
            ["group create -g NAME", "group list", "group describe -g NAME", "group delete -g NAME --yes"];
        return refused_by_proxy(it, &lines).await;
    }
    let members = async || {
        let groups = it.json("group list").await?;
        anyhow::Ok(
            groups.iter().find(|group| group["group"] == it.name).map(|group| group["members"].clone()),
        )
    };
    it.json("group create -g NAME --max-retries 7").await?;
    it.send(0..3).await?;
    let member = it.member()?.build()?;
    within("message", member.receive()).await??.ack();
    it.wait_for_commit(1).await?;
    assert_eq!(members().await?, Some(json!([member.member_id()])));
    let described = it.json("group describe -g NAME").await?.remove(0);
    assert_eq!(described["brokers"][0]["settings"]["max_retries"], 7, "{described}");
    let queues = described["queues"].as_array().context("no queues")?;
    let queue = queues.iter().find(|queue| queue["topic"] == it.name).context("no queue of the topic")?;
    assert_eq!(
        json!([queue["committed"], queue["lag"], queue["owners"]]),
        json!([1, 2, [member.member_id()]])
    );
    assert!(member.shutdown(BUDGET).await.left);
    let support = delete_group(it).await?;
    assert_eq!(members().await?, None);
    Ok(support)
}

/// Brokers before 4.9.0 keep the offsets, which the command must say.
async fn delete_group(it: &Fixture) -> Result<Support> {
    let warning = it.remarks("group delete -g NAME --yes --force").await?;
    let offsets = it.harness(|cluster, _| cluster.request(0, GET_ALL_CONSUMER_OFFSET, &[], "")).await?;
    let are_kept = offsets.contains(&format!("\"{0}@{0}\"", it.name));
    assert_eq!([are_kept, warning.contains("4.9.0")], [it.is_before([4, 9, 0]); 2], "{warning}");
    Ok(if are_kept { Support::Warns(warning.trim().to_owned()) } else { Support::Works })
}

pub(crate) async fn reset(it: &Fixture) -> Result<Support> {
    let history = History::store(it).await?;
    if it.is_behind_proxy() {
        return refused_by_proxy(it, &["group reset -g NAME -t NAME --to earliest --yes"]).await;
    }
    let times = history.times_ms().map(|(time, offset)| (time.to_string(), offset));
    for (point, offset) in [("latest".to_owned(), 203), ("earliest".to_owned(), 0)].into_iter().chain(times) {
        reset_to(it, &point, offset).await?;
        it.wait_for_commit(offset).await?;
    }
    Ok(Support::Works)
}

pub(crate) async fn reset_with_a_member(it: &Fixture) -> Result<Support> {
    let history = History::store(it).await?;
    let member = it.member()?.poll_time(Duration::from_secs(1)).build()?;
    let receive_from = async |first| {
        for offset in first..203 {
            let delivery = within(&format!("offset {offset}"), member.receive()).await??;
            ensure!(
                delivery.queue_offset() == offset,
                "{} came in place of {offset}",
                delivery.queue_offset()
            );
            delivery.ack();
        }
        it.wait_for_commit(203).await
    };
    receive_from(0).await?;
    if it.is_behind_proxy() {
        return refused_by_proxy(it, &["group reset -g NAME -t NAME --to earliest --yes"]).await;
    }
    // At an old broker, the command commits the new offset too. The member may have passed it by then.
    it.warnings.expect(&["position_changed", "earlier_offset_ignored"]);
    for (time, offset) in history.times_ms() {
        reset_to(it, &time.to_string(), offset).await?;
        receive_from(offset).await?;
    }
    Ok(Support::Works)
}

/// The plan and the outcome must both have `offset`.
async fn reset_to(it: &Fixture, point: &str, offset: i64) -> Result<()> {
    let lines = it.json(&format!("group reset -g NAME -t NAME --to {point} --yes")).await?;
    let found = json!([lines[0]["queues"][0]["to"], lines[1]["queues"][0]["to"], lines[1]["outcome"]]);
    assert_eq!(found, json!([offset, offset, "done"]), "{point}");
    Ok(())
}

pub(crate) async fn message_get(it: &Fixture) -> Result<Support> {
    let message = History::store(it).await?.messages.remove(201);
    let ids = [message.message_id().to_owned(), message.offset_message_id().to_string()];
    let [by_id, by_offset_id] = ids.map(|id| format!("message get -t NAME --id {id}"));
    let indexed = [&*by_id, &by_offset_id, "message get -t NAME --key k201"];
    let by_place = "message get -t NAME --broker broker-a --queue 0 --offset 201";
    assert_eq!(column(&it.json(by_place).await?, "msg_id"), json!([message.message_id()]));
    if it.is_behind_proxy() {
        return refused_by_proxy(it, &indexed).await;
    }
    it.harness(|cluster, _| cluster.wait_for_index()).await?;
    for line in indexed {
        assert_eq!(column(&it.json(line).await?, "msg_id"), json!([message.message_id()]), "{line}");
    }
    Ok(Support::Works)
}

pub(crate) async fn message_read(it: &Fixture) -> Result<Support> {
    for (time, first) in History::store(it).await?.times_ms() {
        for (option, offsets) in [("from", first..203), ("until", 0..first)] {
            let lines = it.json(&format!("message read -t NAME --{option} {time}")).await?;
            assert_eq!(column(&lines, "queue_offset"), Value::from_iter(offsets), "{option}");
        }
    }
    Ok(Support::Works)
}

pub(crate) async fn dead_letters(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let (id, member) = (it.send(["poison"]).await?.remove(0), it.member()?.build()?);
    within("message", member.receive()).await??.dead_letter("a test").await?;
    let support = list_and_resend(it, &id, "group").await?;
    let again = within("resent message", member.receive()).await??;
    assert_eq!((again.message_id(), again.topic(), &*body(&again)), (&*id, &*it.name, "poison"));
    again.ack();
    Ok(support)
}

pub(crate) async fn dead_letters_of_pop(it: &Fixture) -> Result<Support> {
    it.create().await?;
    if let Some(refused) = refuse_pop(it, popping(it)?, [5, 0, 0]).await? {
        return Ok(refused);
    }
    let (id, consumer) = (it.send(["poison"]).await?.remove(0), popping(it)?.build()?);
    within("message", consumer.receive()).await??.dead_letter("a test").await?;
    let support = list_and_resend(it, &id, "pop").await?;
    let again = within("resent message", consumer.receive()).await??;
    assert_eq!((again.message_id(), again.topic(), &*body(&again)), (&*id, &*it.name, "poison"));
    again.ack().await?;
    Ok(support)
}

/// Before 4.9.2 the commands must be refused, and must work once the topic is readable.
async fn list_and_resend(it: &Fixture, id: &str, mode: &str) -> Result<Support> {
    it.warnings.expect(&["message_dead_lettered"]);
    it.harness(|cluster, group| {
        cluster.wait_for_route(&format!("%DLQ%{group}"), |_| true)?;
        cluster.wait_for_index()
    })
    .await?;
    let mut support = Support::Works;
    if it.is_before([4, 9, 2]) {
        support = Support::Refused(it.rmq_refusal("dlq list -g NAME", &["4.9.2", "readable"]).await?);
        open_dead_letters(it).await?;
    }
    let letters = it.json("dlq list -g NAME").await?;
    assert_eq!(json!([column(&letters, "msg_id"), column(&letters, "topic")]), json!([[id], [it.name]]));
    // A resend for POP goes through the group `<group>_<topic>`, which old brokers do not know yet.
    if it.is_behind_proxy() || mode == "pop" && it.is_before([5, 3, 2]) {
        it.warnings.expect(&["broker-a does not show the group's settings"]);
    }
    let lines = it.json(&format!("dlq resend -g NAME --mode {mode} --yes")).await?;
    assert_eq!(column(&lines, "outcome"), json!(["planned", "done"]));
    Ok(support)
}

/// Each command must say that it needs a name server in place of the proxy.
async fn refused_by_proxy(it: &Fixture, lines: &[&str]) -> Result<Support> {
    let mut reason = String::new();
    for line in lines {
        reason = it.rmq_refusal(line, &["proxy", "name server"]).await?;
    }
    Ok(Support::Refused(reason))
}

fn step<'a>(report: &'a Value, name: &str) -> Result<&'a Value> {
    let mut steps = report["steps"].as_array().into_iter().flatten();
    steps.find(|step| step["step"] == name).with_context(|| format!("no step {name}: {report}"))
}

/// One field of each line.
pub(crate) fn column(lines: &[Value], field: &str) -> Value {
    lines.iter().map(|line| line[field].clone()).collect()
}

// Names from Apache's `RequestCode`.
const GET_ALL_CONSUMER_OFFSET: i32 = 43;
const GET_TOPIC_STATS_INFO: i32 = 202;

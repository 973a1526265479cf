//! `rmq explain` over the warnings that are no failed requests.

use serde_json::Value;

use crate::process::rmq_with_input;

async fn summary_of(log: &str) -> Value {
    let output = rmq_with_input("explain --output json", log.as_bytes()).await;
    output.out.lines().last().and_then(|line| line.parse().ok()).expect("a summary")
}

#[tokio::test]
async fn warnings_are_grouped_with_count_sample_and_next_step_and_are_never_no_failure() {
    let failed = |second, more| {
        format!(
            "2026-12-01T10:00:0{second}Z  WARN rocketmq_client::consumer: the handler has failed offset=7 error={more}\n"
        )
    };
    let log = [
        failed(1, "no stock"),
        failed(2, "RMQ-X: keys are stuck \x07"),
        failed(3, "no stock folded=175"),
        "2026-12-01T10:00:04Z  WARN rocketmq_client: the moon is full\n".into(),
        "2026-12-01T10:00:05Z  WARN shop: the handler has failed\n".into(),
    ];
    let out = rmq_with_input("explain", log.concat().as_bytes()).await.out;
    for part in [
        "the handler has failed (no stock): 176 warnings\n  Party      the application\n",
        "  Sample     the handler has failed offset=7 error=no stock folded=175\n",
        "2026-12-01T10:00:01.000Z to 2026-12-01T10:00:03.000Z\n  Next       Fix the cause of the error.",
        "other warnings of the client: 1 warning\n",
        "1 unrelated, 0 unreadable",
    ] {
        assert!(out.contains(part), "{part}: {out}");
    }
    assert!(!out.contains("No failure found"), "{out}");
}

#[tokio::test]
async fn a_warning_with_the_text_of_a_failure_counts_as_both() {
    let error =
        "RMQ-T09 connection lost: request 310 to a:1 ended in Writing (NotSent) after 5 ms of no limit";
    let summary = summary_of(&format!("WARN rocketmq_client: the handler has failed error={error}\n")).await;
    assert_eq!([&summary["failures"], &summary["warnings"][0]["count"]], [1, 1]);
}

#[tokio::test]
async fn the_party_and_the_step_fit_the_error() {
    let optional = "the broker does not search by time: so what group=g queue=t@a:0 error=a a:1";
    let behind = "a consumer falls behind group=g cause=\"broker\" remedy=";
    for (line, party, step) in [
        (format!("{optional} silent for 5000 ms"), "broker", "The request timed out."),
        (
            format!("{optional} answered 16: User:bob has no permission to access Topic:t"),
            "broker",
            "Grant the permission",
        ),
        (
            format!("{optional} RMQ-T06 connection failed: no route to host"),
            "network",
            "`rmq doctor --topic t`",
        ),
        (
            "the handler has failed group=g error=the bank: answered 2: busy".into(),
            "application",
            "list --group g`",
        ),
        ("the handler has failed, group: \"g\", error: no stock".into(), "application", "list --group g`"),
        (format!("{behind}\"Run `rmq cluster`.\""), "broker", "Run `rmq cluster`."),
        (format!("{behind}\"Run `rmq cluster; reboot`.\""), "broker", "The log line gives the cause"),
    ] {
        let summary = summary_of(&format!("WARN rocketmq_client: {line}\n")).await;
        assert_eq!(summary["findings"][0]["party"], party, "{summary}");
        assert!(summary["warnings"][0]["next"].as_str().unwrap().contains(step), "{summary}");
    }
}

#[tokio::test]
async fn ever_new_groups_and_errors_are_all_counted_in_a_bounded_number_of_groups() {
    let line = |number: usize| {
        let error = String::from_iter(number.to_string().bytes().map(|digit| char::from(digit + 49)));
        format!("WARN rocketmq_client: the handler has failed group=g{} error={error}\n", number / 50)
    };
    let summary = summary_of(&String::from_iter((0..1_000).map(line))).await;
    let groups = summary["warnings"].as_array().unwrap();
    assert_eq!(groups.iter().map(|group| group["count"].as_u64().unwrap()).sum::<u64>(), 1_000);
    assert_eq!([groups.len(), groups.iter().filter(|group| group["group"] == "g0").count()], [201, 21]);
}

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
        "the handler has failed: 177 warnings\n  Sample     the handler has failed offset=7 error=no stock\n",
        "2026-12-01T10:00:01.000Z to 2026-12-01T10:00:03.000Z\n  Next       Repair what the error names.",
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

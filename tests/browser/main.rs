//! The page of `rmq explain --html`, in the `chromium` on PATH.

#[cfg(unix)]
use std::os::unix::fs::MetadataExt as _;
use std::{fs, path::Path, process::Stdio, time::Duration};

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::tempdir;
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn a_page_of_100_000_failures_is_drawn_and_filtered_and_text_stays_text() {
    let temporary = tempdir().expect("a temporary folder");
    let folder = temporary.path();
    fs::write(folder.join("app.log"), log()).unwrap();
    let output = Command::new(rocketmq_tests::rmq::program())
        .args(["explain", "app.log", "--html", "page.html"])
        .current_dir(folder)
        .output()
        .await;
    assert!(output.unwrap().status.success());
    let mut found = operate(folder).await;
    println!("{}", found["drawMs"].take());
    let expected = json!({
        "all": "100,001 failures, 75,001 with an unknown outcome",
        "lanes": ["broker-a75,000", "broker-b25,000"],
        "notes": "Not drawn: 1 without a time.",
        "broker": "25,000", "cause": "75,001", "stage": "25,000", "certainty": "75,001", "topic": "100,000",
        "both": "0", "dragged": "10,000", "reset": "100,001",
        "bar": ["AwaitingResponse2,250 ms", "25%", "75%"],
        "markup": [format!("{MARKUP} · a:10911"), true, 0, "Failures · rmq explain"],
        "warnings": [format!("2the handler has failed ({})", MARKUP.replace('1', "#")), format!("the handler has failed event=handler_failed error={MARKUP}")],
        "isSmall": true, "requests": 0, "drawMs": null,
    });
    assert_eq!(found, expected);
}

/// A line each millisecond, one with markup, and two warnings.
fn log() -> String {
    let refused = "send failed: connection refused code_id=\"RMQ-T06\" stage=\"Connect\" certainty=\"NotSent\" \
                   elapsed_ms=1 connect_ms=1 broker=\"broker-b\" topic=\"orders\"";
    let lines = (0..100_000).map(|number| {
        let time = Timestamp::from_millisecond(1_796_119_200_000 + number).expect("it is in 2026");
        format!("{time} {}\n", if number % 4 == 0 { refused } else { LINE })
    });
    lines
        .chain([LINE.replace("broker-a", MARKUP).replace("orders", MARKUP).replace("expired", MARKUP)])
        .chain(vec![
            format!(
                "\nWARN rocketmq_client: the handler has failed event=handler_failed error={MARKUP}"
            );
            2
        ])
        .collect()
}

/// Appends `explain_page.js` to the page in `folder`, and returns what it has seen in the browser.
async fn operate(folder: &Path) -> Value {
    let page = folder.join("page.html");
    let html = fs::read_to_string(&page).expect("a page");
    fs::write(&page, format!("{html}<script>{}</script>", include_str!("explain_page.js"))).expect("a page");
    let mut chromium = Command::new("chromium");
    chromium.args(FLAGS.split(' ')).arg("--host-resolver-rules=MAP * ~NOTFOUND");
    // Chromium has no sandbox for root.
    #[cfg(unix)]
    if page.metadata().expect("a page").uid() == 0 {
        chromium.arg("--no-sandbox");
    }
    chromium.arg(format!("--user-data-dir={}", folder.join("profile").display())).arg(&page);
    let output = timeout(Duration::from_secs(300), chromium.stdin(Stdio::null()).kill_on_drop(true).output());
    let output = output.await.expect("chromium ends").expect("chromium is on PATH");
    let [page, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    let seen = page.split('\n').find_map(|line| line.strip_prefix("seen "));
    serde_json::from_str(seen.expect(&errors)).expect("JSON")
}

const LINE: &str = "WARN rocketmq::request: send failed: deadline expired code_id=\"RMQ-T01\" \
    stage=\"AwaitingResponse\" certainty=\"Unknown\" peer=\"a:10911\" budget_ms=3000 elapsed_ms=3000 connect_ms=750 \
    awaiting_response_ms=2250 received_since_written=false broker=\"broker-a\" topic=\"orders\"";
const MARKUP: &str = "</script><img src=x onerror=document.title=1><!--<script>&amp;";
const FLAGS: &str = "--headless --dump-dom --disable-gpu --disable-quic --no-first-run --disable-sync \
                     --disable-background-networking --disable-component-update --disable-dev-shm-usage";

//! `rmq` copies messages and filters them by SQL, with the real broker.

use std::fs;

use serde_json::Value;

use crate::support::{rmq, setup::cluster_for_consumers};

#[test]
fn messages_that_match_an_expression_are_copied_with_tag_keys_and_properties() {
    let cluster = cluster_for_consumers();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = |line: String| {
        let mut command = rmq::command();
        command.args(line.split(' ')).env("NAMESRV_ADDR", cluster.namesrv().to_string());
        let ended = command.current_dir(&folder).output().unwrap();
        assert!(ended.status.success(), "{line}: {ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    };
    let mut line =
        r#"{"body":"melon","tag":"fruit","keys":["a","b"],"properties":{"weight":"9"}}"#.to_owned();
    for mode in ["pop", "pull", "group"] {
        let name = format!("rmq-copy-{mode}");
        cluster.create_topic(&name, 1).expect("a running broker");
        let lines = [r#"{"body":"plum","properties":{"weight":"1"}}"#, &line].join("\n");
        fs::write(folder.path().join(&name), lines).unwrap();
        run(format!("produce -t {name} --file {name} --input json --timeout 30s"));
        let options = "--sql weight>5 --from earliest --count 1 --idle-timeout 1m --output json";
        line = run(format!("consume -t {name} -g {name} --mode {mode} {options}"));
        let message: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(message["body"], "melon", "{mode}");
        assert_eq!(
            ["TAGS", "KEYS", "weight"].map(|name| &message["properties"][name]),
            ["fruit", "a b", "9"]
        );
    }
}

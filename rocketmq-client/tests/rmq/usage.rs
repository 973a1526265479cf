//! Invalid arguments: exit code 2, the reason on standard error, nothing sent.

use std::{fs, net::TcpListener};

use tempfile::tempdir;

use crate::{
    fixtures::file_in,
    process::{ProcessOutput, command, command_as_typed, rmq},
};

#[tokio::test]
async fn invalid_arguments_give_code_2_and_the_reason() {
    let folder = env!("CARGO_TARGET_TMPDIR");
    for (line, reason) in [
        ("", "Usage: rmq"),
        ("produce --topic t", "--namesrv is missing, and the environment variable NAMESRV_ADDR is not set"),
        ("produce --topic t --namesrv-url https://web/list", "https is not supported"),
        ("produce --namesrv nowhere --topic t", "the port is missing"),
        ("produce --namesrv a:1;b:x --topic t", "the port is not a number"),
        ("produce --namesrv https://a:1 --topic t", "it has a scheme; write host and port alone"),
        ("produce --embedded --instance-name a@b", "instance_name must have"),
        ("produce --namesrv a:1|b:2 --topic t", "it contains |; several addresses are separated by ; or ,"),
        ("produce --namesrv ; --topic t", "no address given"),
        ("produce --embedded --count 0", "--count"),
        ("produce --embedded --size 4194305", "--size"),
        ("produce --embedded --size 1 --body x", "cannot be used with"),
        ("produce --embedded --count 1 --file -", "cannot be used with"),
        ("produce --embedded --namesrv a:1", "cannot be used with"),
        ("produce --embedded --topic a.b", "the topic contains '.'"),
        ("produce --embedded --topic SELF_TEST_TOPIC", "is reserved for brokers"),
        ("produce --embedded --file /does/not/exist", "/does/not/exist cannot be read: No such file"),
        (&format!("produce --embedded --file {folder}"), "is a directory"),
        ("produce --embedded --access-key me", "--secret-key-file or RMQ_SECRET_KEY"),
        (
            "produce --embedded --access-key me --secret-key-file /does/not/exist",
            "the file given to --secret-key-file cannot be read",
        ),
        ("produce --embedded --secret-key x", "unexpected argument"),
        (
            "produce --namesrv a:1 --topic t --tls-ca /does/not/exist",
            "TLS cannot be used: /does/not/exist cannot",
        ),
        ("produce --namesrv a:1 --topic t --tls-server-name a/b", "\"a/b\" is neither a host name"),
        ("broker --port 70000", "--port"),
        ("broker --topic a.b", "the topic contains '.'"),
        ("broker --topic t:0", "is 0, not between 1 and"),
        ("broker --brokers 0", "brokers must be between 1 and 64"),
        ("broker --fault explode", "\"explode\" is not a known fault"),
        ("broker --fault code=310,times=many,never", "times is \"many\", expected a number"),
        ("broker --fault at=broker-1,never", "there is no broker-1"),
        ("broker --fault at=nowhere,never", "at is \"nowhere\", expected namesrv"),
        ("produce --embedded --oneway --duplicates forbid", "cannot be used with"),
        ("broker --topic t:x", "\"x\" is not a number"),
        ("broker --fault queue=x,never", "queue is \"x\", expected a number from 0"),
        ("broker --fault queue=1,connect=refuse", "queue cannot be combined with a connection fault"),
    ] {
        assert_refused(line, reason).await;
    }
}

#[tokio::test]
async fn invalid_arguments_about_messages_give_code_2_and_the_reason() {
    for (line, reason) in [
        ("produce --embedded --tag \u{1}", "the tag contains a separator"),
        ("produce --embedded --property colour", "the `=` is missing"),
        ("produce --embedded --property KEYS=a", "KEYS"),
        ("produce --embedded --queue a", "the queue id is missing"),
        ("produce --embedded --queue broker-0:x", "the queue id is not a number"),
        ("produce --embedded --transaction commit --delay 5", "cannot be used with"),
    ] {
        assert_refused(line, reason).await;
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn invalid_arguments_about_a_cluster_give_code_2_and_the_reason() {
    for (line, reason) in [
        ("offsets --topic t", "--namesrv"),
        ("offsets --namesrv a:1", "--topic"),
        ("offsets --namesrv a:1 --topic a.b", "the topic contains '.'"),
        (
            "offsets --namesrv a:1 --topic t --at yesterday",
            "expected earliest, latest, a valid time such as 2026",
        ),
        ("offsets --namesrv a:1 --topic t --at 2026-02-30T12:00:00+02:00", "a valid time"),
        ("offsets --namesrv a:1 --topic t --at latest --group g", "cannot be used with"),
        ("offsets --namesrv a:1 --topic t --timeout 0", "--timeout"),
        ("offsets --namesrv a:1 --topic t --access-key me", "--secret-key-file or RMQ_SECRET_KEY"),
        ("consume --namesrv a:1 --topic t", "--group"),
        ("consume --topic t --group g", "--namesrv"),
        ("consume --namesrv a:1 --topic a.b --group g", "the topic contains '.'"),
        ("consume --namesrv a:1 --topic t --group a.b", "the consumer group is invalid"),
        ("consume --namesrv a:1 --topic t --group g --count 0", "--count"),
        ("consume --namesrv a:1 --topic t --group g --idle-timeout 0", "--idle-timeout"),
        ("consume --namesrv a:1 --topic t --group g --from yesterday", "earliest, latest"),
        ("consume --namesrv a:1 --topic t --group g --filter ||", "filter must have tags"),
        ("consume --namesrv a:1 --topic t --group g --access-key me", "--secret-key-file or RMQ_SECRET_KEY"),
        ("route --namesrv a:1 --topic a.b", "the topic contains '.'"),
        ("topic", "Usage: rmq topic"),
        ("topic create --namesrv a:1 --topic a.b", "the topic contains '.'"),
        ("topic create --namesrv a:1 --topic t --queues 0", "--queues"),
        ("topic create --namesrv a:1 --topic t --queues 65536", "--queues"),
        ("topic create --namesrv a:1 --topic t --brokers a --cluster c", "cannot be used with"),
        ("topic list --namesrv nowhere", "the port is missing"),
    ] {
        assert_refused(line, reason).await;
    }
}

#[tokio::test]
async fn a_word_from_another_tool_or_command_gets_a_hint() {
    for (line, hint) in [
        ("send -t t", "use `rmq produce`"),
        ("-v receive -t t", "use `rmq consume`"),
        ("consume -t t -g g --tag fruit", "use `--filter`"),
        ("consume -t t -g g --tag=fruit", "use `--filter`"),
        ("topic update -t t", "use `rmq topic create --update`"),
        ("group update -g g", "use `rmq group create --update`"),
        ("produce --embedded --property colour:red", "the `=` is missing"),
    ] {
        assert_refused(line, hint).await;
    }
}

#[tokio::test]
async fn no_help_calls_the_timeout_of_each_step_a_total() {
    for command in
        ["group create", "group delete", "group reset", "topic delete", "message read", "dlq resend"]
    {
        let help = rmq(&format!("{command} --help")).await.out;
        assert!(help.contains("Timeout of each step") && !help.contains("Total timeout"), "{help}");
    }
}

async fn assert_refused(line: &str, reason: &str) {
    let ended = command_as_typed(line.split_whitespace()).output().await;
    let ended = ProcessOutput::from(ended.expect("the program starts"));
    assert_eq!(ended.code, Some(2), "{line}: {ended:?}");
    assert!(ended.err.contains(reason), "{line}: {ended:?}");
    assert_eq!(ended.out, "", "{line}");
}

#[tokio::test]
async fn quoted_arguments_are_escaped_and_a_key_with_a_blank_is_invalid() {
    let hostile = command(["produce", "--embedded", "--count", "1\nerror: forged\u{1b}[2J"]).output().await;
    let said = String::from_utf8(hostile.unwrap().stderr).unwrap();
    assert!(
        said.starts_with(r"error: invalid value '1\nerror: forged\u{1b}[2J' for '--count <N>'"),
        "{said}"
    );
    let bad_key = command(["produce", "--embedded", "--key", "a\u{1}b"]).output().await.unwrap();
    assert_eq!(bad_key.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&bad_key.stderr).contains("key 0"));
}

#[tokio::test]
async fn an_invalid_secret_key_is_refused_without_being_shown() {
    for (name, secret, reason) in [
        ("empty", &b"\n"[..], "the secret key is empty"),
        ("binary", b"hush\xff", "is neither UTF-8 nor UTF-16"),
    ] {
        let folder = tempdir().expect("a temporary folder");
        let path = file_in(&folder, name);
        fs::write(&path, secret).unwrap();
        let ended = rmq(&format!("produce --embedded --access-key me --secret-key-file {path}")).await;
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.err.contains(reason) && !ended.err.contains("hush"), "{ended:?}");
    }
}

#[tokio::test]
async fn a_port_in_use_gives_code_1_and_the_address() {
    let held = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = held.local_addr().unwrap();
    let ended = rmq(&format!("broker --port {}", taken.port())).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains(&format!("cannot listen on {taken}: Address already in use")), "{ended:?}");
    drop(held);
}

#[tokio::test]
async fn help_and_version_succeed() {
    for line in [
        "--help",
        "--version",
        "produce --help",
        "broker --help",
        "consume --help",
        "offsets --help",
        "route --help",
        "topic create --help",
    ] {
        let ended = rmq(line).await;
        assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{line}");
        assert!(ended.out.contains("rmq"), "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn a_bare_number_is_said_to_lack_the_other_half() {
    for (line, reason) in [
        ("topic list -n 9876", "the host is missing"),
        ("produce --embedded --queue 1", "the broker name is missing"),
    ] {
        let ended = rmq(line).await;
        assert!(ended.code == Some(2) && ended.err.contains(reason), "{ended:?}");
    }
}

//! Logs of sends to real brokers, and what `rmq explain` finds in them. The tests that inject faults use
//! them.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
};

use rocketmq_tests::{
    apache::{Cluster, wait_for},
    log_text::explain_json,
};

use crate::support::{rmq, setup::BUDGET};

/// `rmq produce` with the client's warnings on standard error. It ends with its input.
pub(crate) struct LoggedProducer(Child);

pub(crate) struct ProducerLog {
    pub(crate) has_failed: bool,
    text: String,
}

impl LoggedProducer {
    /// Creates `topic`, and returns when broker-a has stored a message. All messages go there.
    pub(crate) fn connected(cluster: &Cluster, topic: &str) -> Self {
        cluster.create_topic(topic, 1).expect("running brokers");
        let mut producer = Self(spawn(produce(cluster, topic).args(["--queue", "broker-a:0"])));
        let stored = || {
            producer.send();
            let mut event = String::new();
            BufReader::new(producer.0.stdout.as_mut().expect("a pipe")).read_line(&mut event).expect("text");
            if event.contains(r#""outcome":"stored""#) { Ok(()) } else { Err(event) }
        };
        wait_for("a stored message", BUDGET, stored).unwrap_or_else(|error| panic!("{error}"));
        producer
    }

    pub(crate) fn signed(cluster: &Cluster, topic: &str, keys: Option<(&str, &str)>) -> Self {
        let mut command = produce(cluster, topic);
        if let Some((access, secret)) = keys {
            command.args(["--access-key", access]).env("RMQ_SECRET_KEY", secret);
        }
        Self(spawn(command.args(["--timeout", &BUDGET.as_millis().to_string()])))
    }

    /// Sends one more message, and waits for the end of the program.
    pub(crate) fn send_last(mut self) -> ProducerLog {
        self.send();
        let output = self.0.wait_with_output().expect("it ends");
        ProducerLog {
            has_failed: !output.status.success(),
            text: String::from_utf8(output.stderr).expect("text"),
        }
    }

    fn send(&mut self) {
        self.0.stdin.as_mut().expect("a pipe").write_all(b"body\n").expect("it reads");
    }
}

impl ProducerLog {
    /// Checks that the log is explained with one of `causes`, which names `fault`, perhaps among those that
    /// look the same.
    pub(crate) fn assert_explained(&self, causes: &[&str], fault: &str) {
        let (groups, _) = explain_json(&self.text);
        println!("{}{groups:?}", self.text);
        let group =
            groups.iter().find(|group| causes.iter().any(|cause| group["cause"] == *cause)).expect(fault);
        assert!(format!("{}{}", group["description"], group["cannot_tell_apart"]).contains(fault));
    }
}

fn produce(cluster: &Cluster, topic: &str) -> Command {
    let mut command = rmq::command();
    command.args(["produce", "--file", "-", "--output", "json", "--attempts", "1", "--topic", topic]);
    command.args(["--namesrv", &cluster.namesrv().to_string()]).env("RUST_LOG", "warn");
    command
}

fn spawn(command: &mut Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it is built")
}

//! Command lines that a release accepts keep their meaning.

use std::{collections::BTreeMap, env, fs};

use clap::{ArgAction, Command, CommandFactory as _};

use super::Cli;

/// The commands and their arguments, each with the properties that a script can rely on.
type Arguments = BTreeMap<String, Vec<String>>;

#[test]
fn every_released_argument_keeps_its_values_and_its_default() {
    let current = arguments(Cli::command());
    if env::var_os("UPDATE_RELEASED").is_some() {
        let lines = current.iter().map(|(name, properties)| format!("{name}: {}\n", properties.join(" ")));
        fs::write(FILE, lines.collect::<String>()).unwrap();
    }
    assert_eq!(breaks(&current), [""; 0]);
}

#[test]
fn a_renamed_argument_another_default_and_a_new_requirement_are_found() {
    let changed = Cli::command().mut_subcommand("broker", |broker| {
        broker
            .mut_arg("port", |port| port.long("listen").required(true).default_value(None))
            .mut_arg("brokers", |brokers| brokers.default_value("2"))
            .mut_arg("faults", |faults| faults.long("inject").alias("fault"))
    });
    let expected = [
        "rmq broker --brokers has lost default=1",
        "rmq broker --port is missing",
        "rmq broker --listen is new and required",
    ];
    assert_eq!(breaks(&arguments(changed)), expected);
}

fn breaks(current: &Arguments) -> Vec<String> {
    let text = fs::read_to_string(FILE).unwrap();
    let released: BTreeMap<_, _> = text.lines().map(|line| line.split_once(": ").unwrap()).collect();
    let mut breaks = Vec::new();
    for (&name, properties) in &released {
        let Some(kept) = current.get(name) else {
            breaks.push(format!("{name} is missing"));
            continue;
        };
        let lost = properties.split(' ').filter(|property| !kept.iter().any(|kept| kept == property));
        breaks.extend(lost.map(|property| format!("{name} has lost {property}")));
    }
    for (name, properties) in current.iter().filter(|(name, _)| !released.contains_key(name.as_str())) {
        let (command, _) = name.rsplit_once(' ').unwrap();
        if released.contains_key(command)
            && !properties.iter().any(|kept| kept == "optional" || kept == "command")
        {
            breaks.push(format!("{name} is new and required"));
        }
    }
    breaks
}

fn arguments(mut command: Command) -> Arguments {
    command.build();
    let mut arguments = Arguments::new();
    add(&mut arguments, "rmq", &command);
    arguments
}

fn add(arguments: &mut Arguments, path: &str, command: &Command) {
    arguments.insert(path.to_owned(), vec!["command".to_owned()]);
    for argument in command.get_arguments().filter(|argument| argument.get_id() != "help") {
        let action = argument.get_action();
        let mut properties = vec![if action.takes_values() { "value" } else { "flag" }.to_owned()];
        properties.extend((!argument.is_required_set()).then(|| "optional".to_owned()));
        properties
            .extend(matches!(action, ArgAction::Append | ArgAction::Count).then(|| "repeated".to_owned()));
        properties.extend(argument.get_short().map(|short| format!("short={short}")));
        properties
            .extend(argument.get_default_values().iter().map(|value| format!("default={}", value.display())));
        for value in argument.get_possible_values() {
            properties.extend(value.get_name_and_aliases().map(|name| format!("accepts={name}")));
        }
        let names = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
        let position = argument.get_index().map(|index| format!("#{index}"));
        for name in names.map(|name| format!("--{name}")).chain(position) {
            arguments.insert(format!("{path} {name}"), properties.clone());
        }
    }
    for command in command.get_subcommands().filter(|command| command.get_name() != "help") {
        for name in command.get_all_aliases().chain([command.get_name()]) {
            add(arguments, &format!("{path} {name}"), command);
        }
    }
}

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rmq/released/arguments.txt");

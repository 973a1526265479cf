//! Finds the log calls in the sources of both libraries, since no single run logs every line.
//!
//! It walks tokens rather than a syntax tree, because calls also occur inside other macros, such as
//! `select!`.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Result, anyhow};
use proc_macro2::{
    TokenStream,
    TokenTree::{self, Group, Ident, Literal, Punct},
};
use syn::Lit;

#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) calls: Vec<LogCall>,
    /// The values of the `event` fields.
    pub(crate) events: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct LogCall {
    pub(crate) level: String,
    /// The value of the `event` field.
    pub(crate) event: Option<String>,
    /// The format string. `None` for the log line of a failed request, which has no fixed message.
    pub(crate) message: Option<String>,
    pub(crate) fields: Vec<String>,
}

/// Returns the log calls of the workspace at `root`.
pub(crate) fn scan(root: &Path) -> Result<Sources> {
    scan_folders(root, &["rocketmq-client/src", "rocketmq-transport/src"])
}

/// Returns the log calls in some `folders` of the workspace at `root`.
pub(crate) fn scan_folders(root: &Path, folders: &[&str]) -> Result<Sources> {
    let mut scanner = Scanner::default();
    for folder in folders {
        scanner.visit_path(&root.join(folder))?;
    }
    let Scanner { mut calls, events, message_log_calls, message_log_texts } = scanner;
    for LogCall { level, fields, .. } in message_log_calls {
        calls.extend(message_log_texts.iter().map(|(event, text)| {
            let mut fields = fields.clone();
            fields.retain(|field| field != "cause" || event.as_deref() == Some(UNREADABLE));
            LogCall { level: level.clone(), event: event.clone(), message: Some(text.clone()), fields }
        }));
    }
    Ok(Sources { calls, events })
}

/// The event of `MessageLog::warn_unreadable`, which alone fills that log's `cause` field.
const UNREADABLE: &str = "message_unreadable";

#[derive(Default)]
struct Scanner {
    calls: Vec<LogCall>,
    events: BTreeSet<String>,
    /// The calls inside the consumers' `MessageLog`, which logs the texts that its callers pass.
    message_log_calls: Vec<LogCall>,
    /// Those texts, each with its event.
    message_log_texts: Vec<(Option<String>, String)>,
}

impl Scanner {
    fn visit_path(&mut self, path: &Path) -> Result<()> {
        if path.is_dir() && !path.ends_with("bin") {
            for entry in fs::read_dir(path)? {
                self.visit_path(&entry?.path())?;
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let tokens = fs::read_to_string(path)?.parse();
            self.visit_tokens(path, tokens.map_err(|error| anyhow!("{}: {error}", path.display()))?);
        }
        Ok(())
    }

    fn visit_tokens(&mut self, file: &Path, tokens: TokenStream) {
        let tokens = Vec::from_iter(tokens);
        for start in 0..tokens.len() {
            match &tokens[start..] {
                [Group(group), ..] => self.visit_tokens(file, group.stream()),
                [Ident(name), bang, Group(arguments), ..] if is_punct(bang, '!') => {
                    let call = parse_macro(&name.to_string(), arguments.stream());
                    if file.ends_with("message_log.rs") {
                        self.message_log_calls.extend(call);
                    } else {
                        self.calls.extend(call);
                    }
                }
                [Ident(owner), Punct(_), Ident(function), Group(arguments), ..]
                | [Ident(owner), Punct(_), Punct(_), Ident(function), Group(arguments), ..]
                    if (owner == "log" && function == "warn")
                        || (owner == "unreadable" && function == "report") =>
                {
                    self.add_message_log_arguments(arguments.stream(), None);
                }
                [Ident(name), equals, value, ..] if name == "event" && is_punct(equals, '=') => {
                    self.events.extend(string_value(value));
                }
                // Some callers of `MessageLog` first put the message in a variable, alone or with its event.
                [Ident(keyword), pattern, rest @ ..]
                    if keyword == "let"
                        && ["text", "(event,text)"].contains(&&*pattern.to_string().replace(' ', ""))
                        && file.iter().any(|part| part == "consumer") =>
                {
                    let mut statements = rest.split(|token| is_punct(token, ';'));
                    let value = statements.next().unwrap_or_default().iter().cloned().collect();
                    let is_unreadable = matches!(
                        statements.next(),
                        Some([_, _, Ident(function), _]) if function == "warn_unreadable"
                    );
                    self.add_message_log_arguments(value, is_unreadable.then(|| UNREADABLE.to_owned()));
                }
                _ => {}
            }
        }
    }

    fn add_message_log_arguments(&mut self, tokens: TokenStream, mut event: Option<String>) {
        for token in tokens {
            match token {
                Group(group) => self.add_message_log_arguments(group.stream(), None),
                token => match string_value(&token) {
                    Some(text) if text.contains(' ') => self.message_log_texts.push((event.take(), text)),
                    Some(name) => {
                        self.events.insert(name.clone());
                        event = Some(name);
                    }
                    None => {}
                },
            }
        }
    }
}

/// Returns `None` unless `name` is a logging macro.
fn parse_macro(name: &str, arguments: TokenStream) -> Option<LogCall> {
    let tokens = Vec::from_iter(arguments);
    let arguments = tokens.split(|token| is_punct(token, ','));
    if name == "log_failure" {
        let fields = arguments.skip(2).filter_map(field_name).collect();
        return Some(LogCall { level: "warn".to_owned(), event: None, message: None, fields });
    }
    if !["error", "warn", "info", "debug"].contains(&name) {
        return None;
    }
    let mut message = String::new();
    let mut fields = Vec::new();
    for argument in arguments {
        if let Some(text) = argument.first().and_then(string_value) {
            // The remaining arguments belong to the format string.
            message = text;
            break;
        }
        fields.extend(field_name(argument));
    }
    let is_failed_request = tokens.iter().filter_map(string_value).any(|text| text == "rocketmq::request");
    let event = tokens.windows(3).find_map(|tokens| match tokens {
        [Ident(name), equals, value] if name == "event" && is_punct(equals, '=') => string_value(value),
        _ => None,
    });
    Some(LogCall { level: name.to_owned(), event, message: (!is_failed_request).then_some(message), fields })
}

/// Returns the name in an argument such as `name = value`, `%name` or `dotted.name`.
fn field_name(argument: &[TokenTree]) -> Option<String> {
    let mut name = String::new();
    for token in argument.iter().take_while(|token| !is_punct(token, '=')) {
        if matches!(token, Ident(_)) || is_punct(token, '.') {
            name += &token.to_string();
        } else if !is_punct(token, '%') && !is_punct(token, '?') {
            return None;
        }
    }
    (!name.is_empty()).then_some(name)
}

fn string_value(token: &TokenTree) -> Option<String> {
    let Literal(literal) = token else { return None };
    let Lit::Str(text) = Lit::new(literal.clone()) else { return None };
    Some(text.value())
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, Punct(punct) if punct.as_char() == character)
}

//! The languages of the protocol (`LanguageCode`).

use std::borrow::Cow;

use super::command::Language;

/// The name of the language with the number `text`. Any other text is returned unchanged.
pub(super) fn language_name(text: Cow<'_, str>) -> Cow<'_, str> {
    match text.parse().ok().and_then(|number: usize| LANGUAGES.get(number)) {
        Some(&name) => name.into(),
        None => text,
    }
}

pub(super) const fn language_number(language: Language) -> u8 {
    match language {
        Language::Rust => 12,
        Language::Other => 7,
    }
}

/// The names of the languages by number.
const LANGUAGES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP", "OMS",
    "RUST", "NODE_JS",
];

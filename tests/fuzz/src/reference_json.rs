//! A reference parser for Java's dialect. It leaves strings, numbers and literals to `serde_json`.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// A value as it is written.
pub(crate) struct Node<'a> {
    pub(crate) raw: &'a str,
    /// The items of a list, or the names and values of an object in turn.
    pub(crate) children: Vec<Node<'a>>,
}

impl<'a> Node<'a> {
    /// Also checks that it accepts the same standard JSON as `serde_json`.
    pub(crate) fn parse(input: &'a [u8]) -> Option<Self> {
        let mut rest = str::from_utf8(input).ok()?;
        let is_standard = serde_json::from_str::<IgnoredAny>(rest).is_ok();
        let node = Self::read(&mut rest).filter(|_| rest.trim_start_matches(WHITESPACE).is_empty());
        assert_eq!(node.as_ref().is_some_and(Self::is_standard), is_standard);
        node
    }

    fn read(rest: &mut &'a str) -> Option<Self> {
        let (start, mut children) = (rest.trim_start_matches(WHITESPACE), Vec::new());
        if let Some((_, close)) =
            [('{', '}'), ('[', ']')].into_iter().find(|(open, _)| skip(rest, *open).is_some())
        {
            while skip(rest, close).is_none() {
                if !children.is_empty() {
                    skip(rest, ',')?;
                }
                if close == '}' {
                    children
                        .push(Self::read(rest).filter(|name| !name.raw.starts_with(['[', 't', 'f', 'n']))?);
                    skip(rest, ':')?;
                }
                children.push(Self::read(rest)?);
            }
        } else {
            let mut scalars = Deserializer::from_str(start).into_iter::<IgnoredAny>();
            scalars.next()?.ok()?;
            *rest = &start[scalars.byte_offset()..];
        }
        Some(Self { raw: &start[..start.len() - rest.len()], children })
    }

    /// The names and values, if this is an object.
    pub(crate) fn members(&self) -> Option<&[[Self; 2]]> {
        self.raw.starts_with('{').then(|| self.children.as_chunks().0)
    }

    pub(crate) fn is_scalar(&self) -> bool {
        !self.raw.starts_with(['{', '['])
    }

    pub(crate) fn is_standard(&self) -> bool {
        self.members().unwrap_or_default().iter().all(|[name, _]| name.raw.starts_with('"'))
            && self.children.iter().all(Self::is_standard)
    }

    /// The levels of nesting. An object that is a name counts twice.
    pub(crate) fn depth(&self) -> usize {
        let depths = self.children.iter().enumerate().map(|(index, child)| {
            child.depth() + usize::from(self.members().is_some() && index % 2 == 0 && !child.is_scalar())
        });
        depths.max().unwrap_or(0) + usize::from(!self.is_scalar())
    }

    /// The content of a string, nothing for null, and any other value as it is written.
    pub(crate) fn text(&self) -> String {
        match self.raw {
            "null" => String::new(),
            raw if raw.starts_with('"') => {
                let mut string = Deserializer::from_str(raw);
                serde::Deserializer::deserialize_bytes(&mut string, LossyString).expect("a valid string")
            }
            raw => raw.to_owned(),
        }
    }
}

/// Reads an unpaired surrogate as U+FFFD. `serde_json` accepts it only in bytes, as three that begin with
/// 0xED.
struct LossyString;

impl serde::de::Visitor<'_> for LossyString {
    type Value = String;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        let chunks = bytes.utf8_chunks();
        Ok(chunks.flat_map(|it| [it.valid(), if it.invalid() == [0xED] { "\u{FFFD}" } else { "" }]).collect())
    }
}

fn skip(rest: &mut &str, token: char) -> Option<()> {
    *rest = rest.trim_start_matches(WHITESPACE).strip_prefix(token)?;
    Some(())
}

const WHITESPACE: [char; 4] = [' ', '\t', '\n', '\r'];
/// The limit of our parser.
pub(crate) const MAX_DEPTH: usize = 64;

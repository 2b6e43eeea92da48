//! Pages of lists that are ordered by name. A cursor is the last name of a page, so every broker can continue a list.

use super::refusal::Refusal;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(super) const LIMIT_DEFAULT: usize = 100;
pub(super) const LIMIT_MAX: usize = 1_000;
/// Begins a paging cursor, before its name.
const CURSOR_VERSION: u8 = b'1';

/// The first `limit` names that begin with `prefix` and come after `after`, byte by byte.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub prefix: String,
    pub after: Option<String>,
    pub limit: usize,
}

/// The query parameters of the lists of sessions, groups and consumers.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    /// Selects the client IDs or names that start with this value.
    #[schemars(extend("default" = ""))]
    pub(super) prefix: Option<String>,
    /// The maximum number of items on a page.
    #[schemars(range(min = 1, max = LIMIT_MAX), extend("default" = LIMIT_DEFAULT))]
    pub(super) limit: Option<usize>,
    /// The `next` cursor from the previous page.
    pub(super) after: Option<String>,
}

impl Span {
    /// The page that a request asks for and one more name, which shows whether there is another page.
    pub(super) fn new(
        prefix: Option<String>,
        limit: Option<usize>,
        after: Option<&str>,
    ) -> Result<Self, Refusal> {
        let limit = page_limit(limit)?;
        let after = after.map(decode_cursor).transpose()?;
        Ok(Self { prefix: prefix.unwrap_or_default(), after, limit: limit + 1 })
    }

    /// Cuts what was `found` for a parsed span down to its page. Returns the cursor of the next page, if there is one.
    pub(super) fn end_page<T>(&self, found: &mut Vec<T>, name: fn(&T) -> &str) -> Option<String> {
        let has_more = found.len() >= self.limit;
        found.truncate(self.limit - 1);
        found.last().filter(|_| has_more).map(|last| encode_cursor(name(last)))
    }
}

/// The parameter `limit` or its default.
pub(super) fn page_limit(limit: Option<usize>) -> Result<usize, Refusal> {
    match limit.unwrap_or(LIMIT_DEFAULT) {
        limit @ 1..=LIMIT_MAX => Ok(limit),
        limit => {
            Err(Refusal::BadRequest(format!("limit {limit} is out of range; expected 1 to {LIMIT_MAX}")))
        }
    }
}

pub(super) fn encode_cursor(name: &str) -> String {
    URL_SAFE_NO_PAD.encode([&[CURSOR_VERSION], name.as_bytes()].concat())
}

pub(super) fn decode_cursor(cursor: &str) -> Result<String, Refusal> {
    let decode = || {
        let bytes = URL_SAFE_NO_PAD.decode(cursor).ok()?;
        let (version, name) = bytes.split_first()?;
        let text = std::str::from_utf8(name).ok()?;
        (*version == CURSOR_VERSION).then(|| text.to_owned())
    };
    decode().ok_or_else(|| {
        Refusal::BadRequest(format!(
            "after {cursor:?} is not a valid cursor; use the next value of the previous page"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_again_and_nothing_else_is() {
        assert!(decode_cursor(&encode_cursor("a/b c/ü")).is_ok_and(|read| read == "a/b c/ü"));

        for other in ["", "a/b", "MQ==", "Mg", &URL_SAFE_NO_PAD.encode(b"1\xFF")] {
            assert!(decode_cursor(other).is_err(), "{other}");
        }
    }
}

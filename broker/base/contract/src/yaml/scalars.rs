//! Visits the scalar values of a YAML text with their keys and their spelling, which a deserializer does not provide.

use super::Fault;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};
use std::collections::BTreeMap;

/// The maps whose keys the user chooses.
const FREE_MAPS: [&str; 7] =
    ["body", "claims", "client", "extensions", "headerFiles", "headers", "properties"];
/// No config key has a longer path. Values below a longer path are skipped.
const PATH_BYTES_MAX: usize = 512;

pub(super) struct Scalar<'a> {
    /// Such as `listeners[0].tls.caFile`.
    pub(super) path: &'a str,
    /// `None` if nothing follows the key.
    pub(super) text: Option<&'a str>,
    pub(super) has_tag: bool,
}

impl Scalar<'_> {
    /// The keys of the path, without list indexes.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.path.split('.').filter_map(|level| level.split('[').next())
    }

    /// The config key of the value. For an entry of a map such as `headers`, it is the key of that map.
    pub(super) fn key(&self) -> &str {
        self.keys().find(|key| FREE_MAPS.contains(key)).or(self.keys().last()).unwrap_or_default()
    }
}

struct Collection {
    is_map: bool,
    /// The number of keys and values so far.
    nodes: usize,
    path_bytes: usize,
}

/// `root` is the path of the whole text. The visit ends at a syntax error, which the deserializer reports.
pub(super) fn visit(
    root: &str,
    yaml: &str,
    mut visitor: impl FnMut(&Scalar<'_>) -> Result<(), String>,
) -> Result<(), Fault> {
    let (mut path, mut open, mut anchors) = (root.to_owned(), Vec::new(), BTreeMap::new());
    for (event, span) in Parser::new_from_str(yaml).map_while(Result::ok) {
        let value = if let Event::Scalar(text, style, anchor, _) = &event {
            // The parser reports a missing value as `~`.
            let is_missing = text == "~"
                && *style == ScalarStyle::Plain
                && span.byte_range().and_then(|range| yaml.get(range)) != Some("~");
            anchors.insert(*anchor, (!is_missing).then(|| text.clone()));
            anchors.get(anchor)
        } else if let Event::Alias(anchor) = &event {
            anchors.get(anchor)
        } else {
            let is_map = matches!(event, Event::MappingStart(..));
            if is_map || matches!(event, Event::SequenceStart(..)) {
                advance(open.last_mut(), &mut path, None);
                open.push(Collection { is_map, nodes: 0, path_bytes: path.len() });
            } else if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
                open.pop();
            }
            continue;
        };
        let text = value.and_then(Option::as_deref);
        if advance(open.last_mut(), &mut path, text) && value.is_some() && path.len() <= PATH_BYTES_MAX {
            visitor(&Scalar { path: &path, text, has_tag: matches!(event, Event::Scalar(.., Some(_))) })
                .map_err(|reason| Fault {
                    message: format!("{path}: {reason}"),
                    place: Some((span.start.line() as u64, span.start.col() as u64 + 1)),
                })?;
        }
    }
    Ok(())
}

/// Moves `path` to the next node of `parent`. Returns whether that node is a value.
fn advance(parent: Option<&mut Collection>, path: &mut String, text: Option<&str>) -> bool {
    let Some(parent) = parent else { return true };
    let index = parent.nodes;
    parent.nodes += 1;
    if parent.is_map && index % 2 == 1 {
        return true;
    }
    path.truncate(parent.path_bytes);
    if !parent.is_map {
        *path += &format!("[{index}]");
    } else if let Some(key) = text.filter(|key| *key != "<<") {
        path.extend([if path.is_empty() { "" } else { "." }, key]);
    }
    !parent.is_map
}

//! Converts `topic PATTERN [DIRECTION [QOS [LOCAL-PREFIX REMOTE-PREFIX]]]` to routes.

use super::bridge::{self, Block};
use super::conf::{Line, Notes, split_word, words};
use crate::ImportError;
use tidemill_contract::bridges::{Bridge, InRoute, OutRoute};
use tidemill_core::filter::covers;
use tidemill_core::topic::{TopicFilter, levels};
use tidemill_mapping::filters_overlap;

/// One direction of a `topic` line.
struct Route<'a> {
    line: &'a Line,
    is_inbound: bool,
    qos: u8,
    /// The pattern with the prefix of the sending broker.
    source: String,
    /// The pattern with the prefix of the receiving broker.
    target: String,
    pattern: &'a str,
}

pub(super) fn convert(block: &mut Block, bridge: &mut Bridge) -> Result<(), ImportError> {
    let (lines, mut routes) = (block.take_all("topic"), Vec::new());
    if lines.is_empty() {
        return Err(block.start.error("the block has no topic"));
    }
    for line in &lines {
        for route in parse(line, &mut block.notes)? {
            merge(route, &mut routes, &mut block.notes);
        }
    }
    routes.sort_by_cached_key(Route::precedence);
    let mut added: Vec<Route<'_>> = Vec::new();
    for route in routes {
        match route.added_to(bridge.clone()) {
            Ok(extended) => {
                *bridge = extended;
                route.note_differences(&added, &mut block.notes);
                added.push(route);
            }
            // An earlier route carries all its messages in the same way.
            Err(_)
                if added
                    .iter()
                    .any(|other| route.has_effect_of(other) && covers(&other.source, &route.source)) => {}
            Err(reason) => {
                let text = format!("{}: omitted: {reason} (route {})", route.direction(), route.source);
                block.notes.add_major(route.line, text);
            }
        }
    }
    Ok(())
}

fn parse<'a>(line: &'a Line, notes: &mut Notes) -> Result<Vec<Route<'a>>, ImportError> {
    let (pattern, rest) = match line.value.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"').ok_or_else(|| line.error("the closing quote is missing"))?,
        None => split_word(&line.value),
    };
    if line.value.starts_with('"') && !pattern.is_empty() {
        notes.add(line, "the quotes are removed; older Mosquitto versions treat them as part of the pattern");
    }
    let mut words = words(rest);
    let directions: &[bool] = match words.next().unwrap_or("out").to_ascii_lowercase().as_str() {
        "out" => &[false],
        "in" => &[true],
        "both" => &[false, true],
        _ => return Err(line.error("the direction must be out, in or both")),
    };
    let qos = words.next().unwrap_or("0").parse().ok().filter(|qos: &u8| *qos <= 2);
    let qos = qos.ok_or_else(|| line.error("the QoS must be 0, 1 or 2"))?;
    if qos == 2 {
        notes.add(line, "QoS 2 becomes QoS 1, so duplicates are possible");
    }
    let mut filter = || {
        let prefix = words.next().filter(|prefix| *prefix != "\"\"").unwrap_or_default();
        if prefix.contains(['"', '\'', '“', '”']) {
            notes.add(line, "the quotes are part of the prefix, as in Mosquitto");
        }
        let filter = format!("{prefix}{pattern}");
        if filter.is_empty() {
            return Err(line.error("an empty pattern requires both prefixes"));
        }
        if prefix.contains(['+', '#']) || TopicFilter::parse(&filter).is_err() {
            return Err(
                line.error("prefix and pattern must form a topic filter, with wildcards only in the pattern")
            );
        }
        Ok(filter)
    };
    let (local, remote) = (filter()?, filter()?);
    if words.next().is_some() {
        notes.add(line, "the text after the remote prefix is ignored, as in Mosquitto");
    }
    let route = |&is_inbound: &bool| {
        let (source, target) = if is_inbound { (&remote, &local) } else { (&local, &remote) };
        Route { line, is_inbound, qos: qos.min(1), source: source.clone(), target: target.clone(), pattern }
    };
    Ok(directions.iter().map(route).collect())
}

/// Lines with the same filter are one subscription in Mosquitto. It has the last QoS and the first prefixes.
fn merge<'a>(route: Route<'a>, routes: &mut Vec<Route<'a>>, notes: &mut Notes) {
    let is_same = |other: &Route<'_>| other.is_inbound == route.is_inbound && other.source == route.source;
    if let Some(index) = routes.iter().position(is_same) {
        route.note(
            notes,
            &format!("merged with line {}, which has the same filter", routes[index].line.number),
        );
        if routes[index].has_prefix() {
            routes[index].qos = route.qos;
            return;
        }
        routes.remove(index);
    }
    routes.push(route);
}

impl Route<'_> {
    fn has_prefix(&self) -> bool {
        self.source != self.pattern || self.target != self.pattern
    }

    fn prefixes(&self) -> [Option<&str>; 2] {
        [&self.source, &self.target].map(|filter| filter.strip_suffix(self.pattern))
    }

    /// Whether a message that matches both routes gets the same topic and QoS from each.
    fn has_effect_of(&self, other: &Self) -> bool {
        (self.is_inbound, self.qos, self.prefixes()) == (other.is_inbound, other.qos, other.prefixes())
    }

    fn direction(&self) -> &'static str {
        if self.is_inbound { "in" } else { "out" }
    }

    /// Mosquitto takes the topic from the first matching line with a prefix, and the QoS from the most specific filter.
    fn precedence(&self) -> Option<Vec<(bool, bool)>> {
        (!self.has_prefix())
            .then(|| self.source.split('/').map(|level| (level == "#", level == "+")).collect())
    }

    fn has_variable_first_level(&self) -> bool {
        self.source != self.target && self.target.starts_with(['+', '#'])
    }

    fn template(&self) -> String {
        if self.source == self.target {
            return "${topic}".to_owned();
        }
        let parts = (1..).zip(self.target.split('/')).map(|(number, level)| match level {
            "#" => "${rest}".to_owned(),
            // Both filters end with the pattern.
            "+" => format!("${{level:{}}}", number + levels(&self.source) - levels(&self.target)),
            _ if level.contains("${") || level.contains("$$") => level.replace('$', "$$"),
            _ => level.to_owned(),
        });
        parts.collect::<Vec<_>>().join("/")
    }

    fn added_to(&self, mut bridge: Bridge) -> Result<Bridge, String> {
        let (filter, topic, qos) = (self.source.clone(), self.template(), Some(self.qos));
        if self.is_inbound {
            let allowed = self.has_variable_first_level().then(|| self.target.clone()).into_iter().collect();
            bridge.inbound.push(InRoute { filter: Some(filter), topic, allowed, qos, ..InRoute::default() });
        } else {
            bridge.out.push(OutRoute { filter, topic, qos, ..OutRoute::default() });
        }
        // The path of the key is removed, because the output does not contain a rejected route.
        let without_path = |error: String| {
            let path_end = error.split(' ').next().and_then(|key| key.rfind("]."));
            error[path_end.map_or(0, |end| end + 2)..].to_owned()
        };
        bridge::check(&bridge).map_err(without_path)?;
        Ok(bridge)
    }

    fn note_differences(&self, earlier: &[Self], notes: &mut Notes) {
        for other in earlier.iter().filter(|other| other.is_inbound == self.is_inbound) {
            if filters_overlap(&other.source, &self.source) && !self.has_effect_of(other) {
                let number = other.line.number;
                self.note(
                    notes,
                    &format!("a message that also matches line {number} uses only the route of that line"),
                );
            }
        }
        if let Some(parent) = self.source.strip_suffix("/#").filter(|_| self.pattern == "#") {
            let ours = self
                .target
                .strip_suffix("/#")
                .map_or("a dead letter".to_owned(), |topic| format!("{topic:?}"));
            let theirs = self.target.replace('#', parent);
            self.note(notes, &format!("the topic {parent:?} itself becomes {ours} instead of {theirs:?}"));
        }
        if self.has_variable_first_level() {
            self.note(notes, "a message whose new topic starts with $ becomes a dead letter");
        }
    }

    fn note(&self, notes: &mut Notes, text: &str) {
        notes.add(self.line, format!("{}: {text}", self.direction()));
    }
}

//! Compares valid topic filters. A topic name counts as a filter without wildcards.

/// Whether `wide` matches every topic that `narrow` matches.
#[must_use]
pub fn covers(wide: &str, narrow: &str) -> bool {
    if is_hidden_from(narrow, wide) {
        return false;
    }
    // Every topic has a first level.
    let mut levels = if narrow == "#" { "+/#" } else { narrow }.split('/');
    for level in wide.split('/') {
        match (level, levels.next()) {
            ("#", _) => return true,
            (_, None | Some("#")) => return false,
            (_, Some(other)) if level != "+" && level != other => return false,
            _ => {}
        }
    }
    levels.next().is_none()
}

/// The filter of the topics that both match; `None` if there are none.
#[must_use]
pub fn overlap(one: &str, other: &str) -> Option<String> {
    if is_hidden_from(one, other) || is_hidden_from(other, one) {
        return None;
    }
    let (mut ones, mut others, mut both) = (one.split('/'), other.split('/'), Vec::new());
    loop {
        match (ones.next(), others.next()) {
            (None, None) => break,
            (Some("#"), level) => both.extend(level.into_iter().chain(others.by_ref())),
            (level, Some("#")) => both.extend(level.into_iter().chain(ones.by_ref())),
            (Some("+"), Some(level)) | (Some(level), Some("+")) => both.push(level),
            (Some(level), Some(same)) if level == same => both.push(level),
            _ => return None,
        }
    }
    Some(both.join("/"))
}

/// MQTT-4.7.2-1.
fn is_hidden_from(reserved: &str, filter: &str) -> bool {
    reserved.starts_with('$') && filter.starts_with(['+', '#'])
}

//! Estimates the cost of a regular expression. In the worst case, each byte of the text visits each active state.

use regex_syntax::hir::{Hir, HirKind, Look};

/// The cost of `pattern` for each byte of text. It is 1 for a pattern that does not parse.
pub(crate) fn weight(pattern: &str) -> usize {
    regex_syntax::parse(pattern).map_or(1, |hir| active_states(&hir, false).max(1))
}

/// If `is_anchored`, a match can enter `hir` at only one position of the text.
fn active_states(hir: &Hir, mut is_anchored: bool) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => 0,
        HirKind::Literal(_) | HirKind::Class(_) => 1,
        HirKind::Capture(capture) => active_states(&capture.sub, is_anchored),
        HirKind::Alternation(branches) => {
            branches.iter().map(|branch| active_states(branch, is_anchored)).fold(0, usize::saturating_add)
        }
        HirKind::Concat(parts) => parts.iter().fold(0, |states: usize, part| {
            let added = active_states(part, is_anchored);
            is_anchored = *part.kind() == HirKind::Look(Look::Start) || is_anchored && has_one_length(part);
            states.saturating_add(added)
        }),
        HirKind::Repetition(repeated) if is_anchored && has_one_length(&repeated.sub) => {
            active_states(&repeated.sub, true)
        }
        HirKind::Repetition(repeated) => {
            let copies = repeated.max.unwrap_or(repeated.min).max(1) as usize;
            active_states(&repeated.sub, false).saturating_mul(copies)
        }
    }
}

/// Whether all matches from one position have the same length.
fn has_one_length(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Literal(_) | HirKind::Class(_) => true,
        HirKind::Capture(capture) => has_one_length(&capture.sub),
        HirKind::Concat(parts) => parts.iter().all(has_one_length),
        HirKind::Repetition(repeated) => repeated.max == Some(repeated.min) && has_one_length(&repeated.sub),
        HirKind::Alternation(_) => hir.properties().minimum_len() == hir.properties().maximum_len(),
    }
}

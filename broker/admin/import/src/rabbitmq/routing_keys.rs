//! Translates regular expressions for routing keys to topic filters.

use crate::filter::{CLIENT_ID, Filter, USER_NAME};
use regex_syntax::ast::{Ast, RepetitionKind, parse::Parser};
use tidemill_contract::rules::Action;

/// An expression with more alternatives is not translated.
const BRANCHES_MAX: usize = 1_000;
/// Private-use characters replace the placeholders, which are not valid in a regular expression.
const USER_MARK: &str = "\u{E000}";
const CLIENT_MARK: &str = "\u{E001}";

pub(super) fn filters_of(pattern: &str, action: Action) -> Vec<Filter> {
    if matches!(pattern, "" | "^$") {
        return Vec::new();
    }
    let text = pattern.replace("{username}", USER_MARK).replace("{client_id}", CLIENT_MARK);
    let has_mark = pattern.contains(USER_MARK) || pattern.contains(CLIENT_MARK);
    let tree = Parser::new().parse(&text).ok().filter(|_| !has_mark);
    let filters =
        tree.and_then(|tree| branches(&tree, &text)?.iter().map(|one| filter_of(one, action)).collect());
    let reason = "the regular expression has no equivalent topic filter";
    filters.unwrap_or_else(|| vec![Filter::Foreign { text: pattern.to_owned(), reason }])
}

/// Replaces the username placeholder with `name`. A dot in the name is not a level separator.
pub(super) fn filters_for_user(pattern: &str, action: Action, name: &str) -> Vec<Filter> {
    let fill = |filter| match filter {
        Filter::Exact(text) if text.contains(USER_NAME) && name.contains(['/', '+', '#', '$']) => {
            Filter::Foreign { text, reason: "the username contains /, +, # or $" }
        }
        Filter::Exact(text) => Filter::template(&text.replace(USER_NAME, name)),
        other @ (Filter::All | Filter::Foreign { .. }) => other,
    };
    filters_of(pattern, action).into_iter().map(fill).collect()
}

/// Expands groups and alternatives. A branch keeps `^` and `$`, and has `/` for a dot, `+` for a word and `#` for `.*`.
fn branches(tree: &Ast, text: &str) -> Option<Vec<String>> {
    let single = |branch: &str| Some(vec![branch.to_owned()]);
    match (&text[tree.span().start.offset..tree.span().end.offset], tree) {
        (same @ ("" | "^" | "$" | USER_MARK | CLIENT_MARK), _) => single(same),
        (r"\." | "[.]", _) => single("/"),
        ("[^.]+" | "[^.]*" | r"[^\.]+" | r"[^\.]*", _) => single("+"),
        (".*", _) => single("#"),
        (_, Ast::Literal(one)) if one.c.is_alphanumeric() || "-_:@= ".contains(one.c) => {
            Some(vec![one.c.into()])
        }
        (_, Ast::Group(group)) if group.flags().is_none_or(|flags| flags.items.is_empty()) => {
            branches(&group.ast, text)
        }
        (_, Ast::Repetition(optional)) if optional.op.kind == RepetitionKind::ZeroOrOne => {
            Some([vec![String::new()], branches(&optional.ast, text)?].concat())
        }
        (_, Ast::Alternation(all)) => all.asts.iter().try_fold(Vec::new(), |mut found, item| {
            found.extend(branches(item, text)?);
            (found.len() <= BRANCHES_MAX).then_some(found)
        }),
        (_, Ast::Concat(all)) => all.asts.iter().try_fold(vec![String::new()], |heads, item| {
            let tails = branches(item, text).filter(|tails| heads.len() * tails.len() <= BRANCHES_MAX)?;
            Some(
                heads.iter().flat_map(|head| tails.iter().map(move |tail| format!("{head}{tail}"))).collect(),
            )
        }),
        _ => None,
    }
}

/// Translates all keys (`#`), one key (`^a/b$`), and the keys below one (`^a/b/#`).
fn filter_of(branch: &str, action: Action) -> Option<Filter> {
    let open = branch.strip_suffix("#$").or_else(|| branch.strip_suffix('#'));
    if matches!(open, Some("" | "^")) {
        return Some(Filter::plain("#"));
    }
    let (key, below) = match open.unwrap_or(branch).strip_suffix('/') {
        // `a/#` would also let the client publish to `a`.
        Some(key) => (key, if action == Action::Publish { "/+/#" } else { "/#" }),
        None => (branch.strip_suffix('$')?, ""),
    };
    let key = key.strip_prefix('^')?;
    let is_valid = key.split('/').all(|level| level == "+" || !level.contains(['^', '$', '+', '#']));
    let topic = key.replace(USER_MARK, USER_NAME).replace(CLIENT_MARK, CLIENT_ID);
    is_valid.then(|| Filter::template(&format!("{topic}{below}")))
}

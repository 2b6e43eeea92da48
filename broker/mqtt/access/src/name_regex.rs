//! Regular expressions for usernames and client IDs.
//!
//! A compiled `\w` takes tens of KiB. Expressions that differ only in an anchored literal prefix or suffix, such as
//! `^site1-\w+$` and `^site2-\w+$`, therefore share one compiled expression.

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{AssertionKind, Ast, parse::Parser};
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The size limit of an ordinary compiled expression.
const BYTES_MAX: usize = 4 << 20;
/// A file can also have a few large expressions, such as `\w{1,256}`.
const LARGE_BYTES_MAX: usize = 32 << 20;
const LARGE_PER_FILE_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct NameRegex {
    pub(crate) text: String,
    prefix: String,
    suffix: String,
    middle: Arc<Regex>,
    /// Every matching name contains all of these.
    pub(crate) literals: Vec<String>,
}

/// The default accepts no large expressions, because the rules of a token are compiled for each connection.
#[derive(Default)]
pub(crate) struct RegexCompiler {
    compiled: HashMap<String, Arc<Regex>>,
    large_left: usize,
}

impl NameRegex {
    pub(crate) fn is_match(&self, name: &str) -> bool {
        let middle = name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(&self.suffix));
        middle.is_some_and(|middle| self.middle.is_match(middle))
    }
}

impl PartialEq for NameRegex {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NameRegex {}

impl Hash for NameRegex {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl RegexCompiler {
    pub(crate) fn for_file() -> Self {
        Self { large_left: LARGE_PER_FILE_MAX, ..Self::default() }
    }

    pub(crate) fn compile(&mut self, text: &str) -> Result<Arc<NameRegex>, String> {
        let tree = Parser::new().parse(text);
        // A flag such as `(?i)` changes the meaning of the literals.
        let items = match &tree {
            Ok(Ast::Concat(all)) if !all.asts.iter().any(|item| matches!(item, Ast::Flags(_))) => {
                &all.asts[..]
            }
            _ => &[],
        };
        let runs = items.split(|item| literal(item).is_none()).filter(|run| !run.is_empty());
        let literals = runs.map(literal_text).collect();
        let [prefix, middle, suffix] =
            split(text, items).unwrap_or_else(|| ["", text, ""].map(str::to_owned));
        let middle = self.shared(middle).map_err(|error| explain(text, &error))?;
        Ok(Arc::new(NameRegex { text: text.to_owned(), prefix, suffix, middle, literals }))
    }

    fn shared(&mut self, text: String) -> Result<Arc<Regex>, regex::Error> {
        if let Some(regex) = self.compiled.get(&text) {
            return Ok(Arc::clone(regex));
        }
        let build = |limit| RegexBuilder::new(&text).size_limit(limit).build();
        let regex = Arc::new(match build(BYTES_MAX) {
            Err(regex::Error::CompiledTooBig(_)) if self.large_left > 0 => {
                self.large_left -= 1;
                build(LARGE_BYTES_MAX)?
            }
            result => result?,
        });
        self.compiled.insert(text, Arc::clone(&regex));
        Ok(regex)
    }
}

fn explain(text: &str, error: &regex::Error) -> String {
    if let regex::Error::CompiledTooBig(limit) = error {
        return format!(
            "the regular expression {text:?} needs more than {} MiB; use fewer repetitions, or an ASCII class \
             such as [[:word:]] instead of \\w",
            limit >> 20
        );
    }
    let error = error.to_string();
    format!("{text:?} is not a valid regular expression ({})", error.lines().last().unwrap_or_default())
}

/// Returns the literal after `^`, an expression for the middle, and the literal before `$`.
fn split(text: &str, items: &[Ast]) -> Option<[String; 3]> {
    let is = |item: &Ast, kind: AssertionKind| matches!(item, Ast::Assertion(found) if found.kind == kind);
    let start = if is(items.first()?, AssertionKind::StartLine) { "^" } else { "" };
    let end = if is(items.last()?, AssertionKind::EndLine) { "$" } else { "" };
    let items = &items[start.len()..items.len() - end.len()];
    // An assertion such as `\b` depends on the adjacent characters.
    if items.iter().any(has_assertion) {
        return None;
    }
    let leading = items.iter().map_while(literal).count();
    let (prefix, items) = items.split_at(if start.is_empty() { 0 } else { leading });
    let trailing = items.iter().rev().map_while(literal).count();
    let (middle, suffix) = items.split_at(items.len() - if end.is_empty() { 0 } else { trailing });
    let ends = middle.first().zip(middle.last());
    let middle = ends.map_or("", |(first, last)| &text[first.span().start.offset..last.span().end.offset]);
    Some([literal_text(prefix), format!("{start}{middle}{end}"), literal_text(suffix)])
}

fn literal(item: &Ast) -> Option<char> {
    if let Ast::Literal(literal) = item { Some(literal.c) } else { None }
}

fn literal_text(items: &[Ast]) -> String {
    items.iter().filter_map(literal).collect()
}

/// The parser limits the depth of the tree.
fn has_assertion(item: &Ast) -> bool {
    match item {
        Ast::Assertion(_) => true,
        Ast::Repetition(repetition) => has_assertion(&repetition.ast),
        Ast::Group(group) => has_assertion(&group.ast),
        Ast::Alternation(all) => all.asts.iter().any(has_assertion),
        Ast::Concat(all) => all.asts.iter().any(has_assertion),
        Ast::Empty(_)
        | Ast::Flags(_)
        | Ast::Literal(_)
        | Ast::Dot(_)
        | Ast::ClassUnicode(_)
        | Ast::ClassPerl(_)
        | Ast::ClassBracketed(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*, sample::select};

    #[test]
    fn expressions_that_differ_in_a_prefix_or_suffix_are_compiled_once() {
        let mut compiler = RegexCompiler::default();
        for number in 0..100 {
            compiler.compile(&format!(r"^site{number}-\w+$")).unwrap();
            compiler.compile(&format!(r"^\w+@site{number}\.example$")).unwrap();
        }
        assert_eq!(compiler.compiled.len(), 1);
    }

    #[test]
    fn a_file_can_have_a_large_expression_and_the_limit_is_reported() {
        let regex = RegexCompiler::for_file().compile(r"^\w{1,128}$").unwrap();
        assert!(regex.is_match(&"ü".repeat(128)) && !regex.is_match(&"a".repeat(129)));
        let error = RegexCompiler::default().compile(r"^\w{1,128}$").unwrap_err();
        assert!(error.contains("more than 4 MiB; use fewer repetitions"), "{error}");
    }

    const PIECES: &[&str] = &[
        "a", "a", "ü", r"\.", r"\x61", ".", "a*", "?", "{2}", "|", "(a|^)", "[aA]", r"\b", r"\pL", "(?i)",
        "^", "$",
    ];

    proptest! {
        #[test]
        fn a_split_expression_matches_the_same_names(
            start in r"\^?", pieces in vec(select(PIECES), 0..5), end in r"\$?", names in vec("[aAü.]{0,4}", 40)
        ) {
            let text = format!("{start}{}{end}", pieces.concat());
            let (split, whole) = (RegexCompiler::default().compile(&text), Regex::new(&text));
            assert_eq!(split.is_ok(), whole.is_ok(), "{text}");
            let (Ok(split), Ok(whole)) = (split, whole) else { return Ok(()) };
            for name in &names {
                assert_eq!(split.is_match(name), whole.is_match(name), "{text} {name}");
                assert!(!whole.is_match(name) || split.literals.iter().all(|part| name.contains(part)));
            }
        }
    }
}

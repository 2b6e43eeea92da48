//! The Erlang terms that `acl.conf` is made of.

use crate::input::Malformed;

const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(super) enum Term {
    /// An atom or a number.
    Word(String),
    /// A string or a binary.
    Text(String),
    Tuple(Vec<Term>),
    List(Vec<Term>),
}

impl Term {
    pub(super) fn word(&self) -> Option<&str> {
        if let Self::Word(word) = self { Some(word) } else { None }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// The atom that a tuple begins with, and its other elements.
    pub(super) fn tagged(&self) -> Option<(&str, &[Self])> {
        let Self::Tuple(terms) = self else { return None };
        let (tag, rest) = terms.split_first()?;
        Some((tag.word()?, rest))
    }

    /// The entries of a list; any other term is its own only entry.
    pub(super) fn entries(&self) -> &[Self] {
        if let Self::List(terms) = self { terms } else { std::slice::from_ref(self) }
    }
}

/// The terms of a file, each with the line that it begins on.
pub(super) fn parse(text: &str) -> Result<Vec<(usize, Term)>, Malformed> {
    let (mut reader, mut terms) = (Reader { rest: text, line: 1 }, Vec::new());
    loop {
        reader.skip_blanks();
        if reader.rest.is_empty() {
            return Ok(terms);
        }
        let line = reader.line;
        terms.push((line, reader.term(0)?));
        if !reader.take(".") {
            return Err(Malformed::at_line(line, "expected a rule in braces, followed by a period"));
        }
    }
}

struct Reader<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Reader<'a> {
    fn term(&mut self, depth: usize) -> Result<Term, Malformed> {
        if depth > DEPTH_MAX {
            Err(self.expected("fewer nested brackets"))
        } else if self.take("{") {
            self.elements("}", depth).map(Term::Tuple)
        } else if self.take("[") {
            self.elements("]", depth).map(Term::List)
        } else if self.take("'") {
            self.quoted('\'').map(Term::Word)
        } else if self.take("\"") {
            let mut text = self.quoted('"')?;
            while self.take("\"") {
                text += &self.quoted('"')?;
            }
            Ok(Term::Text(text))
        } else if self.take("<<") {
            let term = self.term(depth + 1)?;
            self.take("/utf8");
            if term.text().is_some() && self.take(">>") {
                Ok(term)
            } else {
                Err(self.expected("<<\"text\">>"))
            }
        } else {
            match self.take_while(usize::MAX, |letter| letter.is_ascii_alphanumeric() || letter == '_') {
                "" => Err(self.expected("an Erlang term, or a comment that begins with %")),
                word => Ok(Term::Word(word.to_owned())),
            }
        }
    }

    fn elements(&mut self, end: &str, depth: usize) -> Result<Vec<Term>, Malformed> {
        let mut terms = Vec::new();
        while !self.take(end) {
            if !terms.is_empty() && !self.take(",") {
                return Err(self.expected(&format!("a comma or {end}")));
            }
            terms.push(self.term(depth + 1)?);
        }
        Ok(terms)
    }

    fn quoted(&mut self, quote: char) -> Result<String, Malformed> {
        let (mut text, unclosed) = (String::new(), self.expected("a closing quote"));
        while let Some(letter) = self.next_letter() {
            match letter {
                '\\' => text.push(self.escape().ok_or_else(|| self.expected("a valid escape"))?),
                _ if letter == quote => return Ok(text),
                _ => text.push(letter),
            }
        }
        Err(unclosed)
    }

    fn escape(&mut self) -> Option<char> {
        let coded = |digits, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
        let octal = self.take_while(3, |letter| letter.is_digit(8));
        if !octal.is_empty() {
            return coded(octal, 8);
        }
        Some(match self.next_letter()? {
            'x' if self.take("{") => {
                coded(self.take_while(6, |digit| digit != '}'), 16).filter(|_| self.take("}"))?
            }
            'x' => coded(self.take_while(2, |_| true), 16)?,
            '^' => char::from_u32(u32::from(self.next_letter()?) % 32)?,
            'b' => '\x08',
            'd' => '\x7f',
            'e' => '\x1b',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            's' => ' ',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }

    fn take(&mut self, token: &str) -> bool {
        self.skip_blanks();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn skip_blanks(&mut self) {
        self.take_while(usize::MAX, char::is_whitespace);
        while self.rest.starts_with(['%', '#']) {
            self.take_while(usize::MAX, |letter| letter != '\n');
            self.take_while(usize::MAX, char::is_whitespace);
        }
    }

    fn next_letter(&mut self) -> Option<char> {
        self.take_while(1, |_| true).chars().next()
    }

    fn take_while(&mut self, letters_max: usize, wanted: impl Fn(char) -> bool) -> &'a str {
        let letters = self.rest.chars().take(letters_max).take_while(|letter| wanted(*letter));
        let (taken, rest) = self.rest.split_at(letters.map(char::len_utf8).sum());
        self.rest = rest;
        self.line += taken.matches('\n').count();
        taken
    }

    fn expected(&self, what: &str) -> Malformed {
        Malformed::at_line(self.line, format!("expected {what}"))
    }
}

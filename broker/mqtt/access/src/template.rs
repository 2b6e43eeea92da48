//! Texts with placeholders. A value that is put in is never looked at again, so it cannot bring placeholders of its own.

/// Texts and the names that follow them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Template {
    parts: Vec<(Box<str>, &'static str)>,
    end: Box<str>,
}

impl Template {
    /// Reads a text with `${name}` for any of `names`. The error says in words what is wrong.
    pub(crate) fn parse(text: &str, names: &[&'static str]) -> Result<Self, String> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}').ok_or("a placeholder has no closing brace")?;
            let unknown = || format!("unknown placeholder ${{{name}}}; expected one of {}", names.join(", "));
            parts.push((before.into(), *names.iter().find(|known| **known == name).ok_or_else(unknown)?));
            rest = after;
        }
        Ok(Self { parts, end: rest.into() })
    }

    /// Reads a text in which each of `marks` stands for a name.
    pub(crate) fn with_marks(text: &str, marks: &[(&str, &'static str)]) -> Self {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some(((before, after), name)) = marks
            .iter()
            .filter_map(|(mark, name)| Some((rest.split_once(mark)?, *name)))
            .min_by_key(|((before, _), _)| before.len())
        {
            parts.push((before.into(), name));
            rest = after;
        }
        Self { parts, end: rest.into() }
    }

    /// The text, if it has no placeholders.
    pub(crate) fn plain(&self) -> Option<&str> {
        self.parts.is_empty().then_some(&self.end)
    }

    pub(crate) fn begins_with_placeholder(&self) -> bool {
        self.parts.first().is_some_and(|(before, _)| before.is_empty())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.parts.iter().map(|(_, name)| *name)
    }

    /// `None` if a placeholder has no value.
    pub(crate) fn fill<V: AsRef<str>>(&self, value_of: impl Fn(&str) -> Option<V>) -> Option<String> {
        let mut text = String::new();
        for (before, name) in &self.parts {
            text.extend([before, value_of(name)?.as_ref()]);
        }
        Some(text + &self.end)
    }
}

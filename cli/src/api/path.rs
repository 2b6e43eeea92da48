//! Request paths. They never pass through a URL parser, which would resolve the names `.` and `..`.

use std::fmt::{self, Display};

#[derive(Debug, Clone)]
pub(crate) struct Path(String);

impl Path {
    pub(crate) fn new(route: &'static str) -> Self {
        Self(route.to_owned())
    }

    /// Appends `name` as one segment.
    pub(crate) fn join(self, name: &str) -> Self {
        Self(format!("{self}/{}", encode(name)))
    }

    pub(crate) fn with(self, parameter: &str, value: impl Display) -> Self {
        let separator = if self.0.contains('?') { '&' } else { '?' };
        Self(format!("{self}{separator}{parameter}={}", encode(&value.to_string())))
    }

    pub(crate) fn with_some(self, parameter: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(parameter, value),
            None => self,
        }
    }
}

impl Display for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

fn encode(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
        .replace('.', "%2E")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_change_the_route_or_the_query() {
        let path = Path::new("/v1/x").join("../a b%2F#?").with("filter", "+/#&a=b").with("limit", 1);
        assert_eq!(path.to_string(), "/v1/x/%2E%2E%2Fa%20b%252F%23%3F?filter=%2B%2F%23%26a%3Db&limit=1");
    }
}

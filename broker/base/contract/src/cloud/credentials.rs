//! The credentials file. Errors name lines by their numbers, and never quote them.

use std::collections::BTreeMap;

/// What a file of lines `NAME=value` may say to one kind of store.
pub struct Form {
    /// Of the variables in the environment.
    prefix: &'static str,
    /// A file has all names of one of these. With fewer the client would quietly use the identity of the machine.
    logins: &'static [&'static [&'static str]],
    /// They belong to a login, which can do without them.
    additions: &'static [&'static str],
    /// They do not belong to a login.
    settings: &'static [&'static str],
    /// What the store's own tools call it, and the name here.
    aliases: &'static [(&'static str, &'static str)],
}

/// Credentials for S3 and Amazon MSK.
pub const AWS: Form = Form {
    prefix: "AWS_",
    logins: &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
    additions: &["AWS_SESSION_TOKEN"],
    settings: &["AWS_REGION", "AWS_DEFAULT_REGION"],
    aliases: &[("REGION", "AWS_REGION")],
};

/// Credentials for Azure Blob Storage.
pub const AZURE: Form = Form {
    prefix: "AZURE_",
    logins: &[
        &["AZURE_STORAGE_ACCOUNT_KEY"],
        &["AZURE_STORAGE_SAS_TOKEN"],
        &["AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"],
    ],
    additions: &["AZURE_FEDERATED_TOKEN_FILE"],
    settings: &["AZURE_STORAGE_ACCOUNT_NAME"],
    aliases: &[
        ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
        ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("AZURE_STORAGE_ACCESS_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
    ],
};

/// The credentials are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CredentialsError {
    #[error("line {line} is not NAME=value with a supported name; expected one of {names}")]
    Name { line: usize, names: String },
    #[error("the value in line {line} contains a space, an unmatched quote or a non-ASCII character")]
    Value { line: usize },
    #[error("line {line} sets {name} again with a different value")]
    Twice { line: usize, name: String },
    #[error("line {line} begins a second profile; keep only one")]
    Profiles { line: usize },
    #[error(
        "the file must set {logins}; to use the identity of the pod or machine, configure no credentials file"
    )]
    Incomplete { logins: String },
    #[error("the environment variable {name} contains a control character")]
    Environment { name: String },
}

/// Describes an `AWS_PROFILE` that would select the credentials in the AWS tools. `settings` come from [`Form::combine`].
#[must_use]
pub fn unsupported_profile(settings: &BTreeMap<String, String>) -> Option<&'static str> {
    (settings.contains_key("AWS_PROFILE") && !settings.contains_key("AWS_ACCESS_KEY_ID")).then_some(
        "AWS_PROFILE is not supported; set credentialsFile to a file that contains only this profile, or unset the \
         variable to use the role of the pod or machine",
    )
}

impl Form {
    /// The store's variables of the environment, and the file over them. A login is never made from parts of both.
    ///
    /// # Errors
    ///
    /// If the file or a variable is invalid.
    pub fn combine(
        &self,
        environment: impl Iterator<Item = (String, String)>,
        file: Option<&str>,
    ) -> Result<BTreeMap<String, String>, CredentialsError> {
        let mut settings: BTreeMap<_, _> = environment
            .filter(|(name, value)| name.starts_with(self.prefix) && !value.trim().is_empty())
            .map(|(name, value)| (self.resolve(&name), value.trim().to_owned()))
            .collect();
        if let Some(text) = file {
            settings.retain(|name, _| !self.login_names().any(|known| known == name));
            settings.extend(self.parse(text)?);
        }
        // The library panics at what cannot be in a header.
        match self
            .names()
            .find(|name| settings.get(*name).is_some_and(|value| value.contains(char::is_control)))
        {
            Some(name) => Err(CredentialsError::Environment { name: name.into() }),
            None => Ok(settings),
        }
    }

    /// Returns the variables of a file.
    ///
    /// # Errors
    ///
    /// If a line is invalid or the credentials are incomplete.
    pub fn parse(&self, text: &str) -> Result<BTreeMap<String, String>, CredentialsError> {
        let mut values = BTreeMap::new();
        for (line, text) in (1..).zip(text.lines().map(str::trim)) {
            if text.starts_with('[') && !values.is_empty() {
                return Err(CredentialsError::Profiles { line });
            }
            if text.is_empty() || text.starts_with(['#', ';', '[']) {
                continue;
            }
            let (name, value) = text
                .split_once('=')
                .map(|(name, value)| (self.resolve(name.trim_start_matches("export").trim()), value))
                .filter(|(name, _)| self.names().any(|known| known == name))
                .ok_or_else(|| CredentialsError::Name {
                    line,
                    names: self.names().collect::<Vec<_>>().join(", "),
                })?;
            let value = parse_value(value.trim()).ok_or(CredentialsError::Value { line })?;
            if !value.is_empty()
                && values.insert(name.clone(), value.to_owned()).is_some_and(|former| former != value)
            {
                return Err(CredentialsError::Twice { line, name });
            }
        }
        if !self.logins.iter().any(|login| login.iter().all(|name| values.contains_key(*name))) {
            let logins: Vec<_> = self.logins.iter().map(|login| login.join(" and ")).collect();
            return Err(CredentialsError::Incomplete { logins: logins.join(", or ") });
        }
        Ok(values)
    }

    fn resolve(&self, name: &str) -> String {
        let name = name.to_ascii_uppercase();
        self.aliases.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, known)| (*known).to_owned())
    }

    fn login_names(&self) -> impl Iterator<Item = &'static str> {
        self.logins.iter().copied().flatten().chain(self.additions).copied()
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.login_names().chain(self.settings.iter().copied())
    }
}

/// Takes off quotes and a comment. Nothing is expanded or unescaped.
fn parse_value(text: &str) -> Option<&str> {
    let (value, rest) = match text.chars().next() {
        Some(quote @ ('"' | '\'')) => text[1..].split_once(quote)?,
        _ if text.ends_with(['"', '\'']) && !text.contains(char::is_whitespace) => return None,
        _ => text.split_once(char::is_whitespace).unwrap_or((text, "")),
    };
    let ends = rest.is_empty() || rest.trim_start().starts_with('#');
    (ends && value.bytes().all(|byte| byte.is_ascii_graphic())).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::decode_lossy;

    const PLAIN: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hush/+#=\n";

    #[test]
    fn the_ways_that_people_write_the_file_mean_the_same() {
        let marked = format!("\u{feff}{}", PLAIN.replace('\n', "\r\n"));
        let files: [Vec<u8>; 5] = [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.into(),
            b"# f\xfcr S3\n\nexport AWS_ACCESS_KEY_ID='id' # ours\nexport AWS_SECRET_ACCESS_KEY=\"hush/+#=\""
                .into(),
            "[default]\raws_access_key_id = id \raws_secret_access_key\t=\thush/+#=".into(),
            format!("{PLAIN}AWS_SESSION_TOKEN=\n").into(),
        ];
        for file in files {
            assert_eq!(
                AWS.parse(&decode_lossy(&file)).unwrap().into_values().collect::<Vec<_>>(),
                ["id", "hush/+#="]
            );
        }
    }

    #[test]
    fn a_mistake_is_named_without_quoting_the_file() {
        for (text, expected) in [
            ("", "the file must set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            ("AWS_ACCESS_KEY_ID=hush", "the file must set"),
            ("\nhush==", "line 2 is not NAME=value"),
            ("AWS_ACCESS_KEY_ID=\"hush", "the value in line 1"),
            ("AWS_ACCESS_KEY_ID=hush\"", "the value in line 1"),
            ("AWS_ACCESS_KEY_ID=“hush”", "the value in line 1"),
            ("AWS_ACCESS_KEY_ID=hush hush", "the value in line 1"),
            ("AWS_ACCESS_KEY_ID=a\nAWS_ACCESS_KEY_ID=hush", "line 2 sets AWS_ACCESS_KEY_ID"),
            ("[a]\nAWS_ACCESS_KEY_ID=hush\n[b]", "line 3 begins a second profile"),
        ] {
            let error = AWS.parse(text).unwrap_err().to_string();

            assert!(error.starts_with(expected) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn the_login_of_a_file_replaces_all_of_that_in_the_environment() {
        let environment = [("AWS_SESSION_TOKEN", "other"), ("AWS_REGION", "north\n"), ("TOKEN", "foreign")];
        let environment = environment.into_iter().map(|(name, value)| (name.into(), value.into()));

        let settings = AWS.combine(environment, Some(PLAIN)).unwrap();

        assert_eq!(settings.into_values().collect::<Vec<_>>(), ["id", "north", "hush/+#="]);
    }
}

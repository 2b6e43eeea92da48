//! The syntax of mosquitto.conf, including `include_dir`.

use crate::{ImportError, Malformed};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};
use tidemill_contract::input_file;

/// One option. Errors and notes do not quote its value, because it may be a password.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) file: PathBuf,
    pub(super) number: usize,
    pub(super) name: String,
    /// The rest of the line. It is not empty.
    pub(super) value: String,
    /// The index among the options of all files.
    position: usize,
}

impl Line {
    /// The first word of the value. Mosquitto ignores the text after a number, a boolean or a keyword.
    pub(super) fn word(&self) -> &str {
        split_word(&self.value).0
    }

    pub(super) fn boolean(&self) -> Result<bool, ImportError> {
        match self.word() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(self.error("expected true or false")),
        }
    }

    /// A negative number means "no limit" in Mosquitto, and becomes 0.
    pub(super) fn count(&self) -> Result<u64, ImportError> {
        let number: i64 = self.word().parse().map_err(|_| self.error("expected an integer"))?;
        Ok(u64::try_from(number).unwrap_or(0))
    }

    pub(super) fn error(&self, reason: &str) -> ImportError {
        malformed(&self.file, self.number, format!("{}: {reason}", self.name))
    }
}

/// The differences from Mosquitto.
#[derive(Default)]
pub(super) struct Notes(Vec<Note>);

struct Note {
    /// False if a whole listener, connection or route is omitted.
    is_minor: bool,
    line: Line,
    text: String,
}

impl Notes {
    pub(super) fn add(&mut self, line: &Line, text: impl std::fmt::Display) {
        self.0.push(Note { is_minor: true, line: line.clone(), text: text.to_string() });
    }

    /// Reports an omitted listener, connection or route.
    pub(super) fn add_major(&mut self, line: &Line, text: impl std::fmt::Display) {
        self.0.push(Note { is_minor: false, line: line.clone(), text: text.to_string() });
    }

    /// Lists options that no converter has taken.
    pub(super) fn omit(&mut self, lines: &[Line]) {
        for line in lines {
            self.add(line, format!("omitted: {}", omission_reason(&line.name)));
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Major notes come first. Lines of one file that have the same note share it.
    pub(super) fn into_texts(mut self) -> Vec<String> {
        self.0.sort_by_key(|note| (note.is_minor, note.line.position));
        let mut numbers = BTreeMap::<_, BTreeSet<_>>::new();
        for Note { line, text, .. } in &self.0 {
            numbers.entry((&line.file, &line.name, text)).or_default().insert(line.number);
        }
        let texts = self.0.iter().filter_map(|Note { line, text, .. }| {
            let numbers = numbers.remove(&(&line.file, &line.name, text))?;
            let noun = if numbers.len() == 1 { "line" } else { "lines" };
            let numbers = numbers.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
            Some(format!("{}, {noun} {numbers}: {}: {text}", line.file.display(), line.name))
        });
        texts.collect()
    }
}

fn omission_reason(name: &str) -> &'static str {
    match name {
        "user" | "pid_file" => "set it in the service manager",
        "autosave_interval" | "autosave_on_changes" => {
            "the broker stores each message before it acknowledges it"
        }
        "queue_qos0_messages" => "QoS 0 messages are not queued for offline clients",
        "retain_available" | "max_qos" | "maximum_qos" => {
            "to restrict QoS or retained messages, add an ACL rule"
        }
        "memory_limit" => "see limits.memoryBytes, which applies to the whole process",
        "http_dir" => "the broker does not serve files",
        "ciphers" | "ciphers_tls1.3" | "dhparamfile" => {
            "only AEAD cipher suites with forward secrecy are enabled; tls.library: openssl adds older ones"
        }
        _ if name.starts_with("log_") || name == "connection_messages" => {
            "the broker logs to standard error, and TIDEMILL_LOG sets the level"
        }
        _ => "there is no equivalent setting",
    }
}

/// Removes an option from `lines`, and returns the last line that sets it.
pub(super) fn take(lines: &mut Vec<Line>, name: &str, notes: &mut Notes) -> Option<Line> {
    let mut found: Vec<_> = lines.extract_if(.., |line| line.name == name).collect();
    let last = found.pop()?;
    for line in &found {
        notes.add(line, "omitted: a later line sets the option again");
    }
    Some(last)
}

/// Returns the options in the order in which Mosquitto loads them.
pub(super) fn read(file: &Path, notes: &mut Notes) -> Result<Vec<Line>, ImportError> {
    let mut lines = Vec::new();
    for line in read_file(file)? {
        if line.name != "include_dir" {
            lines.push(line);
            continue;
        }
        let unreadable = |error| {
            line.error(&format!("cannot read {}: {error}; correct the path or remove the line", line.value))
        };
        for included in list_directory(Path::new(&line.value)).map_err(unreadable)? {
            lines.extend(read_file(&included)?);
        }
    }
    lines.iter_mut().enumerate().for_each(|(position, line)| line.position = position);
    for nested in lines.extract_if(.., |line| line.name == "include_dir") {
        notes.add(&nested, "omitted: Mosquitto ignores this option in an included file");
    }
    Ok(lines)
}

fn list_directory(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
    // The order is alphabetical, with each uppercase letter before its lowercase letter.
    files.sort_by_cached_key(|file| {
        file.to_string_lossy().bytes().map(|byte| (byte.to_ascii_uppercase(), byte)).collect::<Vec<_>>()
    });
    Ok(files)
}

fn read_file(file: &Path) -> Result<Vec<Line>, ImportError> {
    let bytes = input_file::read_once(file, input_file::SMALL)
        .map_err(|error| ImportError::Read(file.to_owned(), error))?;
    let text =
        tidemill_contract::text::decode(&bytes).map_err(|error| malformed(file, error.line, error.reason))?;
    let parse = |(number, text)| {
        let (name, value) = split_word(text);
        // Plugins define the names of their own options.
        let fixed_part = name.split("_opt_").next().unwrap_or_default();
        if value.is_empty()
            || !fixed_part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.'))
        {
            return Err(malformed(file, number, "expected a lowercase option name, a space and a value"));
        }
        if value.contains("${env:") && name != "topic" && !name.ends_with("password") {
            return Err(malformed(
                file,
                number,
                "the broker would expand ${env:...} in this value; replace it",
            ));
        }
        Ok(Line {
            file: file.to_owned(),
            number,
            name: name.to_owned(),
            value: value.to_owned(),
            position: 0,
        })
    };
    let lines = (1..).zip(text.lines().map(|line| line.trim_start().trim_ascii_end()));
    lines.filter(|(_, text)| !text.is_empty() && !text.starts_with('#')).map(parse).collect()
}

/// Returns the first word and the remaining text.
pub(super) fn split_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).map_or((text, ""), |(word, rest)| (word, rest.trim_ascii_start()))
}

/// The words before a comment.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split_ascii_whitespace().take_while(|word| !word.starts_with('#'))
}

fn malformed(file: &Path, line: usize, reason: impl Into<String>) -> ImportError {
    ImportError::Malformed(file.to_owned(), Malformed::at_line(line, reason))
}

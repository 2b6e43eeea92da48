//! Reads the sources of the workspace, and which modules they name.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The modules in `crate::…` paths, including those in groups.
pub(crate) fn modules_named(code: &str) -> BTreeSet<String> {
    named_after(code, "crate::")
}

/// The submodules of `module` in `crate::<module>::…` paths, including those in groups.
pub(crate) fn rooms_named(code: &str, module: &str) -> BTreeSet<String> {
    named_after(code, &format!("crate::{module}::"))
}

fn named_after(code: &str, path: &str) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    for (at, _) in code.match_indices(path) {
        let rest = &code[at + path.len()..];
        match rest.strip_prefix('{') {
            Some(group) => named.extend(group_members(group)),
            None => named.extend(identifier(rest)),
        }
    }
    named
}

/// The first identifier of each member of `a::b, c::{d, e}, f}`.
fn group_members(group: &str) -> Vec<String> {
    let mut depth = 0_usize;
    let mut members = vec![String::new()];
    for character in group.chars() {
        match character {
            '}' if depth == 0 => break,
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => members.push(String::new()),
            _ => {}
        }
        if depth == 0 && character != ',' {
            members.last_mut().unwrap().push(character);
        }
    }
    members.iter().filter_map(|member| identifier(member.trim())).collect()
}

fn identifier(text: &str) -> Option<String> {
    let name: String =
        text.chars().take_while(|character| character.is_ascii_alphanumeric() || *character == '_').collect();
    // An upper-case letter starts an item of the root, a lower-case letter a module or a macro.
    let is_macro = text[name.len()..].starts_with('!');
    (name.starts_with(|first: char| first.is_ascii_lowercase()) && !is_macro).then_some(name)
}

/// The file up to its inline test module.
pub(crate) fn without_tests(text: &str) -> &str {
    text.find("#[cfg(test)]\nmod tests {").map_or(text, |end| &text[..end])
}

/// The file without its tests and line comments.
pub(crate) fn code_of(text: &str) -> String {
    let mut code = String::new();
    for line in without_tests(text).lines() {
        code.push_str(line.split("//").next().unwrap_or_default());
        code.push('\n');
    }
    code
}

/// `broker/mqtt/server/src/router/live.rs` -> `router`.
pub(crate) fn module_of(path: &str) -> String {
    let inner = path.trim_start_matches("broker/mqtt/server/src/");
    inner.split(['/', '.']).next().unwrap_or_default().to_owned()
}

/// `operator/src/controller/build/leases.rs` -> `build`; `None` for tests and for files outside the controller.
pub(crate) fn controller_module_of(path: &str) -> Option<&str> {
    let is_test = path.ends_with("/tests.rs") || path.contains("/tests/") || path.ends_with("/fixtures.rs");
    let inner = path.strip_prefix("operator/src/")?;
    let module = match inner.strip_prefix("controller/") {
        Some(inner) => inner.split(['/', '.']).next()?,
        None => inner.split(['/', '.']).next().filter(|module| *module == "clients")?,
    };
    (!is_test).then_some(module)
}

/// The names in the `[dependencies]` of the crate in `directory`.
pub(crate) fn dependencies(directory: &str) -> Vec<String> {
    let manifest = std::fs::read_to_string(root().join(directory).join("Cargo.toml")).unwrap();
    let section = manifest.split("[dependencies]").nth(1).unwrap().split("\n[").next().unwrap();
    let names = section.lines().filter_map(|line| line.split(['.', ' ', '=']).next());
    names.filter(|name| !name.is_empty() && !name.starts_with('#')).map(str::to_owned).collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

pub(crate) fn all_sources() -> Vec<(String, String)> {
    ["broker/", "operator/src/", "cli/", "crds/src/", "e2e/", "load/"]
        .iter()
        .flat_map(|folder| sources(folder))
        .collect()
}

/// Rust files below `folder`, with paths relative to the repository.
pub(crate) fn sources(folder: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut folders = vec![root().join(folder)];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let relative = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
                // This file contains all the forbidden words.
                if !relative.ends_with("import_rules/main.rs") {
                    found.push((relative, std::fs::read_to_string(&path).unwrap()));
                }
            }
        }
    }
    assert!(!found.is_empty(), "no sources below {folder}");
    found
}

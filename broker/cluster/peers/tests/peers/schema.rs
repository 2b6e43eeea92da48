//! Compares `proto/peer.proto` with the `#[prost]` attributes in the sources.
//!
//! Both are reduced to lines such as `Hello: repeated string capabilities = 13` and `Frame.body: Ping ping = 9`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidemill_cluster::wire::method::Method;

const PROTO: &str = include_str!("../../proto/peer.proto");

#[test]
fn the_proto_file_describes_the_same_messages_as_the_sources() {
    let in_sources = source_lines(&read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")));
    let in_proto = proto_lines();

    let only_in_sources: Vec<_> = in_sources.difference(&in_proto).collect();
    let only_in_proto: Vec<_> = in_proto.difference(&in_sources).collect();
    assert!(in_sources.contains("Frame.body: Ping ping = 9"), "the sources were not parsed");
    assert!(
        only_in_sources.is_empty() && only_in_proto.is_empty(),
        "only in the sources: {only_in_sources:#?}\nonly in peer.proto: {only_in_proto:#?}"
    );
}

#[test]
fn the_proto_file_lists_every_method() {
    for method in Method::ALL {
        assert!(PROTO.contains(&format!("//   {} ", method.name)), "{}", method.name);
    }
}

fn without_comments(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(|line| line.split("//").next().unwrap().trim())
}

fn proto_lines() -> BTreeSet<String> {
    let (mut lines, mut scope) = (BTreeSet::new(), Vec::new());
    for line in without_comments(PROTO) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["" | "syntax" | "package" | "reserved", ..] => {}
            ["message", name, "{}"] => lines.extend([name.to_owned()]),
            ["message", name, "{"] => {
                lines.insert(name.to_owned());
                scope.push(name);
            }
            ["oneof", name, "{"] => scope.push(name),
            ["}"] => scope.truncate(scope.len() - 1),
            _ => lines.extend([format!("{}: {}", scope.join("."), line.trim_end_matches(';'))]),
        }
    }
    lines
}

fn read_sources(path: &Path) -> String {
    if path.is_dir() {
        return path.read_dir().unwrap().map(|entry| read_sources(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    without_comments(&std::fs::read_to_string(path).unwrap()).collect::<Vec<_>>().join(" ")
}

/// The content of a `#[prost]` attribute, and the field or variant after it.
type Member<'a> = (&'a str, &'a str);

/// The members of each type that derives `derived`.
fn types_deriving<'a>(sources: &'a str, derived: &str) -> BTreeMap<&'a str, Vec<Member<'a>>> {
    let mut types = BTreeMap::new();
    for item in sources.split("#[derive(").skip(1) {
        let (derives, rest) = item.split_once(")]").unwrap();
        if !derives.contains(derived) {
            continue;
        }
        let (head, body) = rest.split('}').next().unwrap().split_once('{').unwrap();
        let name = head.split_whitespace().next_back().unwrap();
        let members: Vec<_> =
            body.split("#[prost(").skip(1).map(|member| member.split_once(")]").unwrap()).collect();
        assert!(types.insert(name, members).is_none(), "two types are named {name}");
    }
    types
}

fn source_lines(sources: &str) -> BTreeSet<String> {
    let oneofs = types_deriving(sources, "Oneof");
    let mut lines = BTreeSet::new();
    for (message, fields) in types_deriving(sources, "Message") {
        lines.insert(message.to_owned());
        for (attribute, field) in fields {
            let (name, rust_type) = field.split_once(':').unwrap();
            let name = name.split_whitespace().next_back().unwrap();
            if !attribute.contains("oneof") {
                lines.insert(format!("{message}: {}", declaration(attribute, rust_type, name)));
                continue;
            }
            let variants = &oneofs[attribute.split('"').nth(1).unwrap()];
            // prost skips a variant whose tag is missing from the list of the field.
            let listed: BTreeSet<_> = tags(attribute).split(',').map(str::trim).collect();
            let declared: BTreeSet<_> = variants.iter().map(|(attribute, _)| tags(attribute)).collect();
            assert_eq!(listed, declared, "the tags of {message}.{name}");
            for (attribute, variant) in variants {
                let (variant, rust_type) = variant.trim().split_once('(').unwrap();
                let declaration = declaration(attribute, rust_type, &snake_case(variant));
                lines.insert(format!("{message}.{name}: {declaration}"));
            }
        }
    }
    lines
}

/// The last quoted text of an attribute.
fn tags(attribute: &str) -> &str {
    attribute.rsplit('"').nth(1).unwrap()
}

/// A field as proto3 declares it.
fn declaration(attribute: &str, rust_type: &str, name: &str) -> String {
    let kind = words(attribute).next().unwrap();
    let proto_type = if kind == "message" { words(rust_type).next_back().unwrap() } else { kind };
    let label = if attribute.contains("repeated") {
        "repeated "
    } else if attribute.contains("optional") && kind != "message" {
        "optional "
    } else {
        ""
    };
    format!("{label}{proto_type} {name} = {}", tags(attribute))
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty())
}

fn snake_case(name: &str) -> String {
    let mut result = String::new();
    for character in name.chars() {
        if character.is_uppercase() && !result.is_empty() {
            result.push('_');
        }
        result.push(character.to_ascii_lowercase());
    }
    result
}

//! Generates `src/wire/generated.rs` from `proto/peer.proto`, and compares it with the checked-in file.
//! `TIDEMILL_UPDATE_GOLDEN=1` rewrites the file.

use prost_build::{Config, Module};
use std::fs;
use std::path::Path;
use tidemill_cluster::wire::method::Method;

const PROTO: &str = include_str!("../../proto/peer.proto");
const UPDATE: &str = "TIDEMILL_UPDATE_GOLDEN=1 cargo test --workspace --test peers schema";

/// A `bytes` field with one of these names is a slice of the read buffer. Any other is copied into a `Vec`.
const ZERO_COPY_FIELDS: [&str; 6] = ["body", "content", "message", "record", "records", "will"];

fn generate(directory: &Path) -> String {
    let file = protox::compile(["peer.proto"], [directory]).unwrap().file.pop().unwrap();
    let module = Module::from_protobuf_package_name(file.package());
    let modules = Config::new()
        .bytes(ZERO_COPY_FIELDS)
        // A grant is much larger than the other outcomes.
        .boxed("OwnerResponse.outcome.attached")
        .generate(vec![(module.clone(), file)])
        .unwrap();
    format!("// Do not edit. Change proto/peer.proto and run: {UPDATE}\n{}", modules[&module])
}

#[test]
fn the_checked_in_messages_are_generated_from_the_proto_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (path, generated) = (root.join("src/wire/generated.rs"), generate(&root.join("proto")));
    if std::env::var_os("TIDEMILL_UPDATE_GOLDEN").is_some() {
        fs::write(&path, &generated).unwrap();
    }

    assert!(fs::read_to_string(&path).unwrap() == generated, "{} is outdated; run: {UPDATE}", path.display());
}

#[test]
fn the_proto_file_lists_every_method() {
    for method in Method::ALL {
        assert!(PROTO.contains(&format!("//   {} ", method.name)), "{}", method.name);
    }
}

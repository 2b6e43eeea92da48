//! Checks the dependency rules of ARCHITECTURE.md in the sources: imports point one way, each foreign crate has one
//! room, code that decides cannot act, and files stay small enough to read.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod sources;

use sources::{
    all_sources, code_of, controller_module_of, module_of, modules_named, names_crate, rooms_named, root,
    sources,
};
use std::collections::BTreeSet;

/// Which modules of the broker each module may import, from the top layer down. `contract`, `codec` and `core` are
/// separate crates.
const MODULES: &[(&str, &[&str])] = &[
    ("main", &["access_command", "app", "assembly", "clock", "config_file", "log_command", "memory"]),
    (
        "assembly",
        &[
            "admin",
            "app",
            "clock",
            "cluster",
            "config_file",
            "format",
            "log",
            "mailbox",
            "metrics",
            "owner",
            "registry",
            "router",
            "sockets",
            "streams",
            "sys",
            "tick",
        ],
    ),
    (
        "app",
        &[
            "access",
            "admin",
            "cluster",
            "connection",
            "format",
            "http",
            "listener",
            "log",
            "metrics",
            "owner",
            "registry",
            "reload",
            "router",
            "streams",
            "sys",
            "tick",
        ],
    ),
    ("config_file", &["yaml"]),
    ("access_command", &["access", "reload"]),
    ("log_command", &["log"]),
    (
        "admin",
        &["admission", "cluster", "format", "http", "metrics", "reload", "router", "sockets", "streams"],
    ),
    ("http", &["access", "clock", "connection", "mailbox", "streams"]),
    ("sys", &["metrics", "router"]),
    (
        "listener",
        &["access", "background", "clock", "connection", "http", "metrics", "reload", "sockets", "transport"],
    ),
    (
        "connection",
        &[
            "access",
            "cluster",
            "mailbox",
            "metrics",
            "owner",
            "registry",
            "router",
            "streams",
            "tick",
            "transport",
        ],
    ),
    ("router", &["cluster", "log", "mailbox", "metrics"]),
    ("streams", &["cluster", "format", "log", "mailbox", "owner", "reload", "router", "yaml"]),
    ("registry", &["mailbox", "metrics", "owner"]),
    ("mailbox", &["access", "clock", "metrics", "transport"]),
    ("access", &["background", "clock", "metrics", "reload", "transport", "yaml"]),
    ("transport", &["reload"]),
    ("reload", &["log", "metrics"]),
    // These two may import each other, but only as CONTRACTS allows.
    ("owner", &["cluster", "format", "log", "tick"]),
    ("cluster", &["admission", "clock", "format", "owner", "tick"]),
    ("log", &["clock", "format"]),
    ("format", &[]),
    ("metrics", &[]),
    ("admission", &[]),
    ("clock", &[]),
    ("background", &[]),
    ("sockets", &[]),
    ("yaml", &[]),
    ("memory", &[]),
    ("tick", &[]),
];

/// `(module, other)`: `module` may import the traits and values in the root of `other`, but nothing from its
/// submodules.
const CONTRACTS: &[(&str, &str)] = &[("owner", "cluster"), ("cluster", "owner")];

/// The modules of the operator's controller, from the top layer down, with the clients of other services. Each may
/// import only those below it.
const CONTROLLER: &[&str] = &[
    "unserved",
    "reconcile",
    "status",
    "apply",
    "build",
    "plan",
    "streams",
    "users",
    "ownership",
    "dereference",
    "clients",
    "certificates",
    "topics",
    "membership",
    "trigger",
    "names",
    "platform",
    "validate",
    "pod",
    "rules",
    "broker_config",
];

/// Crates that only some files may import.
const ROOMS: &[(&str, &[&str])] = &[
    ("rmqtt_codec", &["broker/codec/"]),
    ("rdkafka", &["broker/kafka/", "broker/src/log/kafka", "e2e/"]),
    ("kube", &["broker/src/cluster/lease", "operator/", "crds/", "e2e/"]),
    ("k8s_openapi", &["broker/src/cluster/lease", "operator/", "crds/", "e2e/"]),
    ("fjall", &["broker/src/log/embedded"]),
    ("parquet", &["broker/archive/src/segment"]),
    ("object_store", &["broker/archive/src/store"]),
];

/// `(files, words)`: these files must not contain these words, because the files are pure or the work belongs to another
/// room.
const FORBIDDEN: &[(&str, &[&str])] = &[
    // It must use the clients that tidemill-kafka configures.
    ("broker/src/log/kafka", &["ClientConfig", "AdminClient"]),
    (
        "broker/access/src/",
        &["tokio", "Instant", "SystemTime", "std::fs", "std::env", "std::thread", "rand::"],
    ),
    (
        "broker/core/src/",
        &[
            "tokio",
            "std::time::Instant",
            "Instant::now",
            "SystemTime",
            "std::fs",
            "std::net",
            "std::env",
            "std::thread",
            "rand::",
        ],
    ),
    (
        "operator/src/controller/plan",
        &[
            "kube::",
            "tokio",
            "std::fs",
            "std::net",
            "rdkafka",
            "tidemill_kafka",
            "SystemTime",
            "Instant::now",
        ],
    ),
    (
        "operator/src/controller/build",
        &[
            "kube::Client",
            "kube::api",
            "tokio",
            "std::fs",
            "std::net",
            "rdkafka",
            "tidemill_kafka",
            "SystemTime",
            "Instant::now",
        ],
    ),
    (
        "operator/src/controller/broker_config",
        &[
            "kube::",
            "tokio",
            "std::fs",
            "std::net",
            "rdkafka",
            "tidemill_kafka",
            "SystemTime",
            "Instant::now",
        ],
    ),
    (
        "operator/src/controller/validate",
        &["kube::Client", "kube::api", "tokio", "std::fs", "std::net", "rdkafka", "tidemill_kafka"],
    ),
];

/// Dependencies that `core` may have.
const CORE_DEPENDENCIES: &[&str] =
    &["arcstr", "base64", "bytes", "bytestring", "crc32c", "thiserror", "xxhash-rust"];

/// The only file that may allow itself unsafe code.
const UNSAFE: &str = "broker/kafka/src/native.rs";

const LINES_MAX: usize = 400;

#[test]
fn imports_between_the_brokers_modules_point_one_way() {
    let mut broken = Vec::new();
    for (path, text) in sources("broker/src/") {
        let module = module_of(&path);
        if module == "lib" {
            continue;
        }
        let Some((_, allowed)) = MODULES.iter().find(|(name, _)| *name == module) else {
            broken.push(format!("{path}: module '{module}' has no rule"));
            continue;
        };
        for named in modules_named(&code_of(&text)) {
            if named != module && !allowed.contains(&named.as_str()) {
                broken.push(format!("{path}: {module} must not name {named}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn owner_and_cluster_know_each_other_by_contract_only() {
    let mut broken = Vec::new();
    for (path, text) in sources("broker/src/") {
        let module = module_of(&path);
        for (_, other) in CONTRACTS.iter().filter(|(from, _)| *from == module) {
            for room in rooms_named(&code_of(&text), other) {
                broken.push(format!("{path}: {module} must not name {other}::{room}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn imports_between_the_modules_of_the_operators_controller_point_one_way() {
    let mut broken = Vec::new();
    for (path, text) in sources("operator/src/") {
        let Some(module) = controller_module_of(&path) else { continue };
        let Some(place) = CONTROLLER.iter().position(|name| *name == module) else {
            broken.push(format!("{path}: module '{module}' has no place in the order"));
            continue;
        };
        let code = code_of(&text);
        let mut named = rooms_named(&code, "controller");
        named.extend(modules_named(&code).into_iter().filter(|other| other == "clients"));
        for other in named {
            if other != module && !CONTROLLER[place + 1..].contains(&other.as_str()) {
                broken.push(format!("{path}: {module} must not name {other}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn each_foreign_crate_is_named_only_in_its_room() {
    let mut broken = Vec::new();
    for (path, text) in all_sources() {
        for (foreign, rooms) in ROOMS {
            if names_crate(&text, foreign) && !rooms.iter().any(|room| path.starts_with(room)) {
                broken.push(format!("{path} names {foreign}, which belongs to {rooms:?}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn no_file_names_what_belongs_elsewhere() {
    let mut broken = Vec::new();
    for (path, text) in all_sources() {
        let code = code_of(&text);
        for (files, words) in FORBIDDEN {
            if path.starts_with(files) {
                broken.extend(
                    words
                        .iter()
                        .filter(|word| code.contains(**word))
                        .map(|word| format!("{path} names {word}")),
                );
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn one_file_has_unsafe_code() {
    // The lint denies it everywhere else, unless a file turns the lint off.
    let turned_off = |text: &str| code_of(text).contains("unsafe_code");
    let unsafe_files: Vec<_> = all_sources().into_iter().filter(|(_, text)| turned_off(text)).collect();
    let unsafe_files: Vec<_> = unsafe_files.iter().map(|(path, _)| path.as_str()).collect();

    assert_eq!(unsafe_files, [UNSAFE]);
}

#[test]
fn core_depends_on_nothing_that_performs_io() {
    let manifest = std::fs::read_to_string(root().join("broker/core/Cargo.toml")).unwrap();
    let section = manifest.split("[dependencies]").nth(1).unwrap().split("\n[").next().unwrap();
    let dependencies: BTreeSet<_> = section
        .lines()
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !name.is_empty() && !name.starts_with('#'))
        .collect();

    assert_eq!(dependencies, CORE_DEPENDENCIES.iter().copied().collect());
}

#[test]
fn no_source_file_is_longer_than_400_lines_before_its_tests() {
    let long: Vec<_> = all_sources()
        .into_iter()
        .filter(|(path, _)| !path.contains("/tests/") && !path.ends_with("/tests.rs"))
        .map(|(path, text)| (path, text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")).count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .collect();
    assert!(long.is_empty(), "{long:?}");
}

#[test]
fn the_checker_sees_what_it_must_see() {
    let code = "use crate::router::Router;\nuse crate::{log::Log, mailbox};\nfn f() { crate::admin::g(); crate::m!() }";

    assert_eq!(modules_named(code), ["admin", "log", "mailbox", "router"].map(String::from).into());
    assert_eq!(rooms_named("use crate::owner::{HostSide, parts::P};", "owner"), ["parts".to_owned()].into());
    assert_eq!(rooms_named("crate::owner::group::f()", "owner"), ["group".to_owned()].into());
    assert!(rooms_named("use crate::owner::OwnerSide;", "owner").is_empty());
    assert!(names_crate("use kube::Client;", "kube"));
    assert!(names_crate("let x = rdkafka::util::get_rdkafka_version();", "rdkafka"));
    assert!(!names_crate("// kube::Client is elsewhere\nuse minikube::x;", "kube"));
    assert_eq!(code_of("a // std::fs\n#[cfg(test)]\nmod tests { std::fs }"), "a \n");
    assert_eq!(module_of("broker/src/log/kafka/topics.rs"), "log");
    assert_eq!(module_of("broker/src/app.rs"), "app");
    let controller = |path| controller_module_of(path).unwrap_or_default();
    assert_eq!(controller("operator/src/controller/build/leases.rs"), "build");
    assert_eq!(controller("operator/src/clients/authority.rs"), "clients");
    assert_eq!(controller("operator/src/controller/build/tests.rs"), "", "tests may name everything");
}

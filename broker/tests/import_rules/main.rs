//! Checks the rules of ARCHITECTURE.md that neither the compiler nor `deny.toml` can: the layers of modules, the purity
//! of code that decides, log targets and the length of files.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod sources;

use sources::{
    all_sources, code_of, controller_module_of, dependencies, module_of, modules_named, rooms_named, sources,
    without_tests,
};

/// The modules of the server, from the top layer down. Each may import only those below it.
const SERVER: &[&str] = &[
    "listener",
    "sys",
    "otlp",
    "connection",
    "stream_service",
    "router",
    "registry",
    "mailbox",
    "transport",
];

/// The modules of the operator's controller, from the top layer down, with the clients of other services. Each may
/// import only those below it.
const CONTROLLER: &[&str] = &[
    "unserved",
    "reconcile",
    "status",
    "apply",
    "build",
    "bridges",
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

/// The operator's ways to reach the network, files and clocks.
const NO_IO: &[&str] = &[
    "kube::Client",
    "kube::api",
    "tokio",
    "std::fs",
    "std::net",
    "tidemill_kafka",
    "SystemTime",
    "Instant::now",
];

/// I/O, clocks and random numbers.
const IMPURE: &[&str] = &[
    "tokio",
    "std::time::Instant",
    "Instant::now",
    "SystemTime",
    "std::fs",
    "std::net",
    "std::env",
    "std::thread",
    "rand::",
];

/// `(files, words)`: these files must not contain these words, because the files are pure or the work belongs to another
/// crate.
const FORBIDDEN: &[(&str, &[&str])] = &[
    // It must use the clients that tidemill-kafka configures.
    ("broker/stores/kafka/", &["ClientConfig", "AdminClient"]),
    (
        "broker/mqtt/access/src/",
        &["tokio", "Instant", "SystemTime", "std::fs", "std::env", "std::thread", "rand::"],
    ),
    ("broker/base/diagnostics/src/", &["tokio", "Instant", "SystemTime", "std::fs", "std::env"]),
    ("broker/base/core/src/", IMPURE),
    ("broker/cluster/membership/src/", IMPURE),
    ("operator/src/controller/plan", NO_IO),
    ("operator/src/controller/plan", &["kube::"]),
    ("operator/src/controller/broker_config", NO_IO),
    ("operator/src/controller/broker_config", &["kube::"]),
    ("operator/src/controller/build", NO_IO),
    ("operator/src/controller/validate", NO_IO),
];

/// Dependencies that `core` may have.
const CORE_DEPENDENCIES: &[&str] =
    &["arcstr", "base64", "bytes", "bytestring", "crc32c", "serde", "thiserror", "xxhash-rust"];

/// The only file of the product that may allow itself unsafe code.
const UNSAFE: &str = "broker/clients/kafka/src/native.rs";

const LINES_MAX: usize = 800;

#[test]
fn the_admin_api_logs_with_its_released_targets() {
    for (path, text) in sources("broker/admin/server/src/") {
        let (code, module) = (code_of(&text), path.trim_start_matches("broker/admin/server/src"));
        let calls = code.matches("tracing::").count();
        let module = module.trim_end_matches("/lib.rs").trim_end_matches(".rs").replace('/', "::");
        let constant = format!("const LOG_TARGET: &str = \"tidemill_broker::admin{module}\";");

        assert_eq!(code.matches("target: LOG_TARGET").count(), calls, "{path}: a log call has no target");
        assert!(calls == 0 || code.contains(&constant), "{path} needs {constant}");
    }
}

#[test]
fn the_crates_below_the_server_log_with_its_target() {
    let crates = ["auth", "metrics", "reload"].map(|name| sources(&format!("broker/mqtt/{name}/src/")));
    for (path, text) in crates.concat() {
        let code = code_of(&text);
        let calls = code.matches("tracing::").count() - code.matches("tracing::field").count();

        assert_eq!(
            code.matches("target: crate::LOG_TARGET").count(),
            calls,
            "{path}: a log call has no target"
        );
    }
}

#[test]
fn imports_between_the_modules_of_the_server_point_one_way() {
    let mut broken = Vec::new();
    for (path, text) in sources("broker/mqtt/server/src/") {
        let module = module_of(&path);
        let Some(place) = SERVER.iter().position(|name| *name == module) else {
            broken.extend((module != "lib").then(|| format!("{path}: module '{module}' has no layer")));
            continue;
        };
        let upwards =
            modules_named(&code_of(&text)).into_iter().filter(|other| !SERVER[place..].contains(&&**other));
        broken.extend(upwards.map(|other| format!("{path}: {module} must not import {other}")));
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
fn no_file_names_what_belongs_elsewhere() {
    let mut broken = Vec::new();
    for (path, text) in all_sources().into_iter().filter(|(path, _)| !path.contains("/tests/")) {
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
fn the_pure_crates_depend_on_nothing_that_performs_io() {
    assert_eq!(dependencies("broker/base/core"), CORE_DEPENDENCIES);
    assert_eq!(
        dependencies("broker/cluster/membership"),
        ["serde", "thiserror", "tidemill-core", "xxhash-rust"]
    );
}

#[test]
fn no_source_file_is_longer_than_800_lines_before_its_tests() {
    let long: Vec<_> = all_sources()
        .into_iter()
        .filter(|(path, _)| !path.contains("/tests/") && !path.ends_with("/tests.rs"))
        .map(|(path, text)| (path, without_tests(&text).lines().count()))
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
    assert_eq!(code_of("a // std::fs\n#[cfg(test)]\nmod tests {\nstd::fs }"), "a \n");
    assert_eq!(code_of("#[cfg(test)]\nmod tests;\nb"), "#[cfg(test)]\nmod tests;\nb\n");
    assert_eq!(module_of("broker/mqtt/server/src/router/shared/group.rs"), "router");
    assert_eq!(module_of("broker/mqtt/server/src/sys.rs"), "sys");
    let controller = |path| controller_module_of(path).unwrap_or_default();
    assert_eq!(controller("operator/src/controller/build/leases.rs"), "build");
    assert_eq!(controller("operator/src/clients/authority.rs"), "clients");
    assert_eq!(controller("operator/src/controller/build/tests.rs"), "", "tests may name everything");
}

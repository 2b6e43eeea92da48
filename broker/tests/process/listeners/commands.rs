//! `passwd`, `check-acl`, `check-config` and `--version`.

use super::site::{Folder, login, user, users};
use crate::steps::Endpoint;
use std::os::unix::fs::PermissionsExt;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn passwd_adds_changes_and_removes_users_and_keeps_the_rest_of_the_file() {
    let folder = Folder::with(&[("users", &format!("# pumps\r\n{}", users(&["anna", "bert", "carl"])))]);
    let runs = [
        ("users anna", "neap tide\r\n"),
        ("users aa:bb", "x"),
        ("users bert --delete", ""),
        ("new anna", "x"),
    ];

    let ends = futures::future::join_all(
        runs.map(async |(words, input)| folder.run(&format!("passwd {words}"), input).await.0),
    );

    assert_eq!(ends.await, [0; 4]);
    assert_eq!(
        [folder.run("passwd users dora", "\n").await.0, folder.run("passwd users dora --delete", "").await.0],
        [1, 1]
    );
    assert!(std::fs::read_to_string(folder.path("users")).unwrap().starts_with("# pumps\nanna:$argon2id$"));
    assert_eq!(folder.path("new").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let site = folder.serve("auth: {passwordFiles: users}").await;
    for (connect, code) in
        [(login("anna", "neap tide"), 0), (login("aa:bb", "x"), 0), (user("carl"), 0), (user("bert"), 0x86)]
    {
        assert_eq!(site.answer(connect).await, code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn check_acl_says_which_rule_decides() {
    let folder = Folder::with(&[
        ("rules", "rules: [{name: lab, deny: all, topics: a/b}]"),
        ("acl", "\npattern write up/%u/%c"),
        ("config", "acl: {files: rules}\nauth: {mosquitto: {aclFile: acl}}"),
    ]);
    for (question, status, told) in [
        ("u c publish up/u/c", 0, "allowed by acl, line 2"),
        ("u c subscribe a/#", 1, "denied by rules, rule 1 (lab)"),
        ("u c read x", 1, "receive x: denied by acl, because no line"),
        ("u c publish a/#", 2, "wildcard"),
    ] {
        let answer = folder.run(&format!("check-acl {question} --config config"), "").await;
        assert!(answer.0 == status && answer.1.contains(told), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn check_config_names_the_key_the_file_and_the_line() {
    let listener = |keys: &str| format!("listeners: [{{name: a, address: '127.0.0.1:1', {keys}}}]");
    for (config, file, told) in [
        ("auth: {passwordFiles: ~/f}", "", "~ is not expanded"),
        ("data: {directory: ~/x}", "", "~ is not expanded"),
        (
            "auth: {passwordFiles: f}",
            "\nanna:secret",
            "auth.passwordFiles: f: line 2: the password is not hashed",
        ),
        ("auth: {passwordFile: f}", "", "unknown field 'auth.passwordFile';"),
        ("auth: {mosquitto: {aclFile: f}}", "topic reed a", "f: line 1: unknown access type"),
        ("acl: {files: f}", "rules:\n- {allow: all, user: a}", "unknown field 'rules[0].user';"),
        ("acl: {files: f}", "rules:\n- {allow: all, users: []}", "the list is empty"),
        ("acl: {files: f}", "rules:\n- allow: all\n  topics: #\n", "rules[0].topics"),
        (
            "acl: {files: f}",
            "rules: [{allow: all, topics: '${user}'}]",
            "rule 1: unknown placeholder ${user}",
        ),
        ("auth: {jwt: {keysFile: f}}", "{}", "expected JWKS or PEM"),
        ("auth: {http: {login: {url: 'http://${username}/'}}}", "", "auth.http.login.url"),
        ("acl: {files: f}", "rules: [{deny: all, topics: a/%u}]", "invalid placeholder"),
        ("acl: {files: f}", "topic a", "use auth.mosquitto.aclFile"),
        ("auth: {jwt: {secretFile: f}}", "-----BEGIN PUBLIC KEY", "put public keys in auth.jwt.keysFile"),
        ("admin: {tokenFile: f}", "short", "shorter than 16 bytes"),
        ("auth: {jwt: {secretFile: f}}", " \n", "the secret is empty"),
        (&listener("protocol: mqtts"), "", "listeners[0].tls: https, mqtts and wss require"),
        (
            &listener("protocol: mqtt, proxyProtocol: true, trustAllProxies: true"),
            "",
            "accepts remote clients without authentication (proxyProtocol is set",
        ),
        (&listener("protocol: ws, trustedProxies: [127.0.0.1]"), "", "(trustedProxies is set"),
        (
            &listener("protocol: mqtt, anonymous: false, ignoreCredentials: true"),
            "",
            "requires anonymous: true",
        ),
        (&listener("protocol: mqtt, tcpKeepAliveSecs: 32768"), "", "must be 0 to 32767"),
        (&listener("protocol: http, tcpKeepAliveSecs: 1"), "", "requires the protocol mqtt"),
    ] {
        let answer = Folder::with(&[("config", config), ("f", file)]).run("check-config config", "").await;
        assert!(answer.0 == 1 && answer.1.contains(told), "{config}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_version_line_has_the_name_the_version_and_the_commit() {
    let git_succeeds = |arguments: &[&str]| {
        let output = std::process::Command::new("git").args(arguments).output();
        output.is_ok_and(|output| output.status.success())
    };

    let (status, line) = Folder::with(&[]).run("--version", "").await;

    assert_eq!(status, 0);
    let rest = line.strip_prefix(concat!("tidemill-broker ", env!("CARGO_PKG_VERSION"), " ("));
    let commit = rest.and_then(|rest| rest.strip_suffix(")\n")).unwrap_or_else(|| panic!("{line}"));
    if let Some(given) = option_env!("TIDEMILL_COMMIT").filter(|given| !given.is_empty()) {
        assert_eq!(commit, given);
    } else if git_succeeds(&["ls-files", "--error-unmatch", "Cargo.toml"]) {
        // HEAD may have moved since the build.
        assert!(git_succeeds(&["cat-file", "commit", commit]), "{line}");
    } else {
        assert_eq!(commit, "unknown");
    }
}

//! Output and prompts of the CLI on a pseudo-terminal, which `script` of util-linux provides.

use crate::standalone::standalone_cli::{Site, exit_code, expect};
use serde_json::json;
use std::process::Stdio;
use tidemill_e2e::environment::binary;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

fn on_terminal(site: &Site, arguments: &str) -> Command {
    let mut command = site.program("script".as_ref());
    command.args(["--quiet", "--return", "--command", &format!("exec \"$CLI\" {arguments}"), "/dev/null"]);
    command.env("CLI", binary("tidemill").unwrap()).env("TERM", "xterm");
    command
}

#[tokio::test]
async fn colour_and_progress_appear_only_on_a_terminal() {
    let site = Site::start(json!({})).await;
    expect(&mut on_terminal(&site, "status"), 0, "\x1b[32mhealthy\x1b[0m").await;
    expect(&mut on_terminal(&site, "report"), 0, "Collecting cluster/findings.json").await;
    expect(&mut on_terminal(&site, "top -c1 -i10ms"), 0, "\x1b[H\x1b[J").await;
    for plain in [
        on_terminal(&site, "status").env("NO_COLOR", "1"),
        &mut site.cli("status"),
        &mut site.cli("top -c1 -i10ms"),
    ] {
        assert!(!expect(plain, 0, "BROKER").await.contains(&0x1b));
    }
}

#[tokio::test]
async fn control_characters_from_clients_do_not_reach_the_terminal() {
    let site = Site::start(json!({})).await;
    let trace = site.json("trace --filter # --payloads --detach").await;
    let mut client = site.client("温度\u{202e}", false).await;
    client.publish("t", "\x1b]0;title\x07\u{9b}2J\u{202e}".as_bytes(), 1, true).await.unwrap();
    for (arguments, code) in [
        ("clients", 0),
        ("sessions -o json", 0),
        ("retained show t", 0),
        ("retained show t --raw", 0),
        ("retained show t -o json", 0),
        ("why 温度\u{202e} t", 6),
        ("clients \u{202e}", 2),
        ("bridges show \u{202e}", 5),
        (&format!("trace show {}", trace["id"]), 0),
    ] {
        let text = String::from_utf8(expect(&mut on_terminal(&site, arguments), code, "202e").await).unwrap();
        assert!(
            !text.contains(['\u{202e}', '\u{9b}', '\x07']) && !text.contains("\x1b]"),
            "{arguments}: {text:?}"
        );
    }
}

#[tokio::test]
async fn a_deletion_asks_for_confirmation() {
    let site = Site::start(json!({})).await;
    site.expect("pub t x --retain", 0, "Published").await;
    for (answer, deletion, lookup) in [("\n", 1, 0), ("y\n", 0, 5)] {
        let mut child = on_terminal(&site, "retained delete t").stdin(Stdio::piped()).spawn().unwrap();
        let mut keyboard = child.stdin.take().unwrap();
        keyboard.write_all(answer.as_bytes()).await.unwrap();
        assert_eq!(exit_code(&mut child).await, Some(deletion));
        site.expect("retained show t", lookup, "").await;
    }
}

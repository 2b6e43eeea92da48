//! HTTP bridges to servers that are strict about the length and the type of a body.

use crate::client::publish;
use crate::kafka::kafka_bridges::fixture::{Fixture, send_packet};
use serde_json::json;
use std::time::Duration;
use tidemill_core::packet::PublishPacket;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::required;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::wait::until;

/// Publishes retained `payloads`, and returns the lines that the server has then written to the file `bodies`.
async fn deliver(site: &Site, port: u16, payloads: &[&str]) -> Vec<String> {
    let http = json!({"url": format!("http://{HOST}:{port}/hook.sh")});
    let fixture = Fixture::start(&[json!({"name": "hook", "http": http, "out": [{"filter": "#"}]})]).await;
    let mut client = fixture.client("lamp").await;
    for payload in payloads {
        let packet = PublishPacket { retain: true, ..publish("lamp", payload.as_bytes(), Some(1)) };
        send_packet(&mut client, packet).await;
    }
    let read = async || {
        let lines = Vec::from_iter(std::fs::read_to_string(site.path("bodies"))?.lines().map(str::to_owned));
        Ok((lines.len() >= payloads.len()).then_some(lines))
    };
    until("all bodies", Duration::from_secs(60), read).await.unwrap()
}

#[tokio::test]
async fn lighttpd_accepts_a_cleared_retained_message() {
    let (site, port) = (Site::create().unwrap(), free_port().unwrap());
    site.write("hook.sh", "{ cat; echo; } >> bodies\nprintf 'Status: 204\\r\\n\\r\\n'\n").unwrap();
    let config = format!(
        "server.bind = \"{HOST}\"\nserver.port = {port}\nserver.document-root = \"{}\"\n\
         server.modules = (\"mod_cgi\")\ncgi.assign = (\".sh\" => \"/bin/sh\")\n",
        site.path("")
    );
    site.write("lighttpd.conf", &config).unwrap();
    let _server = site.serve(&mut site.command("lighttpd -D -f lighttpd.conf"), port).await.unwrap();

    assert_eq!(deliver(&site, port, &["ON", "", "OFF"]).await, ["ON", "", "OFF"]);
}

#[tokio::test]
async fn node_red_accepts_a_number() {
    let (site, port) = (Site::create().unwrap(), free_port().unwrap());
    let flow = json!([
        {"id": "tab", "type": "tab"},
        {"id": "in", "x": 0, "y": 0, "z": "tab", "type": "http in", "url": "/hook.sh", "method": "post",
         "wires": [["write"]]},
        {"id": "write", "x": 0, "y": 0, "z": "tab", "type": "file", "filename": site.path("bodies"),
         "filenameType": "str", "appendNewline": true, "overwriteFile": "false", "wires": [["out"]]},
        {"id": "out", "x": 0, "y": 0, "z": "tab", "type": "http response", "wires": []},
    ]);
    site.write("flows.json", &flow.to_string()).unwrap();
    let settings =
        json!({"uiHost": HOST, "uiPort": port, "httpAdminRoot": false, "telemetry": {"enabled": false}});
    site.write("settings.js", &format!("module.exports = {settings}")).unwrap();
    let folder = required("TIDEMILL_E2E_NODE_RED").unwrap();
    let mut command = site.command("node");
    command.arg(folder + "/node_modules/node-red/red.js").args(["--userDir", &site.path(""), "flows.json"]);
    let _server = site.serve(&mut command, port).await.unwrap();

    let payloads = ["on", "21.5", "true", r#"{"t":1}"#, "off"];
    assert_eq!(deliver(&site, port, &payloads).await, payloads);
}

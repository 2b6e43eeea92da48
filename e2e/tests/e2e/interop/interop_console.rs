//! The web console in headless Chromium. The checks are in `e2e/interop/console`.

use serde_json::json;
use tidemill_e2e::site::{HOST, Site, interop_file, output_of};

#[tokio::test]
async fn every_page_and_action_works_in_a_browser_under_load() {
    let site = Site::create().unwrap();
    // The target of the bridge. Its admin API has no token, so it also serves the cross-site check.
    let hub = site.broker(json!({})).await.unwrap();
    let config = json!({
        "admin": {
            "tokenFile": site.write("admin.token", "token-of-the-administrator").unwrap(),
            "readOnlyTokenFile": site.write("read-only.token", "token-of-the-support-team").unwrap(),
        },
        "auth": {"anonymous": true, "storedUsers": true},
        "tenants": [{"name": "plant-a", "quotas": {"connections": 1, "sessions": 50}, "queue": {"ageSecs": 600}}],
        "acl": {"files": interop_file("console/acl.yaml")},
        "streams": [{"name": "orders", "filters": ["orders/#"]}],
        "bridges": [{
            "name": "cloud",
            "mqtt": {"url": format!("mqtt://{HOST}:{}", hub.mqtt().port), "clientId": "plant"},
            "out": [{"filter": "orders/#", "topic": "plant/${topic}"}],
        }],
    });
    let broker = site.broker(config).await.unwrap();

    let mut script = site.script("console/run.js").unwrap();
    let ports = [broker.mqtt(), broker.admin(), hub.admin()].map(|endpoint| endpoint.port.to_string());
    let output = output_of(script.arg(format!("{HOST}.crt")).args(ports)).await;

    let output = output.unwrap_or_else(|error| panic!("{error}\n{}", broker.warnings()));
    assert!(output.ends_with("all checks passed\n"), "{output}");
}

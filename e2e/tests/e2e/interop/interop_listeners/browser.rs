//! MQTT.js and the chat page in headless Chromium.

use serde_json::json;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::site::{HOST, Site, interop_file, output_of};

#[tokio::test]
async fn a_web_page_logs_in_and_talks_over_ws_and_wss_unless_its_origin_is_not_allowed() {
    let site = Site::create().unwrap();
    let [secure, foreign] = [(); 2].map(|()| free_port().unwrap());
    let mut listeners = [site.listener("ws", 0), site.listener("wss", secure), site.listener("ws", foreign)];
    listeners[2]["allowedOrigins"] = json!(["https://app.example"]);
    let auth = json!({"passwordFiles": interop_file("mosquitto/passwords")});
    let broker = site.broker(json!({"listeners": listeners, "auth": auth})).await.unwrap();
    let urls = [("ws", broker.mqtt().port), ("wss", secure), ("ws", foreign)];
    let urls = urls.map(|(scheme, port)| format!("{scheme}://{HOST}:{port}/mqtt"));

    let mut script = site.script("mqttjs/browser.js").unwrap();
    let said = output_of(script.arg(format!("{HOST}.crt")).args(urls)).await.unwrap();

    assert_eq!(said, "echoed\n".repeat(4) + &"closed\n".repeat(2), "{}", broker.log().unwrap());
}

#[tokio::test]
async fn the_chat_page_shows_history_and_news_once_and_as_text() {
    let (site, http) = (Site::create().unwrap(), free_port().unwrap());
    let listeners = [site.listener("ws", 0), site.listener("http", http)];
    let streams = json!([{"name": "chat", "filters": ["chat/#"]}]);
    let broker = site.broker(json!({"listeners": listeners, "streams": streams})).await.unwrap();

    let mut script = site.script("chat.js").unwrap();
    script.arg(format!("{HOST}.crt")).args([broker.mqtt().port, http].map(|port| port.to_string()));

    output_of(&mut script).await.unwrap_or_else(|error| panic!("{error}\n{}", broker.log().unwrap()));
}

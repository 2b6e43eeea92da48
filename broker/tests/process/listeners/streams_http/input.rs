//! What HTTP libraries, browsers and code generators send and expect.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_unix_time_is_a_position_as_a_number_and_as_text() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    site.web().post("messages", "", HI);

    for (ms, count) in [(1_000_000_000_000_u64, 1), (9_000_000_000_000, 0)] {
        for last in [json!(ms), json!(ms.to_string()), json!(ms / 1_000)] {
            let reply = site.web().post("receive?_=17", "", json!({"last": last}));
            assert_eq!(reply.json["messages"].as_array().map(Vec::len), Some(count), "{reply:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn binary_data_that_is_valid_utf8_is_returned_in_base64() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let (zeros, quotes) = (STANDARD.encode([0; 9_000]), "\"\n".repeat(9_000));
    let batch = json!([{"topic": "chat/a", "payloadBase64": zeros}, {"topic": "chat/a", "payload": quotes}]);
    site.web().post("messages", "", batch);

    let messages = site.web().post("receive", "", "").json["messages"].take();

    assert!(messages[0]["payloadBase64"] == zeros && messages[0]["payload"].is_null());
    assert!(messages[1]["payload"] == quotes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn responses_are_compressed_on_request_and_compressed_requests_get_415() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    site.web().post("messages", "content-encoding: utf-8\r\n", format!("[{}]", [HI; 50].join(",")));

    for (accepted, is_compressed) in
        [("br, GZIP", true), ("gzip; q=0.5", true), ("gzip;q=0", false), ("br", false)]
    {
        let reply = site.web().post("receive", &format!("accept-encoding: {accepted}\r\n"), "");
        assert_eq!(reply.head.contains("content-encoding: gzip"), is_compressed, "{accepted}");
        assert_eq!(reply.json["messages"][49]["payload"], "hi");
    }
    assert_eq!(site.web().post("messages", "content-encoding: gzip\r\n", "\x1f").status, 415);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_page_may_add_tracing_headers_but_no_client_address() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let preflight = b"OPTIONS /v1/streams/chat/ack HTTP/1.1\r\norigin: http://localhost\r\n\
                      access-control-request-headers: baggage,traceparent,x-forwarded-for\r\n\r\n";

    let reply = site.web().after(preflight).reply();

    assert!(reply.head.contains("idempotency-key, baggage, traceparent\r\n"), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_listener_serves_the_openapi_document_of_its_operations() {
    let site = start(Folder::with(&[("users", &users(&["anna"]))]), "protocol: http", USERS).await;

    let document = site.web().after(b"GET /v1/openapi.json HTTP/1.1\r\n\r\n").reply().json;

    assert_eq!(
        document["components"]["securitySchemes"]["basic"],
        json!({"type": "http", "scheme": "basic"})
    );
    assert_eq!(document["paths"]["/v1/streams/{stream}/ack"]["post"]["operationId"], "ack");
    for path in document["paths"].as_object().unwrap().keys() {
        let verb = path.strip_prefix("/v1/streams/{stream}/").unwrap();
        assert_eq!(site.web().post(verb, "", "").status, 401, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn base64_may_be_wrapped_or_url_safe() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let send =
        |text| site.web().post("messages", "", json!({"topic": "chat/a", "payloadBase64": text})).status;

    assert_eq!(["+/+/\r\n/w==\n", "-_-__w", " / //w=="].map(send), [200, 200, 400]);

    let messages = site.web().post("receive", "", "").json["messages"].take();
    assert_eq!([&messages[0]["payloadBase64"], &messages[1]["payloadBase64"]], ["+/+//w=="; 2]);
}

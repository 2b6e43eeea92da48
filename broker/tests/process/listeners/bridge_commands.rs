//! `check-bridge`, `check-config` and `import mosquitto` with each kind of bridge.

use super::site::{Folder, PASSWORD, Site, users};

const BRIDGES: &str = "
kafka: {bootstrapServers: 'own:9092'}
bridges:
- {name: own, kafka: {}, out: [{filter: a, topic: a}]}
- {name: same, kafka: {bootstrapServers: 'own:9092'}, out: [{filter: a, topic: a}]}
- {name: direct, kafka: {bootstrapServers: 'k:9092'}, out: [{filter: a, topic: a}]}
- {name: buffered, kafka: {bootstrapServers: 'k:9092'}, buffer: {}, out: [{filter: a, topic: a}]}
- {name: reader, kafka: {bootstrapServers: 'k:9092'}, in: [{from: c, topic: 'd/${key}/${header:h}', expiry: 1m}]}
- name: hub
  mqtt: {url: 'mqtt://h', clientId: c}
  out: [{filter: 's/#', topic: 'site/${rest}', qos: 0, paused: true}]
  in: [{filter: 'site/+', topic: 'cmd/${level:2}'}]
";

#[tokio::test]
async fn check_bridge_prints_the_result_of_each_kind_of_route() {
    let folder = Folder::with(&[("config", BRIDGES)]);
    for (arguments, code, expected) in [
        (
            "own --topic a",
            0,
            "route: out[0] (a)\ntopic: a\nkey: \"client\"\nheader: \"mqtt-topic\" = \"a\"\n",
        ),
        (
            "reader --in --topic c --key 7 --header h=x --header h=y",
            0,
            "route: in[0] (c)\ntopic: d/7/y\nqos: 1\nretain: false\nexpiry: 60s\nproperty: \"h\" = \"y\"\n",
        ),
        ("reader --in --topic c", 1, "dead letter: the key of the record is absent"),
        ("reader --topic c", 1, "use --in"),
        ("hub --topic s/1", 0, "route: out[0] (s/#)\npaused: true"),
        ("hub --topic s/1", 0, "topic: site/1\nqos: 0\n"),
        ("hub --in --topic site/1", 0, "route: in[0] (site/+)\ntopic: cmd/1\n"),
        ("hub --in --topic site/1 --key 7", 1, "--key applies only"),
    ] {
        let (status, output) = folder.run(&format!("check-bridge --config config {arguments}"), "").await;
        assert!(status == code && output.contains(expected), "{arguments}: {status}: {output}");
    }
}

#[tokio::test]
async fn check_config_recommends_a_buffer_only_for_direct_writes_to_another_kafka() {
    let (status, output) = Folder::with(&[("config", BRIDGES)]).run("check-config config", "").await;

    assert_eq!((status, output.matches("has no buffer").count()), (0, 1), "{output}");
    assert!(output.contains("bridges[direct] has no buffer"), "{output}");
}

#[tokio::test]
async fn check_config_reports_doubtful_routes_and_missing_buffers() {
    let streams = "revision: 1\nstreams: [{definition: \
                   {name: bridge-b, filters: [$tidemill/buffer], key: clientId, partitions: 1}}]";
    for (name, route, code, warnings, expected) in [
        ("b", "filter: a, key: none", 0, 0, "is valid"),
        ("b", "filter: a, key: '${topic}'", 0, 0, "is valid"),
        ("b", "filter: a, key: north", 0, 1, "out[0].key has no placeholder"),
        ("b", "filter: a/*", 0, 1, "out[0].filter: * is not a wildcard"),
        ("b", "filter: a, decode: {format: protobuf, schema: 'message A {} message B {}'}", 0, 1, "uses A,"),
        ("b", "filter: a, encode: {format: protobuf, schema: 'message A {}'}", 0, 0, "is valid"),
        ("c", "filter: a", 1, 0, "streamsFile does not define the buffer bridge-c"),
    ] {
        let config = format!(
            "streamsFile: streams\nkafka: {{bootstrapServers: 'k:9092'}}\n\
             bridges: [{{name: {name}, kafka: {{}}, buffer: {{}}, out: [{{topic: t, {route}}}]}}]"
        );
        let folder = Folder::with(&[("config", &config), ("streams", streams)]);
        let (status, output) = folder.run("check-config config", "").await;
        assert_eq!((status, output.matches("WARN").count()), (code, warnings), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_password_of_an_imported_bridge_is_checked() {
    let remote = Folder::with(&[("users", &users(&["edge"]))]).serve("auth: {passwordFiles: [users]}").await;
    let conf = format!(
        "connection hub\naddress {}\nusername edge\npassword {PASSWORD}\ntopic a",
        remote.addresses[0]
    );
    let folder = Folder::with(&[("mosquitto.conf", &conf)]);
    folder.write("config", &folder.run("import mosquitto mosquitto.conf --hostname h", "").await.1);
    let expect = async |command: &str, code: i32, part: &str| {
        let (status, output) = folder.run(command, "").await;
        assert!(status == code && output.contains(part), "{command}: {status}: {output}");
    };
    let login = "check-bridge hub --config config --topic a --connect";

    expect("check-config config", 0, "is valid").await;
    expect(login, 0, "login: accepted").await;
    folder.write("bridge-hub.password", "wrong");
    expect(login, 1, "topic: a").await;
    std::fs::remove_file(folder.path("bridge-hub.password")).unwrap();
    expect("check-config config", 1, "bridge-hub.password").await;
}

#[tokio::test]
async fn the_error_for_a_purge_of_a_buffer_identifies_its_bridge() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mqtt = format!("{{url: 'mqtt://{}', clientId: c}}", silent.local_addr().unwrap());
    let config = format!("bridges: [{{name: hub, mqtt: {mqtt}, out: [{{filter: a, topic: a}}]}}]");
    let site = Site::start(&config).await;
    site.until_shown("/v1/streams/bridge-hub/consumers", "buffer of bridge hub").await;

    let response = crate::http::request_with(site.admin, "POST", "/v1/streams/bridge-hub/purge", "{}").await;

    assert!(response.status == 404 && response.json()["title"] == "bridge buffer", "{response:?}");
}

#[tokio::test]
async fn check_config_reports_each_kafka_producer_without_a_warning() {
    let config = "
kafka: {bootstrapServers: 'k:9092'}
bridges:
- {name: chosen, kafka: {producer: librdkafka}, out: [{filter: a, topic: a}]}
- {name: tuned, kafka: {client: {socket.send.buffer.bytes: '65536'}}, out: [{filter: a, topic: a}]}
- {name: once, kafka: {}, buffer: {}, exactlyOnce: {cursorTopic: c}, out: [{filter: a, topic: a}]}
- {name: reader, kafka: {}, in: [{from: b, topic: b}]}
";
    let (status, output) = Folder::with(&[("config", config)]).run("check-config config", "").await;

    assert!(status == 0 && !output.contains("WARN") && !output.contains("reader"), "{output}");
    for expected in [
        "native for the store\n",
        "librdkafka for the bridge chosen\n",
        "librdkafka for the bridge tuned (",
        "socket.send.buffer.bytes",
        "librdkafka for the bridge once (exactlyOnce",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}

use super::{MQTT, load, load_bridge, map};

#[test]
fn the_first_route_whose_condition_holds_applies() {
    let routes = r#"{filter: a, topic: hot, when: "payload.t > 30"},
        {filter: a, topic: all, when: "has(payload.r)", each: payload.r, key: "${item.id}", value: "{'n': item.id, 'c': clientid}"}"#;
    let expect = r#"{out: {topic: a, payload: '{"t": 31}'}, gives: {topic: hot, values: ['{"t":31.0}']}},
        {out: {topic: a, payload: '{"t": 1}'}, gives: {noRoute: true}},
        {out: {topic: a, payload: '{}'}, gives: {deadLetter: true}},
        {out: {topic: a, payload: '{"t": 1, "r": [{"id": 89014103211118510721}, {"id": 2}]}'},
         gives: {topic: all, key: '89014103211118510721', values: ['{"n": 89014103211118510721, "c": "client"}', '{"n": 2, "c": "client"}']}}"#;
    load(routes, expect).unwrap();
    assert!(load(routes, &expect.replace("721, ", "720, ")).unwrap_err().contains("expected the values"));
}

#[test]
fn the_results_of_a_message_are_limited() {
    for (items, expected) in
        [(1_001, "each: the list has more than 1,000 items"), (100, "each: the results exceed 8 MiB")]
    {
        let payload = serde_json::json!({"r": vec![0; items], "s": "x".repeat(100_000)}).to_string();
        assert_eq!(
            map("topic: t, each: payload.r, value: payload.s", "p/1", &payload).unwrap_err().to_string(),
            expected
        );
    }
}

#[test]
fn an_invalid_route_names_its_key() {
    let (kafka, registry) = ("kafka: {}", "kafka: {}, schemaRegistry: {url: 'http://r'}");
    for (target, route, expected) in [
        (kafka, "topic: t, when: 'paylod.t'", "out[0].when: unknown variable paylod"),
        (kafka, "topic: t, value: item", "out[0].value: unknown variable item"),
        (kafka, "topic: t, key: '${item:-x}'", "requires each"),
        (kafka, "topic: t, encode: {subject: s}", "requires schemaRegistry"),
        (kafka, "topic: t, decode: {format: protobuf, schema: 'message {'}", "out[0].decode"),
        (registry, "topic: t, encode: {subject: s}", "requires buffer"),
        (MQTT, "when: retain", "topic: is required"),
        ("http: {url: 'http://${clientid}/'}", "", "the host cannot have placeholders"),
        ("http: {url: 'http://h'}", "headers: {Host: x}", "Host"),
        ("http: {url: 'http://h'}", "topic: t", "does not apply to HTTP"),
    ] {
        let error = load_bridge(&format!("{target}, out: [{{filter: a, {route}}}]")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn values_stay_text_in_urls_and_headers() {
    let bridge = r#"http: {url: 'http://h/${clientid}?t=${topic}', headers: {X: 'a ${property:p:-}'}}, out: [{filter: '#'}], expect: [
        {out: {topic: 'a/b&c=?', clientId: '%2e#', properties: {p: "ü\r\nY: 1"}},
         gives: {topic: 'http://h/%252e%23?t=a%2Fb%26c%3D%3F', headers: {x: 'a %C3%BC%0D%0AY:%201'}}},
        {out: {topic: a, clientId: ..}, gives: {deadLetter: true}},
        {out: {topic: a, clientId: ../x}, gives: {deadLetter: true}}]"#;
    assert_eq!(load_bridge(bridge).err(), None);
}

//! The config in force, for `/v1/config`. Secrets are in files; what people may have put one into anyway is hidden.

use super::AdminState;
use super::route::Route;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use serde_json::{Map, Value};
use std::sync::Arc;
use tidemill_contract::config::Config;

const HIDDEN: &str = "(hidden)";

pub(super) fn routes() -> Vec<Route> {
    let route = Route::new(Method::GET, "/v1/config", show, "config", "Get the effective configuration");
    vec![route.json::<Map<String, Value>>(200, "The keys of the config file, with secrets hidden.")]
}

async fn show(State(state): State<Arc<AdminState>>) -> Json<Value> {
    let mut document =
        serde_json::to_value(without_secrets(&state.parts.config.borrow())).unwrap_or_default();
    (state.brokers().local().parts.hide_variables)(&mut document);
    Json(document)
}

fn without_secrets(config: &Config) -> Config {
    let mut config = config.clone();
    config.limits.maximum_packet_bytes = Some(config.maximum_packet_bytes());
    let budget = tidemill_runtime::memory::budget(config.limits.memory_bytes);
    config.limits.mailbox_messages.get_or_insert(u32::MAX);
    config.limits.mailbox_bytes = Some(config.limits.mailbox_bytes_within(budget));
    config.limits.retained_bytes = Some(config.limits.retained_bytes_within(budget));
    config.limits.publisher_delay_ms = Some(config.limits.publisher_delay_ms());
    let (mut values, mut urls) = (Vec::new(), Vec::new());
    for call in config.auth.http.iter_mut().flat_map(|http| http.login.iter_mut().chain(&mut http.rights)) {
        values.extend(call.headers.values_mut());
        call.body.values_mut().for_each(|value| *value = HIDDEN.into());
        urls.push(&mut call.url);
    }
    urls.extend(config.auth.jwt.as_mut().and_then(|jwt| jwt.jwks_url.as_mut()));
    urls.extend(config.admin.jwt.as_mut().map(|jwt| &mut jwt.jwks_url));
    urls.extend(config.tracing.otlp.as_mut().map(|otlp| &mut otlp.endpoint));
    if let Some(kafka) = &mut config.kafka {
        values.extend(kafka.client.values_mut());
        urls.extend(kafka.sasl.as_mut().and_then(|sasl| sasl.token_endpoint.as_mut()));
    }
    for bridge in &mut config.bridges {
        values.extend(bridge.out.iter_mut().flat_map(|route| route.headers.values_mut()));
        urls.extend(bridge.schema_registry.as_mut().map(|registry| &mut registry.url));
        if let Some(http) = &mut bridge.http {
            values.extend(http.headers.values_mut());
            urls.push(&mut http.url);
            for gives in bridge.expect.iter_mut().map(|case| &mut case.gives) {
                values.extend(gives.headers.values_mut().chain(&mut gives.topic));
            }
        }
        let Some(kafka) = &mut bridge.kafka else { continue };
        values.extend(kafka.client.values_mut());
        urls.extend(kafka.sasl.as_mut().and_then(|sasl| sasl.token_endpoint.as_mut()));
    }
    values.into_iter().for_each(|value| HIDDEN.clone_into(value));
    for url in urls {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let host = rest.split(['/', '?']).next().and_then(|authority| authority.rsplit('@').next());
        *url = format!("{scheme}://{}/{HIDDEN}", host.unwrap_or_default());
    }
    config
}

//! Reads schemas through Confluent's Schema Registry API. It never registers a schema.

use crate::bridge::Plan;
use crate::endpoint::Endpoint;
use crate::pending::BridgeContext;
use reqwest::{Method, Request, Url};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::bridges::{Bridge, HttpEndpoint, SchemaFormat};
use tidemill_mapping::{Registered, SchemaKey, Schemas, url_text};
use tidemill_server::access::web::{Response, ResponseBody};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The latest version of each subject is read this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const REFERENCES_MAX: usize = 64;

struct Registry(Endpoint);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    id: Option<u32>,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// Loads the schemas that the routes need, until the bridge is removed.
pub(crate) async fn run(bridge: Arc<BridgeContext>, mut plans: watch::Receiver<Option<Arc<Plan>>>) {
    loop {
        let Some(plan) = plans.borrow_and_update().clone() else { return };
        tokio::select! {
            () = Box::pin(follow(&bridge, &plan)), if plan.definition.schema_registry.is_some() => {}
            changed = plans.changed() => if changed.is_err() { return },
        }
    }
}

async fn follow(bridge: &BridgeContext, Plan { definition, schemas, .. }: &Plan) {
    let mut registry = Registry(Endpoint::new(definition.schema_registry.clone().unwrap_or_default()));
    let (mut refresh_at, mut retry_at) = (Instant::now(), Instant::now());
    // With the next call, this forgets the errors of the previous routes.
    schemas.expire();
    loop {
        let (now, mut due) = (Instant::now(), Vec::new());
        if now >= refresh_at {
            refresh_at = now + REFRESH_INTERVAL;
            due.extend(subjects(definition).filter(|key| schemas.request(key) == Some(true)));
            schemas.expire();
        }
        let wanted = schemas.wanted().into_iter().filter(|(_, error)| error.is_none() || now >= retry_at);
        for key in wanted.map(|(key, _)| key).chain(due).collect::<Vec<_>>() {
            if let Err(error) = registry.load(&key, schemas).await {
                bridge.monitor.record_error(error);
            }
        }
        if now >= retry_at {
            retry_at = Instant::now() + RETRY_INTERVAL;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Why a schema of the current routes cannot be loaded. A subject of a previous route is reported with its waiting messages.
pub(crate) fn error(plan: &Plan) -> Option<String> {
    let is_current =
        |key: &SchemaKey| matches!(key, SchemaKey::Id(_)) || subjects(&plan.definition).any(|it| it == *key);
    plan.schemas.wanted().into_iter().find_map(|(key, error)| error.filter(|_| is_current(&key)))
}

fn subjects(bridge: &Bridge) -> impl Iterator<Item = SchemaKey> {
    let steps =
        bridge.out.iter().map(|route| &route.encode).chain(bridge.inbound.iter().map(|route| &route.encode));
    steps.flatten().filter_map(SchemaKey::of)
}

/// Loads one schema into `schemas`.
///
/// # Errors
///
/// Why it cannot be loaded.
pub async fn load_schema(registry: &HttpEndpoint, key: &SchemaKey, schemas: &Schemas) -> Result<(), String> {
    Registry(Endpoint::new(registry.clone())).load(key, schemas).await
}

impl Registry {
    async fn load(&mut self, key: &SchemaKey, schemas: &Schemas) -> Result<(), String> {
        let response = self.fetch(key).await;
        schemas.store(key, response.map_err(|cause| format!("{}: {cause}", self.0.settings.origin())))
    }

    async fn fetch(&mut self, key: &SchemaKey) -> Result<Option<Registered>, String> {
        let (path, known_id) = match key {
            SchemaKey::Id(id) => (format!("schemas/ids/{id}"), Some(*id)),
            SchemaKey::Subject { name, version, .. } => (version_path(name, *version), None),
        };
        let Some(Document { id, schema: text, schema_type, references }) = self.document(&path).await? else {
            return Ok(None);
        };
        let format = match schema_type.as_deref() {
            None | Some("AVRO") => SchemaFormat::Avro,
            Some("PROTOBUF") => SchemaFormat::Protobuf,
            Some("JSON") => SchemaFormat::JsonSchema,
            Some(_) => return Ok(None),
        };
        let id = known_id.or(id).ok_or("the response has no schema ID")?;
        Ok(Some(Registered {
            id,
            format,
            text,
            references: self.resolve(references.unwrap_or_default()).await?,
        }))
    }

    /// Stops at the limit. The schema then fails to compile.
    async fn resolve(&mut self, mut open: Vec<Reference>) -> Result<Vec<(String, String)>, String> {
        let mut texts = Vec::new();
        while let Some(Reference { name, subject, version }) =
            open.pop().filter(|_| texts.len() < REFERENCES_MAX)
        {
            if texts.iter().all(|(known, _)| *known != name)
                && let Some(document) =
                    self.document(&version_path(&subject, version.try_into().ok())).await?
            {
                open.extend(document.references.unwrap_or_default());
                texts.push((name, document.schema));
            }
        }
        Ok(texts)
    }

    async fn document(&mut self, path: &str) -> Result<Option<Document>, String> {
        const WRONG_URL: &str =
            "the response is not from a Schema Registry; check the path of schemaRegistry.url";
        let Response { status, body, .. } = self.get(path).await?;
        match status {
            200 => serde_json::from_slice(&body).map(Some).map_err(|_| WRONG_URL.to_owned()),
            // A wrong URL or a proxy also gives this status, and must not cause dead letters.
            404 => {
                let error: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let is_registry = matches!(error["error_code"].as_u64(), Some(40_401..=40_403));
                if is_registry { Ok(None) } else { Err(WRONG_URL.to_owned()) }
            }
            _ => Err(format!("HTTP status {status}")),
        }
    }

    async fn get(&mut self, path: &str) -> Result<Response, String> {
        let mut url = Url::parse(&self.0.settings.url).map_err(|error| error.to_string())?;
        url.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
        self.0.send(Request::new(Method::GET, url), ResponseBody::Required).await
    }
}

fn version_path(subject: &str, version: Option<u32>) -> String {
    format!(
        "subjects/{}/versions/{}",
        url_text(subject),
        version.map_or("latest".to_owned(), |it| it.to_string())
    )
}

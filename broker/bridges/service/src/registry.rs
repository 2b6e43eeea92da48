//! Reads schemas through Confluent's Schema Registry API. It never registers a schema.

use crate::bridge::Plan;
use crate::endpoint::Endpoint;
use crate::pending::BridgeContext;
use reqwest::{Method, Request, Url};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::web::{Response, ResponseBody};
use tidemill_contract::bridges::{Bridge, HttpEndpoint, SchemaFormat};
use tidemill_mapping::{Registered, SchemaKey, Schemas, url_text};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The latest version of each subject is read this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const REFERENCES_MAX: usize = 64;
const WRONG_URL: &str = "the response is not from a Schema Registry; check the path of schemaRegistry.url";

struct Registry(Endpoint);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    id: Option<u32>,
    subject: Option<String>,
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
    let is_current = |key: &SchemaKey| {
        !matches!(key, SchemaKey::Subject { .. }) || subjects(&plan.definition).any(|it| it == *key)
    };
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
        let (document, known_id) = match key {
            SchemaKey::Id { id, subject } => {
                (self.document_with_id(*id, subject.as_deref()).await?, Some(*id))
            }
            SchemaKey::Guid(guid) => (self.document_with_guid(*guid).await?, Some(0)),
            SchemaKey::Subject { name, version, .. } => {
                (self.document(&version_path(name, *version)).await?, None)
            }
        };
        let Some(mut document) = document else { return Ok(None) };
        let format = match document.schema_type.as_deref() {
            None | Some("AVRO") => SchemaFormat::Avro,
            Some("PROTOBUF") => SchemaFormat::Protobuf,
            Some("JSON") => SchemaFormat::JsonSchema,
            Some(_) => return Ok(None),
        };
        let id = known_id.or(document.id).ok_or("the response has no schema ID")?;
        let open = document.take_references();
        let mut found =
            Registered { id, format, text: document.schema, references: Vec::new(), omission: None };
        self.resolve(open, &mut found).await?;
        Ok(Some(found))
    }

    /// Reads the references in Confluent's order, because the first one of a name applies.
    async fn resolve(&mut self, mut open: Vec<Reference>, found: &mut Registered) -> Result<(), String> {
        while let Some(Reference { name, subject, version }) = open.pop() {
            if found.references.iter().any(|(known, _)| *known == name) {
                continue;
            }
            if found.references.len() == REFERENCES_MAX {
                found.omission = Some(format!("it has more than {REFERENCES_MAX} references"));
                break;
            }
            let version = version.try_into().ok();
            // A version can be soft-deleted while records still need it. The latest version is never a deleted one.
            let query = if version.is_some() { "?deleted=true" } else { "" };
            if let Some(mut document) = self.document(&(version_path(&subject, version) + query)).await? {
                document.subject = Some(subject);
                open.extend(document.take_references());
                found.references.push((name, document.schema));
            } else {
                let key = SchemaKey::Subject { name: subject, version, message: None };
                found
                    .omission
                    .get_or_insert(format!("the registry does not have the reference {name:?}, {key}"));
            }
        }
        Ok(())
    }

    async fn document_with_id(&mut self, id: u32, subject: Option<&str>) -> Result<Option<Document>, String> {
        if let Some(subject) = subject
            && let Some(document) =
                self.document(&format!("schemas/ids/{id}?subject={}", url_text(subject))).await?
        {
            return Ok(Some(document));
        }
        // A producer with another naming strategy registers its schema under another subject.
        self.document(&format!("schemas/ids/{id}")).await
    }

    async fn document_with_guid(&mut self, guid: u128) -> Result<Option<Document>, String> {
        let response = self.get(&format!("schemas/guids/{}", SchemaKey::guid_text(guid))).await?;
        if response.status != 404 {
            return Document::read(&response);
        }
        // A registry without GUIDs responds like a wrong URL. Any payload can start like a GUID, and must not block.
        self.document(&format!("schemas/ids/{}", i32::MAX)).await.map(|_| None)
    }

    async fn document(&mut self, path: &str) -> Result<Option<Document>, String> {
        Document::read(&self.get(path).await?)
    }

    /// `path` can have a query.
    async fn get(&mut self, path: &str) -> Result<Response, String> {
        let mut url = Url::parse(&self.0.settings.url).map_err(|error| error.to_string())?;
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        url.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
        let query = Vec::from_iter(url.query().into_iter().chain(query)).join("&");
        url.set_query(Some(query.as_str()).filter(|query| !query.is_empty()));
        self.0.send(Request::new(Method::GET, url), ResponseBody::Required).await
    }
}

impl Document {
    fn read(Response { status, body, .. }: &Response) -> Result<Option<Self>, String> {
        match status {
            200 => serde_json::from_slice(body).map(Some).map_err(|_| WRONG_URL.to_owned()),
            // A wrong URL or a proxy also gives this status, and must not cause dead letters.
            404 => {
                let error: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
                let is_registry = matches!(error["error_code"].as_u64(), Some(40_401..=40_403));
                if is_registry { Ok(None) } else { Err(WRONG_URL.to_owned()) }
            }
            _ => Err(format!("HTTP status {status}")),
        }
    }

    /// The references in reverse order. A subject without a context is in the context of this schema.
    fn take_references(&mut self) -> Vec<Reference> {
        let context = self.subject.as_deref().and_then(|subject| subject.strip_prefix(":.")?.split_once(':'));
        let mut references = self.references.take().unwrap_or_default();
        for Reference { subject, .. } in &mut references {
            if let Some((context, _)) = context.filter(|_| !subject.starts_with(":.")) {
                *subject = format!(":.{context}:{subject}");
            }
        }
        references.reverse();
        references
    }
}

fn version_path(subject: &str, version: Option<u32>) -> String {
    format!(
        "subjects/{}/versions/{}",
        // Confluent detects the context of a subject before it decodes the path.
        url_text(subject).replace("%3A", ":"),
        version.map_or("latest".to_owned(), |it| it.to_string())
    )
}

#[cfg(test)]
mod tests;

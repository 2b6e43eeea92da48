//! The part of the Kubernetes API that brokers use: they list, watch and replace Leases, and watch pods.

use crate::history::Recorder;
use crate::server::spawn_server;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;
use tidemill_simulated_system::Process;
use tokio::sync::watch;

pub(crate) const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 3, 1), 6443);
pub(crate) const NAMESPACE: &str = "default";

pub(crate) struct Kubernetes {
    pub(crate) process: Process,
    pub(crate) leases: Resource,
    pub(crate) pods: Resource,
}

/// The objects of one kind.
#[derive(Clone, Default)]
pub(crate) struct Resource(watch::Sender<Objects>);

#[derive(Default)]
struct Objects {
    by_name: BTreeMap<String, Value>,
    /// The lines of a watch. Their number is the resource version.
    events: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListOptions {
    #[serde(default)]
    watch: bool,
    resource_version: Option<usize>,
    timeout_seconds: Option<u64>,
}

impl Kubernetes {
    pub(crate) fn start() -> Self {
        let (leases, pods) = (Resource::default(), Resource::default());
        let leases_path = format!("/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases");
        let router = Router::new()
            .route(&leases_path, get(list).with_state(leases.clone()))
            .route(&format!("{leases_path}/{{name}}"), put(replace).with_state(leases.clone()))
            .route(&format!("/api/v1/namespaces/{NAMESPACE}/pods"), get(list).with_state(pods.clone()));
        let process = spawn_server(ADDRESS, async move |listener| {
            axum::serve(listener, router).await.expect("the server never stops");
        });
        Self { process, leases, pods }
    }

    /// Records each claim or release of a partition group. After a failed handover, a broker claims its group again.
    pub(crate) fn watch_owners(&self, recorder: Recorder) {
        let (mut leases, mut known) = (self.leases.0.subscribe(), Vec::new());
        tokio::task::spawn_local(async move {
            while leases.changed().await.is_ok() {
                let objects = leases.borrow();
                let groups = objects.by_name.iter().filter(|(name, _)| name.contains(".pg."));
                let fields = ["holderIdentity", "leaseTransitions"];
                let holders: Vec<_> =
                    groups.map(|(_, lease)| fields.map(|field| lease["spec"][field].clone())).collect();
                if holders != known {
                    known = holders;
                    recorder.owner_change();
                }
            }
        });
    }

    /// The client reads the system's CA certificates unless it has one, even without TLS.
    pub(crate) fn kubeconfig(ca_file: &std::path::Path) -> Value {
        json!({
            "clusters": [{"name": "one", "cluster": {"server": format!("http://{ADDRESS}"), "certificate-authority": ca_file}}],
            "contexts": [{"name": "one", "context": {"cluster": "one", "namespace": NAMESPACE}}],
            "current-context": "one",
        })
    }
}

impl Resource {
    /// Creates or overwrites an object, and returns it with its new version.
    pub(crate) fn store(&self, mut object: Value) -> Value {
        self.0.send_modify(|objects| {
            object["metadata"]["resourceVersion"] = (objects.events.len() + 1).to_string().into();
            let name = object["metadata"]["name"].as_str().expect("an object has a name").to_owned();
            let kind = objects.by_name.insert(name, object.clone()).map_or("ADDED", |_| "MODIFIED");
            objects.events.push(format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n"));
        });
        object
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.borrow().by_name.keys().cloned().collect()
    }

    pub(crate) fn delete(&self, name: &str) {
        self.0.send_modify(|objects| {
            let Some(mut object) = objects.by_name.remove(name) else { return };
            object["metadata"]["resourceVersion"] = (objects.events.len() + 1).to_string().into();
            objects.events.push(format!("{{\"type\":\"DELETED\",\"object\":{object}}}\n"));
        });
    }
}

/// A Lease as the operator creates it.
pub(crate) fn new_lease(name: &str, epoch: u32) -> Value {
    json!({"metadata": {"name": name}, "spec": {"leaseTransitions": epoch}})
}

async fn list(State(resource): State<Resource>, Query(options): Query<ListOptions>) -> Response {
    if !options.watch {
        let objects = resource.0.borrow();
        let items: Vec<_> = objects.by_name.values().collect();
        let version = objects.events.len().to_string();
        return Json(json!({"metadata": {"resourceVersion": version}, "items": items})).into_response();
    }
    let start = (resource.0.subscribe(), options.resource_version.unwrap_or(0));
    let events = stream::unfold(start, |(mut changes, next)| async move {
        let line = changes.wait_for(|objects| objects.events.len() > next).await.ok()?.events[next].clone();
        Some((Ok::<_, Infallible>(line), (changes, next + 1)))
    });
    let timeout = tokio::time::sleep(options.timeout_seconds.map_or(Duration::MAX, Duration::from_secs));
    Body::from_stream(events.take_until(timeout)).into_response()
}

async fn replace(
    State(resource): State<Resource>,
    Path(name): Path<String>,
    Json(object): Json<Value>,
) -> Response {
    let version = |object: &Value| object["metadata"]["resourceVersion"].clone();
    let stored = resource.0.borrow().by_name.get(&name).map(version);
    let code = match stored {
        None => StatusCode::NOT_FOUND,
        Some(stored) if stored != version(&object) => StatusCode::CONFLICT,
        Some(_) => return Json(resource.store(object)).into_response(),
    };
    (code, Json(json!({"kind": "Status", "status": "Failure", "code": code.as_u16()}))).into_response()
}

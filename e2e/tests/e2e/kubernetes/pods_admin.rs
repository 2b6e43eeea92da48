//! The two ways to the admin API of a broker in a pod, as the manual describes them.

use anyhow::Result;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tidemill_contract::ports;
use tidemill_e2e::broker::{free_port, get};
use tidemill_e2e::environment::kubeconfig;
use tidemill_e2e::kubernetes::{client, deploy, kubectl};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::site::output_of;
use tidemill_e2e::wait::until_ok;
use tokio::process::Command;

const NAMESPACE: &str = "default";
const PATIENCE: Duration = Duration::from_secs(240);
const CLUSTER: &str = "apiVersion: tidemill.dev/v1alpha1\nkind: MqttCluster\nmetadata: {name: api}\n\
                       spec: {replicas: 1, auth: {anonymous: true}, embedded: {}, admin: {tls: {}}}\n";
const NO_SESSIONS: &str = r#"{"sessions":[]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn v1_is_reached_with_the_client_certificate_or_by_port_forward_and_not_otherwise() {
    let kube = client().await.unwrap();
    let name = deploy(&kube, NAMESPACE, CLUSTER, PATIENCE).await.unwrap();
    // The condition is unknown unless the operator can read the metrics.
    kubectl(
        &format!("wait -n {NAMESPACE} mqttcluster {name} --for=condition=Degraded=False --timeout=3m"),
        "",
    )
    .await
    .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let secret = Api::<Secret>::namespaced(kube, NAMESPACE).get("api-admin-client").await.unwrap();
    for (file, content) in secret.data.unwrap() {
        std::fs::write(folder.path().join(file), content.0).unwrap();
    }
    let service = kubectl("get service api-admin --output jsonpath={.spec.clusterIP}", "").await.unwrap();
    let pod = kubectl("get pod api-0 --output jsonpath={.status.podIP}", "").await.unwrap();

    let with_certificate = until_ok("an answer of the Service", PATIENCE, async || {
        curl(folder.path(), &service, &["--cert", "tls.crt", "--key", "tls.key"]).await
    });
    assert_eq!(with_certificate.await.unwrap(), NO_SESSIONS);
    curl(folder.path(), &service, &[]).await.unwrap_err();
    assert_eq!(get(&Endpoint::new(pod, ports::ADMIN), "/v1/sessions").await.unwrap().0, 404);

    let local = Endpoint::new("127.0.0.1", free_port().unwrap());
    let mut forward = Command::new("kubectl");
    forward.args(["port-forward", "pod/api-0", &format!("{}:8081", local.port)]).stdout(Stdio::null());
    let _forward = forward.env("KUBECONFIG", kubeconfig().unwrap()).kill_on_drop(true).spawn().unwrap();
    let forwarded = until_ok("the forwarded port", PATIENCE, async || get(&local, "/v1/sessions").await);
    assert_eq!(forwarded.await.unwrap(), (200, NO_SESSIONS.to_owned()));

    kubectl("delete mqttcluster/api persistentvolumeclaim/data-api-0 --wait=false", "").await.unwrap();
}

/// Lists the sessions under the name of the Service, at its `address`.
async fn curl(folder: &Path, address: &str, arguments: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--max-time", "30", "--noproxy", "*", "--cacert", "ca.crt"]);
    curl.args(["--connect-to", &format!("::{address}:"), "https://api-admin.default.svc:8443/v1/sessions"]);
    output_of(curl.args(arguments).current_dir(folder)).await
}

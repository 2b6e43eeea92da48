//! `kubectl tidemill` with a scripted kubectl and real brokers. deploy/ci/newcomer.sh tests it on pods.

use super::{LIMIT, Running, Site, exit_code, expect, line_with};
use rustix::process::{Signal, kill_process_group};
use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use tidemill_e2e::broker::get;
use tidemill_e2e::environment::binary;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wait::until_true;
use tokio::process::Command;

impl Site {
    /// The cluster `demo`. Its pod `demo-0` is unreachable, and `demo-1` is the broker of the site, which requires a login.
    async fn with_kubectl(spec: Value) -> Self {
        let site = Self::start(json!({"auth": {"storedUsers": true}})).await;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/standalone/standalone_cli/kubectl.sh");
        symlink(script, site.directory.path().join("kubectl")).unwrap();
        symlink(binary("tidemill").unwrap(), site.directory.path().join("kubectl-tidemill")).unwrap();
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": "PLANTED-annotation"});
        let metadata = |name| json!({"name": name, "namespace": "iot", "annotations": annotations});
        site.write("mqttclusters.json", json!({"items": [{"metadata": metadata("demo"), "spec": spec}]}));
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "broker", "lastState": {"terminated": {}}}]});
        let spec = json!({"containers": [{"name": "sidecar", "args": ["--key=PLANTED-argument"]}]});
        let pods = ["demo-0", "demo-1"]
            .map(|name| json!({"metadata": metadata(name), "spec": spec, "status": status}));
        site.write("pods.json", json!({"items": pods}));
        site.write("demo-1.port", site.broker.admin().port);
        site
    }

    fn write(&self, name: &str, content: impl ToString) {
        std::fs::write(self.directory.path().join(name), content.to_string()).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    fn plugin(&self, arguments: &str) -> Command {
        let mut command = self.program(&self.directory.path().join("kubectl-tidemill"));
        command.env("PATH", format!("{}:/usr/bin:/bin", self.directory.path().display()));
        command.args(arguments.split(' ')).process_group(0);
        command
    }

    async fn until_forwards_have_exited(&self) {
        let is_running = |pid| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        let forwards = self.read("forwards");
        until_true("no port forward runs", LIMIT, async || Ok(!forwards.lines().any(is_running)))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn the_plugin_finds_a_working_pod_and_leaves_no_process_or_trace() {
    let site = Site::with_kubectl(json!({})).await;
    expect(&mut site.plugin("status"), 0, "healthy").await;
    assert!(
        site.read("calls")
            .contains("--context=staging --namespace=iot port-forward --address=127.0.0.1 pod/demo-1 :8081")
    );
    expect(&mut site.plugin("status --pod demo-0"), 3, "kubectl describe mqttcluster demo -n iot").await;
    expect(&mut site.plugin("clients show absent"), 5, "`kubectl tidemill clients events").await;
    expect(site.plugin("status").env("PATH", site.directory.path().join("absent")), 1, "Install kubectl")
        .await;
    assert_eq!(Running::start(site.plugin("sub #")).await.stop(Signal::TERM).await, Some(130));
    assert_eq!(Running::start(site.plugin("sub #")).await.stop(Signal::KILL).await, None);

    // Ctrl-C signals the whole process group, including kubectl.
    let mut trace = Running::start(site.plugin("trace --client pump")).await;
    kill_process_group(trace.pid(), Signal::INT).unwrap();
    assert_eq!(exit_code(&mut trace.child).await, Some(130));
    site.expect("trace list", 0, "No traces found").await;
    site.until_forwards_have_exited().await;
}

#[tokio::test]
async fn the_plugin_runs_no_command_in_a_pod_that_requires_no_login() {
    let (site, open) = tokio::join!(Site::with_kubectl(json!({})), Site::start(json!({})));
    site.write("demo-1.port", open.broker.admin().port);

    expect(&mut site.plugin("status"), 0, "healthy").await;
    assert!(!site.read("calls").contains(" exec "));
}

#[tokio::test]
async fn the_console_keeps_its_url_when_its_pod_is_replaced() {
    let (mut site, replacement) = tokio::join!(
        Site::with_kubectl(json!({})),
        Site::start(json!({"member": "new", "auth": {"storedUsers": true}}))
    );
    let mut console = Running::start(site.plugin("console")).await;
    let url = line_with(&mut console.output, "http://127.0.0.1:").await;
    let (origin, token) = url.split_once("/#/?token=").unwrap();
    let local = Endpoint::new("127.0.0.1", origin.rsplit(':').next().unwrap().parse().unwrap());
    assert_eq!(get(&local, "/v1/status").await.unwrap().0, 401);
    expect(site.cli(&format!("status --url {origin}")).env("TIDEMILL_TOKEN", "wrong"), 4, "invalid token")
        .await;
    assert!(get(&local, "/").await.unwrap().1.contains("<html"));
    site.write("demo-1.port", replacement.broker.admin().port);
    site.broker.kill().await.unwrap();
    line_with(&mut console.notes, "Reconnected").await;
    expect(site.cli(&format!("status --url {origin}")).env("TIDEMILL_TOKEN", token), 0, "new").await;
    expect(site.cli(&format!("pub a b --url {origin}")).env("TIDEMILL_TOKEN", token), 0, "Published").await;
    assert_eq!(console.stop(Signal::INT).await, Some(130));
    site.until_forwards_have_exited().await;
}

#[tokio::test]
async fn a_report_has_resources_events_and_logs_but_no_planted_secret() {
    let login = json!({"url": "https://auth.example/?key=PLANTED-query", "headers": {"a": "Bearer PLANTED-header"}, "body": {"b": "PLANTED"}});
    let site = Site::with_kubectl(json!({
        "auth": {"http": {"login": login}},
        "kafka": {"client": {"sasl.password": "PLANTED-kafka"}},
        "pod": {"env": [{"name": "AWS_SECRET_ACCESS_KEY", "value": "PLANTED-variable"}]},
    }))
    .await;
    site.write("pod.log", "sent PLANTED-header to postgres://u:PLANTED-password@db.example");
    let event = |name, message| json!({"involvedObject": {"name": name}, "message": message});
    site.write(
        "events.json",
        json!({"items": [event("demo-0", "invalid PLANTED-variable"), event("shop", "PLANTED-other")]}),
    );
    expect(&mut site.plugin("report -f report.tgz"), 8, "skipped brokers/demo-0").await;
    let report = site.unpack("report.tgz").await;
    assert!(!report.contains("PLANTED"), "{report}");
    for text in [
        "brokers/demo-1/metrics.txt",
        "logs/demo-0.previous.log",
        "AWS_SECRET_ACCESS_KEY",
        "invalid (hidden)",
        "sent (hidden) to postgres://db.example",
    ] {
        assert!(report.contains(text), "{text} is missing");
    }
    assert!(!site.read("calls").contains("secret"));
}

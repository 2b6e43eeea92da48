//! Keeps the broker processes running, as the operator and the kubelet do.

use crate::files::{CLUSTER, Files};
use crate::history::Recorder;
use crate::kubernetes::{Kubernetes, Resource, new_lease};
use crate::scenario::{Deployment, Scenario, between, pick};
use fastrand::Rng;
use futures::channel::mpsc::{Sender, channel};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tidemill_broker::config_file::{self, Environment, Overrides};
use tidemill_broker::process::{self, Signals};
use tidemill_contract::names;
use tidemill_runtime::memory::set_startup_budget;
use tidemill_simulated_system::Process;
use tokio::time::sleep;

const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The number of the remote broker of a bridge.
pub(crate) const HUB: usize = 8;

/// Each tenant has its own listener.
pub(crate) const TENANTS: usize = 2;

pub(crate) struct Broker {
    pub(crate) name: String,
    pub(crate) address: SocketAddrV4,
    config: PathBuf,
    running: RefCell<Option<(Process, Sender<()>)>>,
    /// Set if the next exit removes the pod. A new pod starts after this time.
    replacement: Cell<Option<Duration>>,
}

pub(crate) fn address_of(broker: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 0, 1, broker as u8 + 1), 1883)
}

/// The listener for the clients of `tenant`, on the broker that has `address`.
pub(crate) fn listener_of(address: SocketAddrV4, tenant: Option<usize>) -> SocketAddrV4 {
    SocketAddrV4::new(*address.ip(), address.port() + tenant.map_or(0, |tenant| tenant as u16 + 1))
}

/// Creates the Leases, and starts a task for each broker.
pub(crate) fn start(
    scenario: &Scenario,
    files: &Files,
    kubernetes: &Kubernetes,
    recorder: &Recorder,
    random: &mut Rng,
) -> anyhow::Result<Vec<Rc<Broker>>> {
    // Only the first call in a process has an effect, so this applies to all brokers.
    set_startup_budget(scenario.memory_budget);
    let members: Vec<_> =
        (1..=scenario.deployment.brokers()).map(|number| format!("broker-{number}")).collect();
    let leases = members.iter().map(|member| names::member_lease(CLUSTER, member));
    for name in leases.chain([names::view_lease(CLUSTER)]) {
        kubernetes.leases.store(new_lease(&name, 0));
    }
    // Brokers wait before they claim a group with epoch 0, because its Lease was recreated.
    for group in 0..scenario.groups {
        kubernetes.leases.store(new_lease(&names::group_lease(CLUSTER, group), 1));
    }
    let mut start_one = |scenario: &Scenario, index, name: String| {
        let is_cluster = matches!(scenario.deployment, Deployment::Cluster(_));
        let address = address_of(index);
        let config = files.add_broker(scenario, &name, address)?;
        let broker = Rc::new(Broker {
            name,
            address,
            config,
            running: RefCell::default(),
            replacement: Cell::default(),
        });
        let pods = is_cluster.then(|| kubernetes.pods.clone());
        tokio::task::spawn_local(Rc::clone(&broker).keep_running(pods, recorder.clone(), random.fork()));
        anyhow::Ok(broker)
    };
    if scenario.has_bridge {
        start_one(&scenario.of_hub(), HUB, "hub".to_owned())?;
    }
    members.into_iter().enumerate().map(|(index, name)| start_one(scenario, index, name)).collect()
}

impl Broker {
    /// `None` until it has restarted.
    pub(crate) fn process(&self) -> Option<Process> {
        self.running.borrow().as_ref().map(|(process, _)| *process).filter(|process| !process.has_exited())
    }

    /// Sends SIGTERM, at most once to each process.
    pub(crate) fn terminate(&self) {
        if let Some((_, signals)) = &mut *self.running.borrow_mut() {
            let _ = signals.try_send(());
            signals.close_channel();
        }
    }

    /// After the next exit, the status of the pod does not change, and a new pod starts after `absence`.
    pub(crate) fn replace_pod_after(&self, absence: Duration) {
        self.replacement.set(Some(absence));
    }

    async fn keep_running(self: Rc<Self>, pods: Option<Resource>, recorder: Recorder, mut random: Rng) {
        let clock_offset_ms = if pods.is_some() { pick(&mut random, &[0, 0, 0, 40, -700, 3_000]) } else { 0 };
        recorder.history().clock_offsets_ms.push(clock_offset_ms);
        let (mut pod_number, mut last_state) = (0, json!({}));
        for container_number in 0.. {
            let uid = format!("{}-pod-{pod_number}", self.name);
            let container = format!("containerd://{}-{container_number}", self.name);
            let report = |state: Value, last_state: &Value| {
                let status = json!({"name": "broker", "containerID": container, "state": state, "lastState": last_state});
                let pod = json!({"metadata": {"name": self.name, "uid": uid}, "status": {"containerStatuses": [status]}});
                pods.as_ref().map(|pods| pods.store(pod));
            };
            let started = jiff::Timestamp::now() + jiff::SignedDuration::from_millis(clock_offset_ms);
            let process = self.spawn(pods.is_some().then(|| uid.clone()), clock_offset_ms);
            report(json!({"running": {"startedAt": format!("{started:.0}")}}), &last_state);
            recorder.note(format!("{} starts", self.name));
            while !process.has_exited() {
                sleep(EXIT_CHECK_INTERVAL).await;
            }
            recorder.note(format!("{} has exited", self.name));
            if let Some(absence) = self.replacement.take() {
                (pod_number, last_state) = (pod_number + 1, json!({}));
                sleep(absence).await;
            } else {
                sleep(between(&mut random, 100, 2_000)).await;
                last_state = json!({"terminated": {"containerID": container, "exitCode": 1}});
                report(last_state.clone(), &json!({}));
                sleep(between(&mut random, 100, 10_000)).await;
            }
        }
    }

    fn spawn(&self, pod_uid: Option<String>, clock_offset_ms: i64) -> Process {
        let (config, (signals, stops)) = (self.config.clone(), channel(1));
        let process = Process::spawn(*self.address.ip(), clock_offset_ms, move || {
            let environment = Environment { pod_uid, ..Environment::default() };
            let config = config_file::load(Some(&config), &Overrides::default(), &environment)
                .expect("a valid config");
            let signals =
                Signals { stops: stops.chain(stream::pending()).boxed(), hangups: stream::pending().boxed() };
            if let Err(error) = process::run(&config, &environment, None, || Ok(signals)) {
                tracing::error!("the broker exits: {error:#}");
            }
        });
        self.running.replace(Some((process, signals)));
        process
    }
}

//! The part of a pass that runs the Jobs of `spec.restore`. The StatefulSet has no replicas meanwhile.

use crate::controller::apply::{delete, describe};
use crate::controller::build::restore::{Transfer, build_claim, build_job};
use crate::controller::dereference::Namespaced;
use crate::controller::dereference::Observed;
use crate::controller::names::ANNOTATION_CONFIG;
use crate::controller::plan::Plan;
use crate::controller::status::backup::RestoreState::{self, Failed, Imported, Running};
use crate::controller::topics::KafkaObservation;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use tidemill_crds::{MqttCluster, Restore};

/// A Job without a running pod after this time lacks a volume, a Secret, its image or a node.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(3);

pub(super) struct Restoration<'a> {
    pub(super) client: &'a Client,
    pub(super) cluster: &'a ValidatedCluster,
    pub(super) restore: &'a Restore,
    pub(super) plan: &'a Plan,
    pub(super) now: Timestamp,
}

impl Restoration<'_> {
    pub(super) async fn advance(&self, observed: &Observed) -> RestoreState {
        let Self { cluster, plan, .. } = self;
        if let Some(KafkaObservation::InUse { reason }) = &observed.kafka {
            return Failed(reason.clone());
        }
        if !plan.topics.problems.is_empty() {
            return Failed(plan.topics.problems.join("; "));
        }
        let is_released = |stream: &tidemill_contract::streams::Stream| {
            plan.streams
                .iter()
                .flat_map(|streams| &streams.released.streams)
                .any(|made| made.definition == *stream)
        };
        let is_prepared = matches!(observed.kafka, None | Some(KafkaObservation::Reached { .. }))
            && plan.topics.missing.is_empty()
            && !(plan.holds_brokers || cluster.paused)
            && cluster.bridges.fallback.is_none()
            && cluster.bridges.rejection.is_none()
            && cluster.streams.definitions.iter().all(is_released);
        let Some(set) = observed.stateful_set.as_ref().filter(|_| is_prepared) else {
            return Running(
                "the import waits for the topics, Secrets, streams and bridges; see the other conditions"
                    .to_owned(),
            );
        };
        Box::pin(self.run_jobs(set)).await.unwrap_or_else(|error| Failed(describe(&error)))
    }

    /// Deletes the export Job, because its pod blocks the deletion of the source volume. The next pass retries.
    pub(super) async fn finish(&self) -> RestoreState {
        let name = format!("{}-export", self.cluster.name);
        if self.restore.from_cluster.is_some()
            && !self.cluster.paused
            && let Ok(job) = self.api::<Job>().get_metadata(&name).await
            && self.cluster.owns(&job.metadata)
        {
            drop(delete::<Job>(self.client, &self.cluster.namespace, &name, job.uid()).await);
        }
        RestoreState::Finished
    }

    async fn run_jobs(&self, set: &StatefulSet) -> kube::Result<RestoreState> {
        if let Some(name) = &self.restore.from_cluster {
            let source = self.api::<MqttCluster>().get(name).await?;
            let stopped = self.api::<StatefulSet>().get(name).await?;
            if source.spec.replicas > 0 {
                return Ok(Failed(format!(
                    "set replicas: 0 in the MqttCluster {name}, so that it can be exported"
                )));
            }
            if stopped.status.as_ref().is_none_or(|status| status.replicas > 0) {
                return Ok(Running(format!("waiting until the brokers of {name} have stopped")));
            }
            if let Some(state) = Box::pin(self.run_job(Transfer::Export, &stopped)).await? {
                return Ok(state);
            }
        }
        let claims = self.api::<PersistentVolumeClaim>();
        if let Some(claim) = build_claim(set)
            && claims.get_opt(&claim.name_any()).await?.is_none()
        {
            claims.create(&PostParams::default(), &claim).await?;
        }
        Ok(Box::pin(self.run_job(Transfer::Import, set)).await?.unwrap_or(Imported))
    }

    /// `None` when the Job has succeeded. A change of the spec replaces the Job.
    async fn run_job(&self, transfer: Transfer, set: &StatefulSet) -> kube::Result<Option<RestoreState>> {
        let Some(wanted) = build_job(self.cluster, self.restore, transfer, set, &self.plan.image) else {
            return Ok(Some(Failed(format!("the StatefulSet {} does not run a broker", set.name_any()))));
        };
        let (jobs, name) = (self.api::<Job>(), wanted.name_any());
        let running = Running(format!("the Job {name} is running; its log shows the progress"));
        let Some(job) = jobs.get_opt(&name).await? else {
            return jobs.create(&PostParams::default(), &wanted).await.map(|_| Some(running));
        };
        if !self.cluster.owns(&job.metadata) {
            return Ok(Some(Failed(format!("the Job {name} is not owned by this MqttCluster; delete it"))));
        }
        if job.annotations().get(ANNOTATION_CONFIG) != wanted.annotations().get(ANNOTATION_CONFIG) {
            let deleted = delete::<Job>(self.client, &self.cluster.namespace, &name, job.uid()).await;
            return Ok(Some(deleted.map_or_else(|error| Failed(error.to_string()), |()| running)));
        }
        let status = job.status.clone().unwrap_or_default();
        let is_late = job
            .creation_timestamp()
            .is_some_and(|created| self.now.duration_since(created.0) > START_TIMEOUT);
        Ok(if status.succeeded > Some(0) {
            None
        } else if status.failed > Some(0) {
            Some(Failed(format!("the Job {name} failed: {}", self.last_error(&job).await?)))
        } else if is_late && status.ready < Some(1) {
            Some(Failed(format!(
                "the Job {name} has no running pod; check the Events of the Job and its pod"
            )))
        } else {
            Some(running)
        })
    }

    async fn last_error(&self, job: &Job) -> kube::Result<String> {
        let selector = format!("batch.kubernetes.io/controller-uid={}", job.uid().unwrap_or_default());
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&selector)).await?;
        let containers = pods.into_iter().filter_map(|pod| pod.status?.container_statuses).flatten();
        let last = containers
            .filter_map(|container| container.state?.terminated)
            .max_by_key(|end| end.finished_at.clone())
            .unwrap_or_default();
        let message = last.message.and_then(|log| match log.rsplit_once("tidemill-broker: ") {
            Some((_, error)) => Some(error.trim().to_owned()),
            // The kubelet keeps only the last 2,048 bytes.
            None => (last.exit_code == 1)
                .then(|| format!("its log has the whole error, which ends with: {}", log.trim())),
        });
        Ok(message.or(last.reason).unwrap_or_else(|| "its pod was deleted".to_owned()))
    }

    fn api<K: Namespaced>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.cluster.namespace)
    }
}

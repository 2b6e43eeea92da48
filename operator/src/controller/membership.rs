//! Who is a member and who owns which partition group, read from the leases of a cluster. Pure. The operator uses it
//! for the status, rolling restarts and scaling; the brokers alone decide about membership.

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use tidemill_contract::admin::store::StoreStatus;
use tidemill_contract::admin::trouble::HealthIssue;
use tidemill_contract::names;

/// What the lease of one member says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberObservation {
    /// 0 before the first start.
    pub epoch: i32,
    /// As the holder wrote it; `None` when nobody holds the lease.
    pub state: Option<String>,
    /// Of the holder's pod.
    pub pod_uid: Option<String>,
    /// The peer protocols of the holder.
    pub protocols: Option<RangeInclusive<u16>>,
    /// The members to which the holder is linked.
    pub reachable: Option<BTreeSet<String>>,
    /// Whether the holder keeps serving while the Kubernetes API is unavailable.
    pub holds: bool,
    pub is_declared_dead: bool,
    /// The UID of the pod that was declared dead. It stays after the Lease has expired.
    pub dead_pod_uid: Option<String>,
    /// One lease duration after the last renewal, by the broker's clock.
    pub expires_at: Option<Timestamp>,
    /// The last period in which a holder missed its renewals.
    pub renewal_gap: Option<(Timestamp, Timestamp)>,
    /// What keeps users of the holder from being served.
    pub troubles: Vec<HealthIssue>,
    /// Of the streams that the holder captures; 0 if it does not say.
    pub streams_revision: u64,
    /// Of the live settings that the holder applies; `None` until it has announced them.
    pub settings_hash: Option<u64>,
    /// The storage format that the holder writes.
    pub storage_format: Option<u16>,
    /// `None` unless the store is a database.
    pub store: Option<StoreStatus>,
}

/// The brokers' decision about a network split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The number of the view that it created.
    pub view: i64,
    pub by: String,
    pub dropped: Vec<String>,
}

impl Verdict {
    fn parse(text: &str) -> Option<Self> {
        let (view, rest) = text.split_once('=')?;
        let (by, dropped) = rest.split_once('=')?;
        let dropped = dropped.split(',').map(|member| member_of(member).to_owned()).collect();
        Some(Self { view: view.parse().ok()?, by: by.to_owned(), dropped })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    pub verdict: Option<Verdict>,
    pub members: BTreeMap<String, MemberObservation>,
    /// The owner of each partition group; `None` if it has none.
    pub groups: BTreeMap<u16, Option<String>>,
    /// All leases that exist, also those of unknown kinds.
    pub lease_names: BTreeSet<String>,
}

/// State of a holder that has not written one.
const STATE_UNKNOWN: &str = "Unknown";

impl Membership {
    #[must_use]
    pub fn from_leases(cluster: &str, leases: &[Lease]) -> Self {
        let mut membership = Self::default();
        let member_prefix = names::member_lease(cluster, "");
        for lease in leases {
            let name = lease.name_any();
            let spec = lease.spec.clone().unwrap_or_default();
            if let Some(member) = name.strip_prefix(&member_prefix) {
                membership.members.insert(member.to_owned(), observe_member(lease, &spec));
            } else if let Some(group) = group_number(cluster, &name) {
                membership.groups.insert(group, holder(&spec).map(|text| member_of(text).to_owned()));
            } else if name == names::view_lease(cluster) {
                let text = lease.annotations().get(names::ANNOTATION_VERDICT);
                membership.verdict = text.and_then(|text| Verdict::parse(text));
            }
            membership.lease_names.insert(name);
        }
        membership
    }

    /// The state of `member`, if it holds its lease.
    #[must_use]
    pub fn state_of(&self, member: &str) -> Option<&str> {
        self.members.get(member)?.state.as_deref()
    }

    #[must_use]
    pub fn is_serving(&self, member: &str) -> bool {
        self.state_of(member) == Some("Serving")
    }

    /// The serving members to which `member` has no link. Empty if `member` does not announce its links.
    pub fn unlinked_peers<'a>(&'a self, member: &'a str) -> impl Iterator<Item = &'a str> {
        let reachable = self.members.get(member).and_then(|it| it.reachable.as_ref());
        self.members.keys().map(String::as_str).filter(move |peer| {
            *peer != member
                && self.is_serving(peer)
                && reachable.is_some_and(|linked| !linked.contains(*peer))
        })
    }

    #[must_use]
    pub fn owns_any(&self, member: &str) -> bool {
        self.groups.values().any(|owner| owner.as_deref() == Some(member))
    }

    /// Number of partition groups that `member` owns.
    #[must_use]
    pub fn group_count_of(&self, member: &str) -> usize {
        self.groups.values().filter(|owner| owner.as_deref() == Some(member)).count()
    }

    /// Whether the owner of `group` also holds its member lease.
    #[must_use]
    pub fn is_owned(&self, group: u16) -> bool {
        self.groups
            .get(&group)
            .and_then(Option::as_ref)
            .and_then(|owner| self.members.get(owner))
            .is_some_and(|owner| owner.state.is_some())
    }
}

fn observe_member(lease: &Lease, spec: &LeaseSpec) -> MemberObservation {
    let written = lease.annotations().get(names::ANNOTATION_STATE).cloned();
    let of_holder = |annotation| holder(spec).and(lease.annotations().get(annotation)).map(String::as_str);
    let pod_uid = holder(spec).and_then(|holder| holder.split('_').nth(1));
    let duration = spec.lease_duration_seconds.map(|secs| SignedDuration::from_secs(secs.into()));
    MemberObservation {
        pod_uid: pod_uid.map(str::to_owned),
        protocols: of_holder(names::ANNOTATION_PROTOCOL).and_then(pair).map(|(min, max)| min..=max),
        reachable: of_holder(names::ANNOTATION_REACHABLE)
            .map(|list| list.split_terminator(',').map(str::to_owned).collect()),
        holds: of_holder(names::ANNOTATION_MODE) == Some("hold"),
        is_declared_dead: pod_uid.is_some() && of_holder(names::ANNOTATION_DECLARED_DEAD) == pod_uid,
        dead_pod_uid: lease.annotations().get(names::ANNOTATION_DECLARED_DEAD).cloned(),
        expires_at: spec.renew_time.as_ref().zip(duration).and_then(|(at, span)| at.0.checked_add(span).ok()),
        renewal_gap: of_holder(names::ANNOTATION_RENEWAL_GAP)
            .and_then(pair)
            .and_then(|(from, to)| Timestamp::from_second(from).ok().zip(Timestamp::from_second(to).ok())),
        epoch: spec.lease_transitions.unwrap_or_default(),
        state: holder(spec).map(|_| written.unwrap_or_else(|| STATE_UNKNOWN.to_owned())),
        troubles: signed(lease, spec, names::ANNOTATION_TROUBLES).unwrap_or_default(),
        streams_revision: signed(lease, spec, names::ANNOTATION_STREAMS_REVISION).unwrap_or_default(),
        settings_hash: signed(lease, spec, names::ANNOTATION_SETTINGS_HASH),
        store: signed(lease, spec, names::ANNOTATION_STORE),
        storage_format: signed_text(lease, spec, names::ANNOTATION_STORAGE_FORMAT)
            .and_then(|text| text.split('/').next()?.parse().ok()),
    }
}

/// Two numbers with a hyphen between them.
fn pair<T: std::str::FromStr>(text: &str) -> Option<(T, T)> {
    let (first, second) = text.split_once('-')?;
    first.parse().ok().zip(second.parse().ok())
}

fn signed<T: DeserializeOwned>(lease: &Lease, spec: &LeaseSpec, annotation: &str) -> Option<T> {
    serde_json::from_str(signed_text(lease, spec, annotation)?).ok()
}

/// What the present holder wrote; a former one may have left its own.
fn signed_text<'a>(lease: &'a Lease, spec: &LeaseSpec, annotation: &str) -> Option<&'a str> {
    let (_, incarnation) = holder(spec)?.rsplit_once('_')?;
    let (by, text) = lease.annotations().get(annotation)?.split_once(' ')?;
    (by == incarnation).then_some(text)
}

fn holder(spec: &LeaseSpec) -> Option<&str> {
    spec.holder_identity.as_deref().filter(|holder| !holder.is_empty())
}

/// The member in a holder identity: its first part, up to a character that no pod name has.
fn member_of(holder: &str) -> &str {
    let end = holder.find(|it: char| !(it.is_ascii_alphanumeric() || it == '-')).unwrap_or(holder.len());
    &holder[..end]
}

fn group_number(cluster: &str, lease: &str) -> Option<u16> {
    let group = lease.rsplit_once('.')?.1.parse().ok()?;
    (names::group_lease(cluster, group) == lease).then_some(group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::lease;

    #[test]
    fn members_and_owners_are_read_from_the_leases() {
        let leases = [
            lease("demo.member.demo-0", "demo-0_uid_boot_container", 3, Some("Serving")),
            lease("demo.member.demo-1", "", 2, Some("Leaving")),
            lease("demo.pg.0", "demo-0_00000000000000ff_3", 1, None),
            lease("demo.pg.1", "demo-1_00000000000000ff_1", 1, None),
            lease("demo.pg.2", "", 0, None),
            lease("demo.view", "", 0, None),
        ];

        let membership = Membership::from_leases("demo", &leases);

        let serving = MemberObservation {
            epoch: 3,
            state: Some("Serving".to_owned()),
            pod_uid: Some("uid".to_owned()),
            protocols: None,
            reachable: None,
            holds: false,
            is_declared_dead: false,
            dead_pod_uid: None,
            expires_at: None,
            renewal_gap: None,
            troubles: Vec::new(),
            streams_revision: 0,
            settings_hash: None,
            storage_format: None,
            store: None,
        };
        assert_eq!(membership.members["demo-0"], serving);
        assert_eq!(
            membership.members["demo-1"].state, None,
            "without a holder there is no member, whatever state the lease names"
        );
        assert!(membership.is_owned(0));
        assert!(!membership.is_owned(1), "its owner does not hold a member lease");
        assert!(!membership.is_owned(2));
        assert!(membership.owns_any("demo-1"), "the group lease still names it");
        assert_eq!(membership.group_count_of("demo-0"), 1);
        assert_eq!(membership.lease_names.len(), 6);
    }

    #[test]
    fn troubles_are_those_of_the_present_holder() {
        let text = r#"[{"affected":"storage","since":"2026-11-30T18:02:11Z","reason":"no answer"}]"#;
        let observe = |holder, written: String| {
            let mut lease = lease("demo.member.demo-0", holder, 3, Some("Serving"));
            let annotations = lease.metadata.annotations.as_mut().unwrap();
            annotations.insert(names::ANNOTATION_TROUBLES.to_owned(), written);
            Membership::from_leases("demo", &[lease]).members["demo-0"].troubles.clone()
        };

        let told = observe("demo-0_uid_00ff", format!("00ff {text}"));
        assert_eq!(told[0].to_string(), "no answer (since 2026-11-30T18:02:11Z)");
        assert_eq!(observe("demo-0_uid_00aa", format!("00ff {text}")), []);
        assert_eq!(observe("demo-0_uid_00ff", String::new()), []);
        assert_eq!(observe("demo-0_uid_00ff", "00ff [{}]".to_owned()), []);
    }

    #[test]
    fn a_cluster_does_not_read_the_leases_of_another_one() {
        let leases = [lease("demo2.pg.0", "demo2-0", 1, None), lease("demo.pg.x", "demo-0", 1, None)];

        let membership = Membership::from_leases("demo", &leases);

        assert!(membership.groups.is_empty() && membership.members.is_empty());
    }
}

//! The text format of leases in Kubernetes `Lease` objects: holder identity, `leaseTransitions` and annotations. It has
//! a version, because brokers of two releases read each other's leases.

mod reader;

use std::collections::BTreeMap;

use super::lease::{GroupLease, LeaseContent, LeaseKey, MemberLease, MemberState, NamedMember, View};
use super::log_reach::LogAccess;
use super::timings::Mode;
use reader::Reader;
use tidemill_core::format;
use tidemill_core::member::MemberId;

/// The version of the format. A lease without it and without a holder has never been held.
pub const FORMAT: &str = "tidemill.dev/format";
/// The version that this release writes.
pub const FORMAT_CURRENT: &str = "1";
/// UID of a pod that an administrator has declared dead. Brokers only read it.
pub const DECLARED_DEAD: &str = "tidemill.dev/declared-dead";

const CONTAINER: &str = "tidemill.dev/container";
const RENEWAL: &str = "tidemill.dev/renewal";
const ENDPOINT: &str = "tidemill.dev/endpoint";
const STATE: &str = "tidemill.dev/state";
const PROTOCOL: &str = "tidemill.dev/protocol";
const REACHABLE: &str = "tidemill.dev/reachable";
const ROUTE_DIGEST: &str = "tidemill.dev/route-digest";
const VIEW_NUMBER: &str = "tidemill.dev/view-number";
const MODE: &str = "tidemill.dev/mode";
const TIMINGS: &str = "tidemill.dev/timings-ms";
/// `unreachable` after the incarnation that wrote it, or empty.
const STORE: &str = "tidemill.dev/store";
const STORE_UNREACHABLE: &str = "unreachable";
/// This and the next five annotations begin with the incarnation that wrote them: earlier releases leave them in a lease that they take
/// over.
const LOG: &str = "tidemill.dev/log";
const LOG_CUT_OFF: &str = "cut-off";
const TROUBLES: &str = "tidemill.dev/troubles";
const STREAMS_REVISION: &str = "tidemill.dev/streams-revision";
const SETTINGS_HASH: &str = "tidemill.dev/settings-hash";
const STORE_STATUS: &str = "tidemill.dev/store-status";
/// The holder's storage format, and twice the newest format that it reads, with slashes between them. Brokers of 0.2.0 and
/// 0.3.0 expire a joining member whose Lease lacks the last two numbers.
const STORAGE_FORMAT: &str = "tidemill.dev/storage-format";
const EPOCH: &str = "tidemill.dev/epoch";
const MEMBER_EPOCH: &str = "tidemill.dev/member-epoch";
const VIEW_MEMBERS: &str = "tidemill.dev/view-members";
const VIEW_HISTORY: &str = "tidemill.dev/view-history";
const VERDICT: &str = "tidemill.dev/verdict";

/// The fields of a `Lease` object that the protocol uses. [`encode`] always sets the same annotations for one kind of
/// lease, so no old values remain. Annotations of others must be kept. `renewTime` and `acquireTime` are not part of
/// the protocol.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseFields {
    /// `spec.holderIdentity`; `None` or empty without a holder.
    pub holder_identity: Option<String>,
    /// `spec.leaseTransitions`; 0 if missing.
    pub transitions: i32,
    /// `spec.leaseDurationSeconds`. Only for people.
    pub duration_secs: Option<i32>,
    /// `metadata.annotations`. Decoding ignores unknown ones.
    pub annotations: BTreeMap<String, String>,
}

/// The lease cannot be decoded. The caller logs that and treats the lease as missing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// An unknown version of the format.
    #[error("lease has format {found}, but this release supports format {FORMAT_CURRENT}")]
    Format { found: String },
    #[error("lease field {field} is missing or malformed")]
    Field { field: &'static str },
}

/// `leaseTransitions` repeats the epoch, up to `i32::MAX`.
#[must_use]
pub fn encode(content: &LeaseContent) -> LeaseFields {
    match content {
        LeaseContent::Member(lease) => encode_member(lease),
        LeaseContent::Group(lease) => encode_group(lease),
        LeaseContent::View(view) => encode_view(view),
    }
}

/// # Errors
///
/// [`DecodeError`]; no decision may rest on this lease.
pub fn decode(key: &LeaseKey, fields: &LeaseFields) -> Result<LeaseContent, DecodeError> {
    let text = |field: &'static str| fields.annotations.get(field).map(String::as_str);
    match text(FORMAT) {
        Some(FORMAT_CURRENT) | None => {}
        Some(found) => return Err(DecodeError::Format { found: found.to_owned() }),
    }
    let reader = Reader { fields };
    match key {
        LeaseKey::Member(_) => reader.member().map(LeaseContent::Member),
        LeaseKey::Group(_) => reader.group().map(LeaseContent::Group),
        LeaseKey::View => reader.view().map(LeaseContent::View),
    }
}

fn encode_member(lease: &MemberLease) -> LeaseFields {
    let timings = lease.timings;
    let container = lease.holder.as_ref().and_then(|holder| holder.container_id.clone()).unwrap_or_default();
    let reachable: Vec<_> = lease.reachable.iter().map(MemberId::as_str).collect();
    let annotations = [
        (EPOCH, lease.epoch.0.to_string()),
        (CONTAINER, container),
        (RENEWAL, lease.renewal.to_string()),
        (ENDPOINT, lease.endpoint.clone()),
        (STATE, state_name(lease.state).to_owned()),
        (PROTOCOL, format!("{}-{}", lease.protocol.min, lease.protocol.max)),
        (REACHABLE, reachable.join(",")),
        (ROUTE_DIGEST, format!("{:032x}", lease.route_digest)),
        (VIEW_NUMBER, lease.view_number.to_string()),
        (MODE, mode_name(lease.mode).to_owned()),
        (
            TIMINGS,
            [timings.renew, timings.stop_after, timings.duration, timings.hold_limit]
                .map(|duration| duration.as_millis().to_string())
                .join("/"),
        ),
        (STORE, signed(lease, if lease.reaches_store { "" } else { STORE_UNREACHABLE })),
        (LOG, signed(lease, log_access_name(lease.log_access))),
        (TROUBLES, signed(lease, &lease.troubles)),
        (STREAMS_REVISION, signed(lease, &lease.streams_revision.to_string())),
        (SETTINGS_HASH, signed(lease, &lease.settings_hash.map(|hash| hash.to_string()).unwrap_or_default())),
        (STORE_STATUS, signed(lease, &lease.store_status)),
        (STORAGE_FORMAT, signed(lease, &format!("{}/{1}/{1}", lease.storage_format, format::STORAGE_FORMAT))),
    ];
    LeaseFields {
        holder_identity: lease
            .holder
            .as_ref()
            .map(|holder| format!("{}_{}_{}", holder.member.id, holder.pod_uid, holder.member.incarnation)),
        transitions: i32::try_from(lease.epoch.0).unwrap_or(i32::MAX),
        duration_secs: i32::try_from(timings.duration.as_secs().max(1)).ok(),
        annotations: with_format(annotations),
    }
}

fn encode_group(lease: &GroupLease) -> LeaseFields {
    let member_epoch = lease.holder.as_ref().map_or(0, |holder| holder.epoch.0);
    LeaseFields {
        holder_identity: lease
            .holder
            .as_ref()
            .map(|holder| format!("{}_{}", holder.member.id, holder.member.incarnation)),
        transitions: i32::try_from(lease.epoch.0).unwrap_or(i32::MAX),
        duration_secs: None,
        annotations: with_format([
            (EPOCH, lease.epoch.0.to_string()),
            (MEMBER_EPOCH, member_epoch.to_string()),
        ]),
    }
}

fn encode_view(view: &View) -> LeaseFields {
    let history: Vec<_> =
        view.history.iter().map(|(number, members)| format!("{number}={}", members_text(members))).collect();
    let verdict = view.verdict.as_ref().map(|verdict| {
        let dropped: Vec<_> =
            verdict.dropped.iter().map(|member| format!("{}:{}", member.id, member.incarnation)).collect();
        format!("{}={}={}", verdict.number, verdict.by, dropped.join(","))
    });
    LeaseFields {
        holder_identity: None,
        transitions: 0,
        duration_secs: None,
        annotations: with_format([
            (VIEW_NUMBER, view.number.to_string()),
            (VIEW_MEMBERS, members_text(&view.members)),
            (VIEW_HISTORY, history.join(";")),
            (VERDICT, verdict.unwrap_or_default()),
        ]),
    }
}

fn with_format<const N: usize>(annotations: [(&'static str, String); N]) -> BTreeMap<String, String> {
    let mut all: BTreeMap<_, _> =
        annotations.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    all.insert(FORMAT.to_owned(), FORMAT_CURRENT.to_owned());
    all
}

fn members_text(members: &BTreeMap<MemberId, NamedMember>) -> String {
    let each: Vec<_> = members
        .values()
        .map(|named| format!("{}:{}:{}", named.member.id, named.member.incarnation, named.epoch.0))
        .collect();
    each.join(",")
}

fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Joining => "Joining",
        MemberState::Serving => "Serving",
        MemberState::Draining => "Draining",
        MemberState::Leaving => "Leaving",
    }
}

fn log_access_name(access: LogAccess) -> &'static str {
    match access {
        LogAccess::AsOthers => "as-others",
        LogAccess::CutOff => LOG_CUT_OFF,
    }
}

/// `text` with the incarnation of the holder in front. Nothing stays nothing.
fn signed(lease: &MemberLease, text: &str) -> String {
    match lease.incarnation() {
        Some(incarnation) if !text.is_empty() => format!("{incarnation} {text}"),
        Some(_) | None => String::new(),
    }
}

fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Hold => "hold",
        Mode::Disconnect => "disconnect",
    }
}

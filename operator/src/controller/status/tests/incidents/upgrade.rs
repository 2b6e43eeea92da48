//! Changes of the image and of the storage format.

use super::*;
use crate::controller::fixtures::{embedded_cluster, healthy_cluster, with};
use crate::controller::plan::step::Step;

/// The brokers announce `formats`, and the spec then gets the keys of `change`.
fn history(formats: &str, change: serde_json::Value) -> History {
    let mut history = History::new();
    announce_formats(&mut history, formats);
    history.resource = with(history.resource.clone(), change);
    history.pass(1);
    history
}

fn announce_formats(history: &mut History, formats: &str) {
    for ordinal in 0..3 {
        announce(&mut history.observed, ordinal, names::ANNOTATION_STORAGE_FORMAT, &format!("c {formats}"));
    }
    history.pass(1);
}

fn active(history: &History) -> Option<u16> {
    Some(history.resource.status.as_ref()?.storage_format.as_ref()?.active)
}

#[test]
fn the_storage_format_is_that_of_the_serving_brokers_and_stays_without_them() {
    let mut history = history("3/3/3", json!({}));
    announce(&mut history.observed, 2, names::ANNOTATION_STATE, "Joining");
    announce(&mut history.observed, 2, names::ANNOTATION_STORAGE_FORMAT, "c 4/4/4");
    history.pass(1);
    assert_eq!(active(&history), Some(3));

    announce_formats(&mut history, "4/4/4");
    announce_formats(&mut history, "2/2/2");
    assert_eq!(active(&history), Some(2), "a snapshot was restored");

    history.observed.pods.clear();
    history.pass(1);
    assert_eq!(active(&history), Some(2));
}

#[test]
fn allow_rollback_holds_a_new_image_for_an_older_store_until_it_is_removed() {
    let mut history = history("3/3/3", json!({"image": "new", "allowRollback": true}));

    assert_eq!(history.state(condition::DEGRADED), ("True", "UpgradeHeld"));
    assert_eq!(history.state(condition::AVAILABLE), ("True", "BrokerReady"));
    assert!(history.message(condition::DEGRADED).ends_with("create a backup, and then remove allowRollback"));
    assert_eq!(history.reasons(), ["UpgradeHeld"]);

    history.resource.spec.allow_rollback = false;
    history.pass(1);

    assert_eq!(history.state(condition::PROGRESSING), ("True", "Rolling"));
}

#[test]
fn a_held_upgrade_keeps_the_pod_template_and_stops_no_broker() {
    for resource in [kafka_cluster(), with(kafka_cluster(), json!({"replicas": 1})), embedded_cluster()] {
        for (known_format, image, is_held) in [
            (None, "new", true),
            (Some(3), "new", true),
            (Some(4), "new", false),
            (Some(3), "tidemill/broker:0.3.0", false),
        ] {
            let mut observed =
                Observed { known_format, ..healthy_cluster(resource.clone(), resource.spec.replicas) };
            start_rollout(&mut observed);
            let change = json!({"image": image, "allowRollback": true});
            let cluster = validate(&with(resource.clone(), change)).unwrap();
            let mut plan = plan(&cluster, &observed, "default", now());

            plan.decide_restarts(&cluster, &observed);

            let is_idle = next_step(&cluster, &plan, &observed, now()) == Step::Idle;
            assert_eq!((plan.holds_brokers, is_idle), (is_held, is_held), "{known_format:?} {image}");
            assert_eq!(plan.replicas, resource.spec.replicas);
        }
    }
}

#[test]
fn a_new_image_that_exits_on_a_migrated_store_is_reported_as_a_possible_downgrade() {
    for (formats, change, has_advice) in [
        ("4/4/4", json!({"image": "old"}), true),
        ("3/3/3", json!({"image": "old"}), false),
        ("4/4/4", json!({}), false),
    ] {
        let mut history = history(formats, change);
        start_rollout(&mut history.observed);
        history.observed.pods[2] = owned_pod("demo-2", "b");
        let mut status = waiting("CrashLoopBackOff");
        status["containerStatuses"][0]["lastState"]["terminated"] = json!({"exitCode": 1});
        set_status(&mut history.observed.pods[2], status);

        history.pass(1);

        assert_eq!(history.state(condition::DEGRADED), ("True", "PodFailing"));
        assert_eq!(
            history.message(condition::DEGRADED).contains("restore a backup"),
            has_advice,
            "{formats}"
        );
    }
}

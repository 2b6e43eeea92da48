//! How long a new owner expects the receivers of its queues.

use super::request;
use super::stage::Stage;

fn awaits_receivers(stage: &Stage) -> bool {
    stage.owner.awaits_receivers(&request().host.id, stage.now)
}

#[test]
fn an_owner_awaits_the_report_of_its_own_broker() {
    let mut stage = Stage::in_cluster();
    let (mut client, _) = stage.attach(&request());
    stage.change_owner();
    assert!(awaits_receivers(&stage));

    stage.reattach(&mut client);

    assert!(!awaits_receivers(&stage));
}

#[test]
fn the_wait_for_the_own_broker_has_a_time_limit() {
    let mut stage = Stage::in_cluster();
    stage.pass(1);
    assert!(awaits_receivers(&stage));

    stage.pass(1);

    assert!(!awaits_receivers(&stage));
}

#[test]
fn a_standalone_owner_awaits_no_report() {
    assert!(!awaits_receivers(&Stage::new(false)));
}

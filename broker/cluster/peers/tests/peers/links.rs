//! Which members a node dials.

use super::node::{info, start};
use tidemill_testkit::network::Authority;

#[tokio::test]
async fn a_member_is_dialed_at_an_endpoint_that_becomes_known_later() {
    let authority = Authority::new();
    let (a, b, c) =
        (start(&authority, "a").await, start(&authority, "b").await, start(&authority, "c").await);
    let mut members = [&a, &b, &c].map(info);
    [&b, &c].iter().for_each(|node| node.see_members(&members));
    members[1].endpoint.clear();
    a.see_members(&members);
    a.linked_to(&["c"]).await;

    a.see_members(&[&a, &b, &c].map(info));

    a.linked_to(&["b", "c"]).await;
}

//! The rule for the isolation of tenants.

use super::{Verdict, Violation};
use crate::history::{Content, History};

/// tenants.md, "Isolation": a client receives only the messages of its own tenant.
pub(super) fn check(history: &History) -> Verdict {
    for delivery in &history.deliveries {
        let source = match delivery.content {
            Content::Message(id) => history.messages[id].connection,
            Content::Will(connection) => connection,
        };
        if history.connections[source].tenant != history.connections[delivery.connection].tenant {
            let violation = Violation::new("tenant: the message belongs to another tenant")
                .on(history, delivery.connection);
            return Err(delivery.content.message().into_iter().fold(violation, Violation::about));
        }
    }
    Ok(())
}

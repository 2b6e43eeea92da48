//! Subscriptions of persistent sessions on the wire.

pub use super::generated::{Subscribe, Subscription, Unsubscribe};

use super::values::qos;
use super::{WireError, required};
use tidemill_core::attach as core;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::{RetainHandling, SubscriptionOptions};
use tidemill_core::topic::SubscriptionTarget;

impl From<&StoredSubscription> for Subscription {
    fn from(subscription: &StoredSubscription) -> Self {
        let options = subscription.options;
        Self {
            filter: subscription.target.to_string(),
            qos: u32::from(options.qos as u8),
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            retain_handling: u32::from(options.retain_handling as u8),
            identifier: subscription.identifier,
        }
    }
}

impl TryFrom<Subscription> for StoredSubscription {
    type Error = WireError;

    fn try_from(subscription: Subscription) -> Result<Self, WireError> {
        let retain_handling = match subscription.retain_handling {
            0 => RetainHandling::Send,
            1 => RetainHandling::SendIfNew,
            2 => RetainHandling::DoNotSend,
            value => return Err(WireError::Value { field: "retain_handling", value: value.into() }),
        };
        Ok(Self {
            target: target(subscription.filter, "filter")?,
            options: SubscriptionOptions {
                qos: qos(subscription.qos)?,
                no_local: subscription.no_local,
                retain_as_published: subscription.retain_as_published,
                retain_handling,
            },
            identifier: subscription.identifier,
        })
    }
}

impl From<&core::SubscribeRequest> for Subscribe {
    fn from(request: &core::SubscribeRequest) -> Self {
        Self {
            client_id: request.client_id.to_string(),
            connection: Some(request.connection.into()),
            subscriptions: request.subscriptions.iter().map(Into::into).collect(),
        }
    }
}

impl From<&core::UnsubscribeRequest> for Unsubscribe {
    fn from(request: &core::UnsubscribeRequest) -> Self {
        Self {
            client_id: request.client_id.to_string(),
            connection: Some(request.connection.into()),
            filters: request.targets.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<Subscribe> for core::SubscribeRequest {
    type Error = WireError;

    fn try_from(subscribe: Subscribe) -> Result<Self, WireError> {
        let subscriptions = subscribe.subscriptions.into_iter().map(TryInto::try_into);
        Ok(Self {
            client_id: subscribe.client_id.into(),
            connection: required(subscribe.connection, "connection")?.into(),
            subscriptions: subscriptions.collect::<Result<_, WireError>>()?,
        })
    }
}

impl TryFrom<Unsubscribe> for core::UnsubscribeRequest {
    type Error = WireError;

    fn try_from(unsubscribe: Unsubscribe) -> Result<Self, WireError> {
        let targets = unsubscribe.filters.into_iter().map(|text| target(text, "filters"));
        Ok(Self {
            client_id: unsubscribe.client_id.into(),
            connection: required(unsubscribe.connection, "connection")?.into(),
            targets: targets.collect::<Result<_, WireError>>()?,
        })
    }
}

fn target(text: String, field: &'static str) -> Result<SubscriptionTarget, WireError> {
    SubscriptionTarget::parse(&text.into()).map_err(|error| WireError::Topic { field, error })
}

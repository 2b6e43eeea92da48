//! The partitions that this broker owns, for the admin API.

use crate::partitions::{AcceptLossError, LossAccepted, PartitionDirectory};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_contract::admin::partitions::{RefusedPartition, RefusedPartitions};
use tidemill_core::attach::OwnerError;
use tidemill_core::partition::Partition;
use tidemill_owner::refused::Acceptance;
use tidemill_owner::service::OwnerService;

pub struct OwnedPartitions(pub Arc<OwnerService>);

impl PartitionDirectory for OwnedPartitions {
    fn refused(&self) -> BoxFuture<'static, RefusedPartitions> {
        let owner = Arc::clone(&self.0);
        async move {
            let refused = owner.refused_partitions().await.into_iter();
            let partitions = refused.map(|refused| RefusedPartition {
                partition: refused.partition.0,
                reason: refused.reason,
                accepted: refused.is_accepted,
            });
            RefusedPartitions { partitions: partitions.collect() }
        }
        .boxed()
    }

    fn accept_loss(&self, partition: Partition) -> BoxFuture<'static, Result<LossAccepted, AcceptLossError>> {
        let owner = Arc::clone(&self.0);
        async move {
            match owner.accept_loss(partition).await {
                Ok(Acceptance::Begun) => Ok(LossAccepted::Begun),
                Ok(Acceptance::NothingLost) => Ok(LossAccepted::NothingLost),
                Ok(Acceptance::Impossible(reason)) => {
                    Err(AcceptLossError::Impossible { partition: partition.0, reason })
                }
                Err(
                    OwnerError::Unavailable
                    | OwnerError::NotAuthorized
                    | OwnerError::TakenOver
                    | OwnerError::QuotaExceeded,
                ) => Err(AcceptLossError::Unavailable { partition: partition.0 }),
            }
        }
        .boxed()
    }
}

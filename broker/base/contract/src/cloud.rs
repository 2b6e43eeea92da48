//! What archives and Kafka clients share to authenticate to a cloud provider.

pub mod aws_role;
pub mod credentials;
pub mod reason;

/// The default endpoint of an AWS service in `region`.
#[must_use]
pub fn aws_endpoint(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

//! `tidemill subscribers`.

use super::listing::{Limit, List};
use crate::api::Path;
use crate::error::Result;
use crate::output::row;
use crate::{Context, format};
use tidemill_diagnostics::documents::subscribers::Subscriber;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill subscribers devices/pump-7/cmd")]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    #[command(flatten)]
    limit: Limit,
    #[command(flatten)]
    selection: super::tenants::Selection,
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let topic = args.selection.isolated(context).await?.topic(&args.topic);
    let list = List {
        path: Path::new("/v1/subscribers").with("topic", topic),
        field: "subscribers",
        limit: args.limit,
    };
    let row = |one: Subscriber| {
        row![one.name, format::name(&one.kind), one.broker, one.qos.map(u64::from), one.filters.join(" ")]
    };
    list.print(context, ["SUBSCRIBER", "KIND", "BROKER", "QOS", "FILTERS"], row).await
}

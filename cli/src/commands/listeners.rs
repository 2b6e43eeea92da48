//! `tidemill listeners`.

use super::listing::show;
use crate::Context;
use crate::api::Path;
use crate::error::Result;
use crate::output::row;
use tidemill_diagnostics::documents::listeners::ListenerList;

pub(super) async fn run(context: &Context) -> Result<()> {
    show(context, &Path::new("/v1/listeners"), |out, list: ListenerList| {
        let rows = list.listeners.into_iter().map(|one| {
            row![
                one.name,
                one.broker,
                one.url,
                one.clients,
                one.anonymous,
                one.client_certificates,
                one.proxy_protocol
            ]
        });
        out.table(["LISTENER", "BROKER", "URL", "CLIENTS", "ANONYMOUS", "CLIENT-CERTS", "PROXY"], rows)
    })
    .await
}

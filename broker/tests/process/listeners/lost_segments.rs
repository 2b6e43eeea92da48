//! All segments of the embedded message log are deleted.

use super::site::{Site, lasting, user};
use crate::http::request;
use crate::steps::Endpoint;

#[tokio::test]
async fn the_backlog_is_counted_when_its_loss_is_accepted() {
    let config = "data: {directory: data}";
    let site = Site::start(config).await;
    site.reader(lasting(user("c")), "t").await.leave().await;
    let mut publisher = site.enter(user("p")).await;
    for _ in 0..3 {
        publisher.put("t").await;
    }
    publisher.leave().await;
    site.until_shown("/v1/sessions/c", r#""messages":3"#).await;
    let folder = site.stop().await;
    for path in folder.path("data/log").read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.extension().is_some_and(|extension| extension == "segment") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let site = folder.serve(config).await;
    site.until_shown("/v1/partitions/refused", "reason").await;

    while request(site.admin, "POST", "/v1/partitions/accept-loss").await.status == 503 {}

    site.until_counted("owner_records_lost_total", 3).await;
    site.until_shown("/v1/sessions/c", r#""lost":3"#).await;
}

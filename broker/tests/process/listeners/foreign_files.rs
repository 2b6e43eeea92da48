//! Other programs put files and directories into the data directory.

use super::site::{Site, lasting, user};
use crate::steps::Endpoint;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const CONFIG: &str = "streams: [{name: s, filters: [t]}]";
const DIRECTORIES: [&str; 3] = ["@eaDir", "lost+found", ".AppleDouble"];
const FILES: [&[u8]; 9] = [
    b".DS_Store",
    b"Thumbs.db",
    b"readme",
    b"versions.txt",
    b"._0.jnl",
    b"0 (copy).jnl",
    b"1.segment",
    b"2024.new",
    b"caf\xe9",
];
const MARK: &[u8] = b"foreign";

/// `path` and everything below it.
fn walk(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| walk(&entry.unwrap().path()));
    below.chain([path.to_owned()]).collect()
}

fn count_marked(data: &Path) -> usize {
    let is_marked = |path: &&PathBuf| {
        path.metadata().unwrap().len() == MARK.len() as u64 && fs::read(path).is_ok_and(|bytes| bytes == MARK)
    };
    walk(data).iter().filter(is_marked).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_broker_starts_with_all_its_data_and_deletes_no_foreign_file() {
    let site = Site::start(CONFIG).await;
    site.reader(lasting(user("away")), "t").await.vanish().await;
    site.enter(user("writer")).await.put_with("t", true).await;
    let mut folder = site.stop().await;
    let data = folder.path("tidemill-data");
    let own: Vec<_> = walk(&data).into_iter().filter(|path| path.is_dir()).collect();

    // A NAS creates its directories again.
    for _ in 0..2 {
        for directory in &own {
            for name in DIRECTORIES {
                fs::create_dir_all(directory.join(name)).unwrap();
                fs::write(directory.join(name).join("index"), MARK).unwrap();
            }
            FILES.iter().for_each(|name| fs::write(directory.join(OsStr::from_bytes(name)), MARK).unwrap());
        }
        let marked = count_marked(&data);

        let site = folder.serve(CONFIG).await;

        assert_eq!(site.enter(lasting(user("away"))).await.receive().await.message().0, "t");
        for filter in ["t", "$stream/s/@earliest"] {
            let mut reader = site.reader(user("reader"), filter).await;
            assert!(reader.next_topic().await.ends_with('t'), "{filter}");
        }
        folder = site.stop().await;
        assert_eq!(count_marked(&data), marked);
    }
    let (status, output) = folder.run("log check --data tidemill-data", "").await;
    assert!(status == 0 && output.contains("log/@eaDir: foreign"), "{output}");
}

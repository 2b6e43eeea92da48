//! Endless, oversized and misplaced input files.

use super::site::Folder;

#[tokio::test]
async fn unusable_input_files_are_rejected_with_the_cause() {
    let folder = Folder::with(&[("directory/file", "")]);
    std::fs::File::create(folder.path("large")).unwrap().set_len((256 << 20) + 1).unwrap();
    for (command, of_device) in [
        ("check-acl a c publish t --config ", "size limit"),
        ("check-acl a c publish t --set acl.files=", "use a regular file"),
        ("import emqx --acl ", "size limit"),
        ("import mosquitto ", "size limit"),
    ] {
        for (path, cause) in
            [("/dev/zero", of_device), ("directory", "is a directory"), ("large", "size limit")]
        {
            let (status, output) = folder.run(&format!("{command}{path}"), "").await;
            assert!(status != 0 && output.contains(cause) && output.contains(path), "{command}: {output}");
        }
    }
}

#[tokio::test]
async fn standard_input_is_accepted_and_a_password_has_a_limit() {
    let folder = Folder::with(&[]);

    assert_eq!(folder.run("import vernemq /dev/stdin", "topic t").await.0, 0);
    assert_eq!(
        folder.run("check-acl a c publish t --config /dev/stdin", "acl: {files: [rules.yaml]}").await.0,
        0
    );
    let (status, output) = folder.run("passwd users a", &"\0".repeat(1 << 20)).await;
    assert!(status != 0 && output.contains("65535 bytes"), "{output}");
    assert!(!folder.path("users").exists());
}

use super::*;
use futures::FutureExt;
use tidemill_diagnostics::documents::bans::BanKind;

const PUMP: Subject<'static> = Subject { client_id: "pump", user: None, address: None };

fn ban(kind: BanKind, value: &str) -> StoredBan {
    let target = BanTarget::parse(kind, value.to_owned()).unwrap();
    StoredBan { target, reason: "r".into(), author: "a".into(), create_ms: 1, expiry_ms: 9_000_000_000_000 }
}

fn store(bans: &Bans, ban: &StoredBan, offset: u64) {
    bans.apply(&ban.target.id(), &ban.encode(), offset);
}

#[test]
fn the_stored_form_does_not_change() {
    let ban = ban(BanKind::ClientId, "pump");
    let json =
        r#"{"target":{"clientId":"pump"},"reason":"r","author":"a","createMs":1,"expiryMs":9000000000000}"#;
    assert_eq!(ban.encode(), json);
    assert_eq!(ban.target.id(), "cea2fdabf958dc973523b0021672368f");
}

#[test]
fn address_ranges_are_normalized_and_match_only_their_family() {
    for (text, normalized, inside, outside) in [
        ("10.1.2.3", "10.1.2.3/32", "::ffff:10.1.2.3", "10.1.2.4"),
        ("10.1.2.3/8", "10.0.0.0/8", "10.255.0.1", "a00::1"),
        ("::ffff:10.1.2.3/120", "10.1.2.0/24", "10.1.2.9", "10.1.3.0"),
        ("2001:DB8::1/64", "2001:db8::/64", "2001:db8::9", "2001:db8:1::"),
        ("::/0", "::/0", "::1", "::ffff:10.1.2.3"),
    ] {
        let (bans, ban) = (Bans::default(), ban(BanKind::Address, text));
        let is_banned =
            |address: &str| bans.find(Subject { address: address.parse().ok(), ..PUMP }).is_some();
        store(&bans, &ban, 0);
        assert_eq!(ban.target.value(), normalized);
        assert_eq!([inside, outside].map(is_banned), [true, false], "{text}");
        bans.apply(&ban.target.id(), b"", 1);
        assert!(!is_banned(inside));
    }
}

#[test]
fn an_expired_ban_does_not_hide_an_active_one() {
    let bans = Bans::default();
    store(&bans, &StoredBan { expiry_ms: 2, ..ban(BanKind::ClientId, "pump") }, 0);
    store(&bans, &ban(BanKind::User, "eve"), 1);
    assert!(bans.find(PUMP).is_none());
    assert!(bans.find(Subject { user: Some("eve"), ..PUMP }).is_some());
    assert_eq!((bans.active().len(), bans.expired_ids(9).len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_login_waits_for_the_first_load() {
    let bans = Bans::default();
    bans.begin_load();
    assert!(matches!(bans.check(PUMP).await, Err(LoginError::Unavailable(_))));
    let mut login = Box::pin(bans.check(PUMP));
    assert!((&mut login).now_or_never().is_none());
    store(&bans, &ban(BanKind::ClientId, "pump"), 0);
    bans.finish_load();
    assert!(matches!(login.await, Err(LoginError::Banned(_))));
}

#[test]
fn a_reload_a_corrupt_record_and_an_older_snapshot_keep_the_ban() {
    let (bans, ban) = (Bans::default(), ban(BanKind::ClientId, "pump"));
    store(&bans, &ban, 5);
    bans.apply(&ban.target.id(), b"{", 6);
    bans.begin_reload();
    bans.fall_back_to(BanSnapshot { version: Some(5), bans: Vec::new() });
    assert!(bans.find(PUMP).is_some());
    bans.finish_load();
    assert!(bans.find(PUMP).is_none());
}

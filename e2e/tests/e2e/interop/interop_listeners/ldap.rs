//! LDAP authentication against `OpenLDAP`.

use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tidemill_e2e::broker::{Broker, READY_LIMIT, free_port, get};
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Server, Site, output_of};
use tidemill_e2e::wait::until;
use tidemill_e2e::wire::Login;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

pub(crate) const PASSWORD: &str = "spring-tïde";
const USER_DN: &str = "uid=${username},o=test";
const WRONG: i32 = 0x86;
const UNAVAILABLE: i32 = 0x88;

/// `bind_anon_dn` accepts a bind with an empty password, as Active Directory does.
const SLAPD: &str = "include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
allow bind_anon_dn
TLSCertificateFile 127.0.0.1.crt
TLSCertificateKeyFile 127.0.0.1.key
database ldif
suffix o=test
directory .
";

pub(crate) struct Directory {
    pub(crate) site: Site,
    port: u16,
    ldap: String,
    pub(crate) ldaps: String,
}

impl Directory {
    async fn create() -> Self {
        let (site, port) = (Site::create().unwrap(), free_port().unwrap());
        let users = [
            ("anna", "anna", "mqtt"),
            (r"a\2Cb\2B(*)", "a,b+(*)", "mqtt"),
            ("broker", "broker", "other"),
            ("twin", "twin", "mqtt"),
            ("twin,uid=anna", "twin", "mqtt"),
        ];
        let classes = "objectClass: account\nobjectClass: simpleSecurityObject";
        let entries = users.map(|(dn, uid, unit)| {
            format!("dn: uid={dn},o=test\n{classes}\nuid: {uid}\nou: {unit}\nuserPassword: {PASSWORD}\n\n")
        });
        site.write(
            "entries",
            &format!("dn: o=test\nobjectClass: organization\no: test\n\n{}", entries.concat()),
        )
        .unwrap();
        site.write("slapd.conf", SLAPD).unwrap();
        site.write("password", &format!("\u{feff}{PASSWORD}\r\n")).unwrap();
        site.write("rules", "rules: [{deny: all, users: anna, topics: secret}, {allow: all}]").unwrap();
        output_of(&mut site.command("/usr/sbin/slapadd -f slapd.conf -l entries")).await.unwrap();
        Self {
            site,
            port,
            ldap: format!("ldap://{HOST}:{port}"),
            ldaps: format!("ldaps://{HOST}:{}", free_port().unwrap()),
        }
    }

    /// Serves LDAPS at `host`, which must be an address of this machine.
    pub(crate) async fn at(host: &str) -> Self {
        let directory = Self::create().await;
        Authority::create(directory.site.path("").as_ref()).unwrap().member(host).unwrap();
        directory.site.write("slapd.conf", &SLAPD.replace(HOST, host)).unwrap();
        Self { ldaps: directory.ldaps.replace(HOST, host), ..directory }
    }

    pub(crate) async fn start(&self) -> Server {
        let mut slapd = self.site.command("/usr/sbin/slapd -d none -f slapd.conf -h");
        self.site.serve(slapd.arg(format!("{} {}", self.ldaps, self.ldap)), self.port).await.unwrap()
    }

    fn search_config(&self) -> Value {
        json!({
            "url": self.ldap, "caFile": self.site.path("ca.crt"),
            "baseDn": "o=test", "bindDn": "uid=broker,o=test", "bindPasswordFile": self.site.path("password"),
        })
    }

    async fn broker(&self, ldap: Value) -> Broker {
        let config = json!({"auth": {"ldap": ldap}, "acl": {"files": self.site.path("rules")}});
        self.site.broker(config).await.unwrap()
    }

    /// The reason code of the CONNACK.
    async fn log_in(&self, broker: &Broker, user: &str, password: &str) -> i32 {
        let mut client =
            self.site.command(&format!("mosquitto_pub -V 5 -t t -n -h {HOST} -p {}", broker.mqtt().port));
        client.args(["-u", user, "-P", password]).output().await.unwrap().status.code().unwrap()
    }
}

async fn wait_for_issue(broker: &Broker, text: &str, is_present: bool) {
    let matches = || async {
        Ok((get(broker.admin(), "/v1/status").await?.1.contains(text) == is_present).then_some(()))
    };
    assert!(until(text, READY_LIMIT, matches).await.is_ok(), "{text}: {}", broker.warnings());
}

#[tokio::test]
async fn both_modes_authenticate_over_ldaps_starttls_and_plain_tcp() {
    let directory = Directory::create().await;
    let _server = directory.start().await;
    for (mut config, of_twin) in [
        (directory.search_config(), WRONG),
        (json!({"url": directory.ldaps, "caFile": directory.site.path("ca.crt"), "userDn": USER_DN}), 0),
        (json!({"url": directory.ldap, "startTls": false, "baseDn": "o=test"}), WRONG),
    ] {
        config["filter"] = "(ou=mqtt)".into();
        let broker = directory.broker(config.clone()).await;
        let rejected = ["nobody", "broker", "ann*", "anna)(uid=*", "twin,uid=anna", "anna ", " ", "\\"];
        let others = [
            ("anna", PASSWORD, 0),
            ("a,b+(*)", PASSWORD, 0),
            ("twin", PASSWORD, of_twin),
            ("anna", "wrong", WRONG),
            ("anna", "", WRONG),
        ];
        for (user, password, code) in others.into_iter().chain(rejected.map(|user| (user, PASSWORD, WRONG))) {
            assert_eq!(
                directory.log_in(&broker, user, password).await,
                code,
                "{user:?} {config} {}",
                broker.warnings()
            );
        }

        let login = Login { user: "ANNA", password: PASSWORD };
        let mut client = RawClient::log_in(broker.mqtt(), "c", Some(login)).await.unwrap();
        assert_eq!(client.try_publish("secret").await.unwrap(), 0x87);
        assert!(!broker.log().unwrap().contains(PASSWORD));
    }
}

#[tokio::test]
async fn a_wrong_ca_base_dn_or_service_password_is_a_health_issue() {
    let (directory, stranger) = (Directory::create().await, Site::create().unwrap());
    let _server = directory.start().await;
    for (key, value, cause) in [
        ("caFile", stranger.path("ca.crt"), "certificate"),
        ("baseDn", "o=other".to_owned(), "check baseDn"),
        ("bindPasswordFile", stranger.write("password", "old").unwrap(), "invalidCredentials"),
    ] {
        let mut config = directory.search_config();
        config[key] = value.into();
        let broker = directory.broker(config).await;

        wait_for_issue(&broker, cause, true).await;
        assert_eq!(directory.log_in(&broker, "anna", PASSWORD).await, UNAVAILABLE);
    }
}

#[tokio::test]
async fn a_frozen_or_restarted_server_is_reported_until_it_recovers() {
    let directory = Directory::create().await;
    let mut server = directory.start().await;
    let pid = Pid::from_raw(server.child.id().unwrap().cast_signed()).unwrap();
    let broker = directory.broker(directory.search_config()).await;
    let log_in = || directory.log_in(&broker, "anna", PASSWORD);
    assert_eq!(log_in().await, 0);

    tidemill_e2e::process::send_signal(pid, Signal::STOP).unwrap();
    assert_eq!(log_in().await, UNAVAILABLE);
    wait_for_issue(&broker, "auth.ldap: no response within 5 s", true).await;
    kill_process(pid, Signal::CONT).unwrap();
    assert_eq!(log_in().await, 0);

    server.child.kill().await.unwrap();
    assert_eq!(log_in().await, UNAVAILABLE);
    wait_for_issue(&broker, "auth.ldap: cannot connect", true).await;
    let _server = directory.start().await;
    wait_for_issue(&broker, "auth.ldap", false).await;
    assert_eq!(join_all((0..40).map(|_| log_in())).await, [0; 40]);
}

#[tokio::test]
async fn logins_wait_for_a_free_connection() {
    let (directory, silent) = (Directory::create().await, TcpListener::bind((HOST, 0)).await.unwrap());
    let url = format!("ldap://{}", silent.local_addr().unwrap());
    let config =
        json!({"url": url, "startTls": false, "userDn": USER_DN, "connections": 1, "timeoutSecs": 1});
    let broker = directory.broker(config).await;

    let codes = join_all((0..20).map(|_| directory.log_in(&broker, "anna", PASSWORD))).await;

    assert_eq!(codes, [UNAVAILABLE; 20]);
    // Each connection lasts for one timeout, so most logins expire in the queue.
    assert!((1..20).contains(&silent.into_std().unwrap().incoming().map_while(Result::ok).count()));
}

#[tokio::test]
async fn a_malformed_or_oversized_response_is_a_health_issue() {
    let directory = Directory::create().await;
    let reference = b"\x30\x05\x02\x01\x01\x73\x00";
    for (response, cause) in [
        (b"\x30\x00".to_vec(), "invalid or unexpected"),
        (b"\x30\x05\x02\x01\x01\x78\x00".to_vec(), "invalid or unexpected"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), "invalid or unexpected"),
        (b"\x30\x0c\x02\x01\x01\x78\x07\x0a\x01\x02\x04\x00\x04\x00".to_vec(), "rejected StartTLS"),
        (b"\x30\x84\x7f\xff\xff\xff".to_vec(), "larger than 1 MiB"),
        ([reference, &b"\x30\x83\x10\0\0"[..]].concat(), "larger than 1 MiB"),
    ] {
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let mut config = directory.search_config();
        config["url"] = format!("ldap://{}", listener.local_addr().unwrap()).into();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                // The broker can reset the connection at any time.
                let _ = socket.read_u8().await;
                let _ = socket.write_all(&response).await;
                let _ = socket.read_to_end(&mut Vec::new()).await;
            }
        });
        let broker = directory.broker(config).await;

        assert_eq!(directory.log_in(&broker, "anna", PASSWORD).await, UNAVAILABLE);
        wait_for_issue(&broker, cause, true).await;
    }
}

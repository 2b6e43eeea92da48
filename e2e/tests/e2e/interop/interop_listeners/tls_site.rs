//! Certificates created by `openssl`, and brokers that use them.

use super::tls::{CONNACK, s_client};
use serde_json::{Value, json};
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::site::{Site, output_of};
use tidemill_e2e::wait::until;

pub(super) const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
pub(super) const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";
pub(super) const ISSUED: &str = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false";

pub(super) async fn openssl(site: &Site, line: &str) -> String {
    output_of(&mut site.command(&format!("openssl {line}"))).await.unwrap()
}

/// Writes `NAME.crt` and `NAME.key`.
pub(super) async fn certificate(site: &Site, name: &str, options: &str) {
    openssl(site, &format!("req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"))
        .await;
}

/// Has the certificates `ca` and `server`.
pub(super) async fn create(server_key: &str) -> Site {
    let site = Site::create().unwrap();
    certificate(&site, "ca", P256).await;
    certificate(&site, "server", &format!("{server_key} {ISSUED}")).await;
    site
}

pub(super) fn joined(site: &Site, names: &[&str]) -> String {
    names.iter().map(|name| std::fs::read_to_string(site.path(&format!("{name}.crt"))).unwrap()).collect()
}

pub(super) fn config(site: &Site, mut tls: Value) -> Value {
    tls["certificateFile"] = site.path("server.crt").into();
    tls["keyFile"] = site.path("server.key").into();
    let mut listener = site.listener("mqtts", 0);
    listener["tls"] = tls;
    json!({"listeners": [listener]})
}

/// Connects with `s_client`. Expects CONNACK, or a new log line that contains `rejection`.
pub(super) async fn expect(site: &Site, broker: &Broker, options: &str, rejection: Option<&str>) {
    let before = broker.log().unwrap().len();
    let output = s_client(site, broker, &format!("-cipher ALL:@SECLEVEL=0 {options}")).await;
    let output = output.unwrap_or_else(|error| error.to_string());
    assert_eq!(
        output.contains(CONNACK),
        rejection.is_none(),
        "{options}: {output}\n{}",
        broker.log().unwrap()
    );
    let Some(rejection) = rejection else { return };
    let logged =
        || async { Ok(Some(broker.log()?.split_off(before)).filter(|new| new.contains("left_out"))) };
    let line = until("a log line", READY_LIMIT, logged).await.unwrap();
    assert!(line.contains(rejection), "{options}: {line}");
}

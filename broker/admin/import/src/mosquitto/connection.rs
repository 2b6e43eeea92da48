//! Converts the address, client ID and TLS options of a `connection` block.

use super::bridge::Block;
use super::conf::words;
use crate::ImportError;
use tidemill_contract::bridges::{BridgeBit, BridgeMqtt, MqttTls, MqttVersion};
use tidemill_contract::config::TlsLibrary;
use tidemill_contract::span::ConfigDuration;

/// Returns all settings except the password.
pub(super) fn convert(block: &mut Block, hostname: Option<&str>) -> Result<BridgeMqtt, ImportError> {
    let (tls, client_id) = (tls(block)?, client_id(block, hostname)?);
    let version = version(block)?;
    let bridge_bit =
        if block.take_boolean("try_private", true)? { BridgeBit::Optional } else { BridgeBit::Never };
    let is_local_only = block.take_boolean("notifications_local_only", false)?;
    let state_topic = state_topic(block, &client_id)?;
    let local_state_topic = state_topic.clone().filter(|topic| BridgeMqtt::is_local_state_topic(topic));
    if local_state_topic != state_topic {
        block.note("local notifications are omitted; set localStateTopic to a topic outside $SYS");
    }
    Ok(BridgeMqtt {
        url: url(block, if tls.is_some() { "mqtts" } else { "mqtt" })?,
        version: Some(version),
        bridge_bit: (version == MqttVersion::V311).then_some(bridge_bit),
        username: block.take_text("remote_username"),
        tls,
        keep_alive: Some(ConfigDuration::from_secs(keep_alive_secs(block)?)),
        state_topic: state_topic.filter(|_| !is_local_only),
        local_state_topic,
        client_id,
        ..BridgeMqtt::default()
    })
}

fn url(block: &mut Block, scheme: &str) -> Result<String, ImportError> {
    let line = block.take("address").ok_or_else(|| block.start.error("the block has no address"))?;
    if words(&line.value).count() > 1 {
        block.notes.add(&line, "only the first address is used");
    }
    // The last colon starts the port, also after an IPv6 address. The default port does not depend on TLS.
    let (host, port) = line.word().rsplit_once(':').unwrap_or((line.word(), "1883"));
    let url = if host.contains(':') && !host.starts_with('[') {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    };
    let mqtt = BridgeMqtt { url, ..BridgeMqtt::default() };
    mqtt.address().ok_or_else(|| line.error("expected HOST[:PORT]; an IPv6 address requires the port"))?;
    Ok(mqtt.url)
}

/// The manual gives the default as `name.hostname`, but Mosquitto sends `hostname.name`.
fn client_id(block: &mut Block, hostname: Option<&str>) -> Result<String, ImportError> {
    if let Some(client_id) = block.take_text("remote_clientid") {
        return Ok(client_id);
    }
    let hostname = match hostname {
        Some(hostname) => hostname.to_owned(),
        None => {
            block.note(
                "clientId contains the name of this host; set --hostname if Mosquitto runs on another host",
            );
            tidemill_runtime::platform::host_name().ok_or_else(|| {
                block.start.error("the default client ID contains the hostname; set --hostname")
            })?
        }
    };
    Ok(format!("{}.{}", hostname.trim(), block.start.word()))
}

fn version(block: &mut Block) -> Result<MqttVersion, ImportError> {
    let Some(line) = block.take("bridge_protocol_version") else { return Ok(MqttVersion::V311) };
    match line.word() {
        "mqttv50" => Ok(MqttVersion::V5),
        "mqttv311" => Ok(MqttVersion::V311),
        "mqttv31" => {
            block.notes.add(&line, "MQTT 3.1 becomes 3.1.1");
            Ok(MqttVersion::V311)
        }
        _ => Err(line.error("expected mqttv31, mqttv311 or mqttv50")),
    }
}

fn keep_alive_secs(block: &mut Block) -> Result<u32, ImportError> {
    let Some(line) = block.take("keepalive_interval") else { return Ok(60) };
    let secs: u16 =
        line.word().parse().map_err(|_| line.error("expected a number of seconds up to 65535"))?;
    if secs < 5 {
        block.notes.add(&line, "raised to 5 seconds, as in Mosquitto");
    }
    Ok(secs.max(5).into())
}

fn state_topic(block: &mut Block, client_id: &str) -> Result<Option<String>, ImportError> {
    if !block.take_boolean("notifications", true)? {
        return Ok(None);
    }
    let default = || format!("$SYS/broker/connection/{client_id}/state");
    Ok(Some(block.take_text("notification_topic").unwrap_or_else(default)))
}

/// `None` if the connection does not use TLS.
fn tls(block: &mut Block) -> Result<Option<MqttTls>, ImportError> {
    let (ca_file, ca_directory) = (block.take_text("bridge_cafile"), block.take("bridge_capath"));
    let uses_system = block.take_boolean("bridge_tls_use_os_certs", false)?;
    if let Some(line) = &ca_directory {
        let trusted = if ca_file.is_some() { "only bridge_cafile" } else { "the CAs of the system" };
        let advice = "To trust the directory, concatenate its certificates into tls.caFile";
        block.notes.add(line, format!("omitted: the bridge trusts {trusted}. {advice}"));
    }
    if uses_system && ca_file.is_some() {
        block.note("bridge_tls_use_os_certs is omitted: the bridge trusts only bridge_cafile");
    }
    if ca_file.is_none() && ca_directory.is_none() && !uses_system {
        return Ok(None);
    }
    let version = block.take("bridge_tls_version");
    if let Some(line) = version.as_ref().filter(|line| line.word() == "tlsv1.3") {
        block.notes.add(line, "omitted: the bridge also accepts TLS 1.2");
    }
    let is_legacy = version.is_some_and(|line| matches!(line.word(), "tlsv1" | "tlsv1.1"));
    Ok(Some(MqttTls {
        ca_file: ca_file.map(Into::into),
        certificate_file: block.take_text("bridge_certfile").map(Into::into),
        key_file: block.take_text("bridge_keyfile").map(Into::into),
        // Mosquitto uses OpenSSL, which accepts more certificates than the default library.
        library: Some(if is_legacy { TlsLibrary::OpensslLegacy } else { TlsLibrary::Openssl }),
        verify_hostname: block.take_boolean("bridge_insecure", false)?.then_some(false),
    }))
}

//! The configuration files and the Java command lines of HBase, HDFS and ZooKeeper.

use crate::broker::free_port;
use crate::stores::{Process, ServerDirectory, Topology};
use anyhow::{Context, Result};
use std::fs;
use std::net::IpAddr;
use std::process::Command;
use tidemill_contract::config::PeerTls;

const JAVA_OPTIONS: &str =
    "-Xmx2g -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Djava.io.tmpdir=.
    -Djava.net.preferIPv4Stack=true -Dzookeeper.admin.enableServer=false";
const OPENED_PACKAGES: &str = "java.nio sun.nio.ch java.lang java.lang.reflect java.util java.util.concurrent
    jdk.internal.misc jdk.internal.ref";
const LOGGING: &str = "log4j.rootLogger=INFO,out
    log4j.appender.out=org.apache.log4j.ConsoleAppender
    log4j.appender.out.layout=org.apache.log4j.PatternLayout
    log4j.appender.out.layout.ConversionPattern=%d %p %c{1}: %m%n";
const HDFS: &str = "dfs.replication=1
    dfs.namenode.http-address=127.0.0.1:0
    dfs.datanode.hostname=127.0.0.1
    dfs.datanode.address=127.0.0.1:0
    dfs.datanode.http.address=127.0.0.1:0
    dfs.datanode.ipc.address=127.0.0.1:0";
const COMMON: &str = "hbase.wal.provider=filesystem
    hbase.zookeeper.quorum=127.0.0.1
    hbase.master.info.port=-1
    hbase.regionserver.info.port=-1
    hbase.master.wait.on.regionservers.interval=100
    hbase.procedure.remote.dispatcher.delay.msec=5";
/// Tables are small and numerous. The ZooKeeper session survives the tests that freeze the process.
const SINGLE: &str = "hbase.unsafe.stream.capability.enforce=false
    hbase.master.wait.on.regionservers.maxtostart=1
    hbase.hregion.memstore.mslab.enabled=false
    hbase.regionserver.enable.table.latencies=false
    hbase.zookeeper.property.tickTime=15000
    zookeeper.session.timeout.localHBaseCluster=300000";
/// The tests place the regions themselves.
const REPLICATED: &str = "hbase.cluster.distributed=true
    hbase.master.wait.on.regionservers.mintostart=2
    hbase.balancer.period=86400000
    zookeeper.session.timeout=10000";
const TLS: &str = "hbase.server.netty.tls.enabled=true
    hbase.server.netty.tls.supportplaintext=false
    hbase.client.netty.tls.enabled=true
    hbase.rpc.tls.keystore.location=keystore.pem
    hbase.rpc.tls.truststore.location=truststore.pem";

pub(super) struct Site {
    directory: ServerDirectory,
    jars: String,
    pub(super) master_port: u16,
}

impl Site {
    pub(super) fn create(topology: Topology, host: IpAddr, tls: Option<&PeerTls>) -> Result<Self> {
        let jars = std::env::var("TIDEMILL_E2E_HBASE")
            .context("TIDEMILL_E2E_HBASE is not set; run `deploy/local/tools.sh hbase`, then `make e2e`")?;
        let directory = ServerDirectory::create("hbase")?;
        let (path, root) = (directory.path(), directory.path().display());
        let (master_port, server_port, zookeeper_port) = (free_port()?, free_port()?, free_port()?);
        let (mode, file_system) = match topology {
            Topology::Single => (SINGLE, "file://".to_owned()),
            Topology::Replicated => (REPLICATED, format!("hdfs://127.0.0.1:{}", free_port()?)),
        };
        let mut hbase = format!(
            "{COMMON}
            {mode}
            hbase.rootdir={file_system}{root}/hbase
            hbase.tmp.dir={root}/tmp
            hbase.zookeeper.property.clientPort={zookeeper_port}
            hbase.master.port={master_port}
            hbase.master.hostname={host}
            hbase.master.ipc.address={host}
            hbase.regionserver.port={server_port}
            hbase.regionserver.ipc.address={host}
            hbase.unsafe.regionserver.hostname={host}\n"
        );
        if let Some(tls) = tls {
            hbase += TLS;
            fs::write(
                path.join("keystore.pem"),
                [fs::read(&tls.key_file)?, fs::read(&tls.certificate_file)?].concat(),
            )?;
            fs::copy(&tls.ca_file, path.join("truststore.pem"))?;
        }
        let zookeeper = format!(
            "tickTime=1000\ndataDir=zookeeper\nclientPortAddress=127.0.0.1\nclientPort={zookeeper_port}"
        );
        fs::write(path.join("zoo.cfg"), zookeeper)?;
        fs::write(path.join("log4j.properties"), LOGGING)?;
        fs::write(path.join("hbase-site.xml"), to_xml(&hbase))?;
        fs::write(path.join("hdfs-site.xml"), to_xml(HDFS))?;
        fs::write(
            path.join("core-site.xml"),
            to_xml(&format!("fs.defaultFS={file_system}/\nhadoop.tmp.dir={root}/hadoop")),
        )?;
        for name in ["hdfs", "datanode", "static"] {
            fs::create_dir_all(path.join("webapps").join(name))?;
        }
        Ok(Self { directory, jars, master_port })
    }

    /// Starts a Java class, and returns the process with its name.
    pub(super) fn spawn(&self, name: &str, arguments: &[&str]) -> Result<(String, Process)> {
        let mut java = Command::new("java");
        java.current_dir(self.directory.path()).args(JAVA_OPTIONS.split_whitespace());
        java.args(
            OPENED_PACKAGES
                .split_whitespace()
                .map(|name| format!("--add-opens=java.base/{name}=ALL-UNNAMED")),
        );
        java.arg("-cp").arg(format!(".:{}/*", self.jars)).args(arguments);
        Ok((name.to_owned(), self.directory.spawn(name, java)?))
    }
}

/// Converts lines of `name=value` to a Hadoop configuration file.
fn to_xml(settings: &str) -> String {
    let property =
        |(name, value)| format!("<property><name>{name}</name><value>{value}</value></property>\n");
    let properties: String =
        settings.lines().filter_map(|line| line.trim().split_once('=')).map(property).collect();
    format!("<configuration>\n{properties}</configuration>\n")
}

//! The commands `passwd` and `check-acl`.

use ring::rand::SystemRandom;
use std::fs::{self, File};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use tidemill_access::client::Isolation;
use tidemill_access::client::{Client, Grant};
use tidemill_access::expectation::{self, ANONYMOUS, acts_of};
use tidemill_access::policy::{Act, Request, Rights, Verdict};
use tidemill_access::reach::{Reach, denial_in_stream, denial_of_some};
use tidemill_access::{hash, password_file};
use tidemill_auth::access::rule_files;
use tidemill_contract::config::{AclMode, Config};
use tidemill_contract::text::decode_strict;
use tidemill_core::packet::QoS;
use tidemill_core::session::streams::{Role, StreamTarget};
use tidemill_core::topic::{SubscriptionTarget, TopicError, TopicName};
use tidemill_reload::{FileError, read_text};

const PASSWORD_BYTES_MAX: usize = 65_535;

/// A command cannot be carried out; no file is changed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Topic(#[from] TopicError),
    #[error("{0}")]
    Usage(&'static str),
    #[error("cannot read standard input or write standard output")]
    Terminal(#[from] io::Error),
}

#[derive(Debug, clap::Args)]
pub struct Passwd {
    /// The password file. It is created if it does not exist.
    file: PathBuf,
    /// The username.
    user: String,
    /// Remove the user.
    #[arg(long)]
    delete: bool,
}

impl Passwd {
    /// # Errors
    ///
    /// [`CommandError`].
    pub fn run(&self) -> Result<(), CommandError> {
        if !password_file::takes_name(&self.user) {
            return Err(CommandError::Usage(
                "a username must not start with #, start or end with a space, or contain control characters",
            ));
        }
        let hash = if self.delete { None } else { Some(ask_for_hash()?) };
        let failed =
            |error: io::Error| FileError::new(&self.file, format_args!("cannot write the file: {error}"));
        let path =
            fs::canonicalize(&self.file).or_else(|_| std::path::absolute(&self.file)).map_err(failed)?;
        // Commands that run at the same time take turns.
        let folder = File::open(path.parent().unwrap_or(&path)).map_err(failed)?;
        folder.lock().map_err(failed)?;
        let former = if path.try_exists().map_err(failed)? { read_text(&self.file)? } else { String::new() };
        let text = password_file::with_user(&former, &self.user, hash.as_deref());
        if self.delete && text.lines().eq(former.lines()) {
            return Err(FileError::new(&self.file, format_args!("user {:?} not found", self.user)).into());
        }
        password_file::parse(&text).map_err(|error| FileError::new(&self.file, error))?;
        // A running broker rejects an empty file.
        let text = if text.trim().is_empty() { "# No users.\n" } else { &text };
        Ok(replace(&path, text).and_then(|()| folder.sync_all()).map_err(failed)?)
    }
}

/// Asks twice on a terminal; else takes the first line of standard input.
fn ask_for_hash() -> Result<String, CommandError> {
    let too_long = "the password exceeds the MQTT limit of 65535 bytes; provide it as one line";
    let password = if io::stdin().is_terminal() {
        let password = rpassword::prompt_password("Password: ")?;
        if rpassword::prompt_password("Repeat password: ")? != password {
            return Err(CommandError::Usage("the passwords do not match"));
        }
        password
    } else {
        let mut line = Vec::new();
        io::stdin().lock().take(2 * PASSWORD_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
        let cause = if line.len() > PASSWORD_BYTES_MAX { too_long } else { "the password is not UTF-8 text" };
        decode_strict(&line).map_err(|_| CommandError::Usage(cause))?.trim_end_matches('\n').to_owned()
    };
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(CommandError::Usage(too_long));
    }
    if password.is_empty() {
        return Err(CommandError::Usage("the password is empty"));
    }
    let salt = ring::rand::generate(&SystemRandom::new())
        .map_err(|_| CommandError::Usage("the system random number generator failed"))?;
    Ok(hash::hash_chosen(password.as_bytes(), &salt.expose()))
}

/// In one step, so that a broker never reads half of it. Owner and mode stay; a new file is for its owner alone.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_added_extension(format!("new-{}", std::process::id()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
    let mut write = || {
        if let Ok(former) = fs::metadata(path) {
            fchown(&file, Some(former.uid()), Some(former.gid()))?;
            file.set_permissions(former.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&new)))
}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct CheckAcl {
    /// The username, or `anonymous`.
    user: String,
    /// The client id.
    client: String,
    /// The action to check. `read` checks both subscribe and receive. `write` is the same as publish.
    #[arg(value_parser = ["publish", "subscribe", "receive", "read", "write"])]
    action: String,
    /// The topic name, or the topic filter of a subscription.
    topic: String,
    /// The client's IP address.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// The listener that the client connects to.
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// QoS of the message or the subscription.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Check a publish with the retain flag set.
    #[arg(long)]
    retain: bool,
}

impl CheckAcl {
    /// Writes which rule decides, and returns whether the rules allow it.
    ///
    /// # Errors
    ///
    /// [`CommandError`].
    pub fn run(&self, config: &Config, output: &mut impl Write) -> Result<bool, CommandError> {
        if rule_files::paths(config).is_empty() {
            return Err(CommandError::Usage(
                "no ACL rules are configured; use --config FILE or --set acl.files=FILE",
            ));
        }
        let policy = rule_files::read(config)?;
        let mut client = Client {
            peer: None,
            isolation: Isolation::Off,
            user: (self.user != ANONYMOUS && !self.user.is_empty()).then(|| self.user.as_str().into()),
            alias: None,
            client_id: self.client.as_str().into(),
            address: self.address,
            listener: self.listener.clone().unwrap_or_default().into(),
        };
        client.isolation = isolation_of(config, &client);
        let rights = policy.rights_of(&client, &Grant::default());
        let target = SubscriptionTarget::parse(&self.topic.as_str().into())?;
        let (reach, filter) = Reach::of(&target);
        let (qos, mut is_allowed) = (QoS::from_number(self.qos).unwrap_or(QoS::AtMostOnce), true);
        for &act in acts_of(&self.action).unwrap_or_default() {
            let request = Request { act, topic: &filter, qos, retain: self.retain };
            let verdict = match act {
                Act::Publish => rights
                    .decide(Request { topic: TopicName::parse(self.topic.as_str())?.as_str(), ..request }),
                Act::Subscribe => reach.decide_subscription(&rights, request),
                Act::Receive => reach.decide(&rights, request),
            };
            let denial = stream_denial(config, &rights, &target, request).filter(|_| verdict.is_allowed);
            let verdict = denial.unwrap_or(verdict);
            let unless = if verdict.rule.is_none() && policy.has_service {
                ", unless auth.http.rights decides"
            } else {
                ""
            };
            writeln!(output, "{} {}: {verdict}{unless}", act.as_str(), self.topic)?;
            is_allowed &= verdict.is_allowed;
        }
        if !is_allowed && config.acl.mode == AclMode::Report {
            writeln!(output, "acl.mode is report, so the broker allows the request")?;
        }
        expectation::check_with_streams(&policy, &config.streams)
            .map_err(|unmet| FileError::new("a broker would reject these rules", unmet))?;
        Ok(is_allowed)
    }
}

fn isolation_of(config: &tidemill_contract::config::Config, client: &Client) -> Isolation {
    let mut isolated = config.tenants.iter().filter(|tenant| tenant.is_isolated()).peekable();
    let outside = if isolated.peek().is_some() { Isolation::Outside } else { Isolation::Off };
    let own = isolated
        .find(|tenant| tenant.selectors().selects(&tenant.name, client.user.as_deref(), &client.listener));
    own.map_or(outside, |tenant| Isolation::Inside(tidemill_core::tenant::Tenant::new(&tenant.name)))
}

/// The rule that withholds all messages of a stream subscription, or that keeps the client out of a consumer group.
fn stream_denial<'a>(
    config: &Config,
    rights: &'a Rights,
    target: &SubscriptionTarget,
    request: Request<'_>,
) -> Option<Verdict<'a>> {
    let StreamTarget { stream, filter, role, .. } = StreamTarget::parse(target, None).ok()?;
    match (request.act, role) {
        (Act::Receive, _) => {
            denial_in_stream(rights, &stream, Request { topic: filter?.as_str(), ..request })
        }
        (Act::Subscribe, Role::Member(_)) => {
            let stream = config.streams.iter().find(|known| known.name == stream)?;
            denial_of_some(rights, stream, filter.as_ref(), request.qos)
        }
        (Act::Subscribe | Act::Publish, _) => None,
    }
}

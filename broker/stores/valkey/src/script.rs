//! The Lua scripts, and the keys and arguments of their operations.

use bytes::Bytes;
use redis::Cmd;
use std::fmt::Display;
use std::sync::LazyLock;
use tidemill_store_remote::adapter::{Call, LogPartition, Ownership};

pub(crate) struct Script {
    pub(crate) source: String,
    hash: String,
}

/// Only appends lack `allow-oom`. A full server thus accepts the commits and trims that free its memory.
pub(crate) static APPEND: LazyLock<Script> =
    LazyLock::new(|| Script::new("", include_str!("script/append.lua")));
pub(crate) static APPEND_TO_RESERVE: LazyLock<Script> =
    LazyLock::new(|| Script::new(ALLOW_OOM, include_str!("script/append.lua")));
pub(crate) static STORE: LazyLock<Script> =
    LazyLock::new(|| Script::new(ALLOW_OOM, include_str!("script/store.lua")));
pub(crate) static LOGS: LazyLock<Script> =
    LazyLock::new(|| Script::new(ALLOW_OOM, include_str!("script/logs.lua")));
pub(crate) static GROUPS: LazyLock<Script> =
    LazyLock::new(|| Script::new(ALLOW_OOM, include_str!("script/groups.lua")));

const ALLOW_OOM: &str = " flags=allow-oom";

impl Script {
    fn new(flags: &str, operations: &str) -> Self {
        let prelude = include_str!("script/prelude.lua");
        let source = format!("#!lua{flags}\n{prelude}{operations}return operations[next_text()]()\n");
        Self { hash: redis::Script::new(&source).get_hash().to_owned(), source }
    }

    pub(crate) fn operation(&'static self, name: &str) -> Request {
        let keys = ["store", "heads", "lanes", "processes"].map(str::to_owned).to_vec();
        Request { script: self, keys, arguments: Vec::new() }.arg(name)
    }

    /// An operation that begins with `check_call`.
    pub(crate) fn call(&'static self, name: &str, call: Call) -> Request {
        self.operation(name)
            .arg(call.epoch)
            .arg(call.process)
            .arg(call.lane)
            .arg(call.number)
            .arg(call.confirmed)
    }
}

/// The full name of a key. The hash tag puts all keys of a store into one slot.
pub(crate) fn key(prefix: &str, name: &str) -> String {
    format!("{{{prefix}}}:{name}")
}

/// One operation. The script consumes the keys and the arguments in the order in which they were added.
pub(crate) struct Request {
    pub(crate) script: &'static Script,
    keys: Vec<String>,
    arguments: Vec<Bytes>,
}

impl Request {
    pub(crate) fn key(mut self, name: impl Into<String>) -> Self {
        self.keys.push(name.into());
        self
    }

    pub(crate) fn arg(mut self, value: impl Display) -> Self {
        self.arguments.push(value.to_string().into());
        self
    }

    pub(crate) fn bytes(mut self, value: &Bytes) -> Self {
        self.arguments.push(value.clone());
        self
    }

    pub(crate) fn partition(self, at: LogPartition) -> Self {
        let field = format!("{}:{}", at.log.0, at.partition.0);
        self.key(format!("log:{field}")).arg(field)
    }

    pub(crate) fn owner(self, owner: Ownership) -> Self {
        self.key(format!("state:{}", owner.group.0)).arg(owner.group.0).arg(owner.token)
    }

    pub(crate) fn command(&self, prefix: &str) -> Cmd {
        let mut command = redis::cmd("EVALSHA");
        command.arg(&self.script.hash).arg(self.keys.len());
        for name in &self.keys {
            command.arg(key(prefix, name));
        }
        for argument in &self.arguments {
            command.arg(&argument[..]);
        }
        command
    }
}

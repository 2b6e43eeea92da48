//! Creates, edits and deletes a stream, through the admin API or in the `MqttCluster`.

use super::{Change, resource, text};
use crate::Context;
use crate::api::Path;
use crate::args::non_empty;
use crate::error::{Error, Exit, Result};
use crate::input::read_text;
use crate::kubernetes::elements;
use hyper::Method;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use tidemill_contract::streams::{Stream, check_all};
use tidemill_contract::units;
use tidemill_contract::yaml;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("definition").required(true).multiple(true).args(["filter", "set", "file"]))]
pub(super) struct Args {
    /// Name of the stream
    #[arg(value_parser = non_empty)]
    stream: String,
    /// Topic filter; can be repeated, and replaces all previous filters
    #[arg(long)]
    filter: Vec<String>,
    /// Set a key, such as retention.time=30d; the value null restores its default; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// YAML or JSON file with the whole definition, or - for the standard input
    #[arg(short, long)]
    file: Option<PathBuf>,
}

impl Args {
    async fn apply_to(&self, mut definition: Value) -> Result<Value> {
        if let Some(path) = &self.file {
            let mut keys: Map<_, _> = yaml::parse_document(&read_text("--file", path).await?)
                .map_err(|fault| Error::file("--file", path, fault))?;
            // The output of `streams show` contains the definition.
            definition = match keys.get_mut("definition") {
                Some(inner) if inner.is_object() => inner.take(),
                _ => keys.into(),
            };
        }
        for assignment in &self.set {
            assign(&mut definition, assignment).ok_or_else(|| {
                invalid(format!("--set {assignment}: expected KEY=VALUE, as in retention.time=30d"))
            })?;
        }
        if !self.filter.is_empty() {
            definition["filters"] = json!(self.filter);
        }
        if definition.get("name").is_some_and(|name| text(name) != self.stream) {
            return Err(invalid("the name in the definition differs from the name in the command"));
        }
        definition["name"] = json!(self.stream);
        // Kubernetes accepts only integers. `Stream` reports an invalid size with its key.
        for pointer in ["/hotBytes", "/retention/bytes"] {
            if let Some(size) = definition.pointer_mut(pointer)
                && let Ok(bytes) = units::bytes::<u64, _>(&*size)
            {
                *size = bytes.into();
            }
        }

        // Kubernetes would drop an unknown key. Only `credentialsFile` has another type there.
        let mut common = definition.clone();
        if let Some(source @ Value::Object(_)) = common.pointer_mut("/archive/credentialsFile") {
            *source = json!("/mounted");
        }
        let stream: Stream = yaml::parse_document(&common.to_string())
            .map_err(|fault| invalid(fault.message.split(" at line ").next().unwrap_or_default()))?;
        check_all([&stream], u16::MAX).map_err(|error| invalid(error.to_string()))?;
        Ok(definition)
    }
}

fn assign(definition: &mut Value, assignment: &str) -> Option<()> {
    let (path, value) = assignment.split_once('=').filter(|(_, value)| !value.trim().is_empty())?;
    let (mut keys, mut parent) = (path.trim().split('.'), definition.as_object_mut()?);
    let last = keys.next_back()?;
    for key in keys {
        if value == "null" && !parent.contains_key(key) {
            return Some(());
        }
        parent = parent.entry(key).or_insert_with(|| json!({})).as_object_mut()?;
    }
    if value == "null" {
        parent.remove(last);
    } else {
        parent.insert(
            last.to_owned(),
            Some(yaml::parse_value(value)).filter(|parsed| !parsed.is_null()).unwrap_or_else(|| value.into()),
        );
    }
    Some(())
}

fn invalid(cause: impl Into<String>) -> Error {
    Error::new(Exit::Usage, cause)
}

pub(super) fn not_found(name: &str) -> Error {
    Error::new(Exit::NotFound, format!("the stream {name} does not exist"))
}

async fn find(name: &str, context: &Context) -> Result<Option<Value>> {
    let owner = match context.cluster().await? {
        Some(cluster) => cluster.resource["spec"].clone(),
        None => context.api().await?.get(&Path::new("/v1/streams")).await?,
    };
    Ok(elements(&owner["streams"]).iter().find(|stream| stream["name"] == name).cloned())
}

async fn store(name: &str, definition: Value, verb: &str, context: &Context) -> Result<()> {
    let Some(cluster) = context.cluster().await? else {
        let stored = context
            .api()
            .await?
            .change(Method::PUT, &Path::new("/v1/streams").join(name), &definition)
            .await?;
        return context.out.done(format!("{verb} the stream {name}."), &stored);
    };
    resource::replace(cluster, name, Some(&definition)).await?;
    context
        .out
        .done(format!("{verb} the stream {name} in the MqttCluster {}.", cluster.name), &definition)?;
    context.out.note(&format!("`tidemill streams show {name}` shows when the brokers have the change."));
    Ok(())
}

pub(super) async fn create(args: Args, context: &Context) -> Result<()> {
    let (name, definition) = (&args.stream, args.apply_to(json!({})).await?);
    if find(name, context).await?.is_some() {
        return Err(Error::new(Exit::Failed, format!("the stream {name} already exists"))
            .remedy("`tidemill streams edit` changes it."));
    }
    store(name, definition, "Created", context).await
}

pub(super) async fn edit(args: Args, yes: bool, context: &Context) -> Result<()> {
    let (name, out) = (&args.stream, &context.out);
    let previous = find(name, context).await?.ok_or_else(|| not_found(name))?;
    let next = args.apply_to(previous.clone()).await?;
    if next == previous {
        return out.done(format!("The stream {name} is unchanged."), &next);
    }
    let keys: BTreeSet<_> =
        [&previous, &next].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    for key in keys.into_iter().filter(|key| previous[key] != next[key]) {
        let [from, to] = [&previous, &next].map(|side| {
            Some(text(&side[key])).filter(|text| !text.is_empty()).unwrap_or_else(|| "(default)".to_owned())
        });
        out.note(&format!("{key}: {from} -> {to}"));
    }
    // A lower limit deletes messages.
    out.confirm(yes, &format!("apply these changes to the stream {name}")).await?;
    if find(name, context).await? != Some(previous) {
        return Err(Error::new(Exit::Failed, format!("another caller has changed the stream {name}"))
            .remedy("Repeat the command."));
    }
    store(name, next, "Updated", context).await
}

pub(super) async fn delete(Change { stream, yes }: Change, context: &Context) -> Result<()> {
    context
        .out
        .confirm(yes, &format!("permanently delete the stream {stream} with its messages and its archive"))
        .await?;
    match context.cluster().await? {
        Some(cluster) => resource::delete(cluster, &stream).await?,
        None => drop(context.api().await?.delete(&Path::new("/v1/streams").join(&stream)).await?),
    }
    context.out.done(format!("Deleted the stream {stream}."), &json!({"deleted": stream}))
}

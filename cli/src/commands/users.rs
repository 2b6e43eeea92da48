//! `tidemill users`.

mod import;

use super::listing::{ByPrefix, parse, show, warn_unapplied};
use crate::api::Path;
use crate::args::non_empty;
use crate::error::{Error, Result};
use crate::input::read_text;
use crate::output::{Cell, Output, row};
use crate::{Context, format};
use hyper::Method;
use serde_json::{Value, json};
use std::path::PathBuf;
use tidemill_contract::rules::{self, Rule};
use tidemill_contract::yaml;
use tidemill_diagnostics::documents::users::{NewUser, User, UserChange, UserPatch};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tidemill users create pump-7 --publish 'devices/${username}/#'
  tidemill users update pump-7 --generate-password
  tidemill users import passwords.txt --rules-file devices.yaml
  tidemill users delete pump-7")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the users of the store, of files and of resources (default)
    #[command(alias = "ls")]
    List(ByPrefix),
    /// Show a user and its rules
    Show {
        /// Username
        #[arg(value_parser = non_empty)]
        name: String,
    },
    /// Create a stored user, by default with a generated password
    #[command(alias = "add")]
    Create(Fields),
    /// Replace the password or the rules of a stored user
    #[command(alias = "edit", group = clap::ArgGroup::new("change").required(true).multiple(true)
        .args(["password_file", "generate_password", "publish", "subscribe", "rules_file", "remove_rules"]))]
    Update {
        #[command(flatten)]
        fields: Fields,
        /// Generate and print a new password
        #[arg(long, conflicts_with = "password_file")]
        generate_password: bool,
        /// Remove the rules, so that only the ACL of the broker applies
        #[arg(long, conflicts_with = "Rules")]
        remove_rules: bool,
    },
    /// Delete a stored user and its sessions
    #[command(alias = "rm")]
    Delete {
        /// Username
        #[arg(value_parser = non_empty)]
        name: String,
        /// Keep the sessions, for a user that moves to another authentication source
        #[arg(long)]
        keep_sessions: bool,
        /// Delete the sessions even if another authentication source can have the same username
        #[arg(long, conflicts_with = "keep_sessions")]
        delete_sessions: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Create stored users from a password file or from JSON
    Import(import::Args),
}

#[derive(Debug, clap::Args)]
struct Fields {
    /// Username
    #[arg(value_parser = non_empty)]
    name: String,
    /// File with the password, or - for the standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    rules: Rules,
}

#[derive(Debug, clap::Args)]
struct Rules {
    /// Allow publishing to this topic filter; can be repeated
    #[arg(long, value_name = "FILTER")]
    publish: Vec<String>,
    /// Allow subscribing to this topic filter; can be repeated
    #[arg(long, value_name = "FILTER")]
    subscribe: Vec<String>,
    /// ACL file with the rules of the user
    #[arg(long, value_name = "FILE", conflicts_with_all = ["publish", "subscribe"])]
    rules_file: Option<PathBuf>,
}

impl Rules {
    async fn read(self) -> Result<Option<Vec<Rule>>> {
        const OPTION: &str = "--rules-file";
        if let Some(path) = &self.rules_file {
            let file = yaml::parse_rules(&read_text(OPTION, path).await?)
                .map_err(|fault| Error::file(OPTION, path, fault))?;
            if !file.expect.is_empty() {
                return Err(Error::file(
                    OPTION,
                    path,
                    "the rules of a user cannot have tests; remove expect",
                ));
            }
            return Ok(Some(file.rules));
        }
        let lists = [(rules::Action::Publish, self.publish), (rules::Action::Subscribe, self.subscribe)];
        let lists = lists.into_iter().filter(|(_, topics)| !topics.is_empty());
        let rules: Vec<_> =
            lists.map(|(action, topics)| Rule { allow: vec![action], topics, ..Rule::default() }).collect();
        Ok(Some(rules).filter(|rules| !rules.is_empty()))
    }
}

impl Fields {
    async fn read(self) -> Result<NewUser> {
        const OPTION: &str = "--password-file";
        let mut password = None;
        if let Some(path) = &self.password_file {
            let text = read_text(OPTION, path).await?;
            let mut lines = text.lines().filter(|line| !line.trim().is_empty());
            let line = lines
                .next()
                .filter(|line| !line.contains(char::REPLACEMENT_CHARACTER) && lines.next().is_none());
            password =
                Some(line.ok_or_else(|| Error::file(OPTION, path, "expected one line of text"))?.to_owned());
        }
        Ok(NewUser { name: self.name, password, password_hash: None, rules: self.rules.read().await? })
    }
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let result = act(args.action.unwrap_or_else(|| Action::List(ByPrefix::default())), context).await;
    result.map_err(|error| error.if_not_found("`tidemill users` lists the users."))
}

async fn act(action: Action, context: &Context) -> Result<()> {
    let (path, out) = (Path::new("/v1/users"), &context.out);
    match action {
        Action::List(range) => {
            range.list(path, "users").print(context, ["USER", "SOURCE", "RULES", "CHANGED"], summary).await
        }
        Action::Show { name } => show(context, &path.join(&name), print).await,
        Action::Create(fields) => {
            let user = fields.read().await?;
            print_change(out, "Created", &context.api().await?.post(&path, &user).await?)
        }
        Action::Update { fields, generate_password, remove_rules } => {
            let NewUser { name, password, password_hash, rules } = fields.read().await?;
            let patch = UserPatch { password, password_hash, generate_password, rules, remove_rules };
            print_change(
                out,
                "Updated",
                &context.api().await?.change(Method::PATCH, &path.join(&name), &patch).await?,
            )
        }
        Action::Delete { name, keep_sessions, delete_sessions, yes } => {
            let choice = (keep_sessions || delete_sessions).then_some(keep_sessions);
            let sessions = if keep_sessions { "" } else { " and its sessions" };
            out.confirm(yes, &format!("permanently delete the user {name}{sessions}")).await?;
            print_change(
                out,
                "Deleted",
                &context.api().await?.delete(&path.join(&name).with_some("keepSessions", choice)).await?,
            )
        }
        Action::Import(args) => import::run(args, context).await,
    }
}

fn summary(user: User) -> [Cell; 4] {
    row![
        user.name,
        format::name(&user.source),
        user.rules.map(|rules| rules.len() as u64),
        user.change_time.as_deref().map(format::relative)
    ]
}

fn print(out: &Output, user: User) -> Result<()> {
    out.fields([
        ("User", user.name.into()),
        ("Source", format::name(&user.source).into()),
        ("File", user.file.into()),
        ("Changed", user.change_time.as_deref().map(format::time_and_age).into()),
        ("Rules", user.rules.as_ref().map(|rules| rules.len() as u64).into()),
    ])?;
    let rules = (1_u64..).zip(user.rules.unwrap_or_default());
    out.section(["RULE", "DEFINITION"], rules.map(|(number, rule)| row![number, json!(rule).to_string()]))
}

fn print_change(out: &Output, verb: &str, document: &Value) -> Result<()> {
    let UserChange { name, password, missing } = parse(document)?;
    warn_unapplied(out, &missing);
    let password = password.map(|password| format!(" Password (shown only once): {password}"));
    out.done(format!("{verb} the user {name}.{}", password.unwrap_or_default()), document)
}

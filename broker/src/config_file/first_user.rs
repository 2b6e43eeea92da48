//! Turns `TIDEMILL_USER` and its password into a password file that exists only in the memory of this process.

use super::references::variable;
use ring::rand::{SystemRandom, generate};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use tidemill_access::{hash, password_file};
use tidemill_contract::config::{Auth, Config};
use tidemill_contract::{input_file, text};
use tidemill_runtime::platform::memory_file;

/// It is created once, so that a reloaded config has the same path.
static FILE: LazyLock<Result<Option<(File, PathBuf)>, String>> = LazyLock::new(create);

/// Adds the password file, unless the variables are unset or `auth` has the file.
pub(super) fn add_to(auth: &mut Auth) -> Result<(), String> {
    if let Some((_, path)) = FILE.as_ref()?
        && !auth.password_files.contains(path)
    {
        auth.password_files.insert(0, path.clone());
    }
    Ok(())
}

/// Fails if a listener accepts anonymous clients only because `TIDEMILL_USER` is empty.
pub(super) fn check_blank(Config { auth, listeners, .. }: &Config) -> Result<(), String> {
    let is_open = !auth.anonymous
        && listeners.0.iter().any(|one| one.anonymous.is_none() && auth.admits_anonymous(one));
    if is_open && std::env::var_os("TIDEMILL_USER").is_some_and(|user| user.is_empty()) {
        return Err("TIDEMILL_USER is empty, so clients would need no password; set a username, or unset the variable".to_owned());
    }
    Ok(())
}

fn create() -> Result<Option<(File, PathBuf)>, String> {
    let (user, password) = match (
        variable("TIDEMILL_USER")?,
        variable("TIDEMILL_PASSWORD")?,
        variable("TIDEMILL_PASSWORD_FILE")?,
    ) {
        (None, None, None) => return Ok(None),
        (Some(user), Some(password), None) => (user, password),
        (Some(user), None, Some(path)) => (
            user,
            read_password(Path::new(&path))
                .map_err(|reason| format!("cannot use TIDEMILL_PASSWORD_FILE: {reason}"))?,
        ),
        _ => {
            return Err("set TIDEMILL_USER with exactly one of TIDEMILL_PASSWORD and TIDEMILL_PASSWORD_FILE"
                .to_owned());
        }
    };
    if !password_file::takes_name(&user) {
        return Err(
            "TIDEMILL_USER must not begin with #, begin or end with a space, or contain a control character"
                .to_owned(),
        );
    }
    let salt = generate(&SystemRandom::new()).map_err(|_| "cannot generate a random salt")?;
    let hash = hash::hash_chosen(password.as_bytes(), &salt.expose());
    let file = memory_file("first-user")
        .and_then(|(mut file, path)| writeln!(file, "{user}:{hash}").map(|()| Some((file, path))));
    file.map_err(|error| format!("cannot create TIDEMILL_USER: {error}; use auth.passwordFiles"))
}

fn read_password(path: &Path) -> Result<String, String> {
    let bytes = input_file::read_once(path, 64 << 10).map_err(|error| error.to_string())?;
    let text = text::decode_strict(&bytes).map_err(|error| error.to_string())?;
    let password = text.trim();
    if password.lines().count() != 1 {
        return Err("expected the password in line 1, and no other text".to_owned());
    }
    Ok(password.to_owned())
}

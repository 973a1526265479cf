//! Completing the table `credentials` from options and the environment, one key at a time.

use rocketmq_transport::text;
use serde_json::Value;

use super::{
    section::Table,
    variables::{Variables, expand_secret},
};
use crate::connect::access::{AccessKeys, SECRET_KEY_VARIABLE};

/// Fills in the keys of `table`, and replaces its placeholders.
pub(super) fn complete(
    table: &mut Table,
    given: &AccessKeys<'_>,
    variables: &mut Variables,
) -> Result<(), String> {
    if table.keys().any(|key| !KEYS.contains(&key.as_str())) {
        // Deserializing reports the misspelt key, which helps more than calling the right one missing.
        return Ok(());
    }
    let access_key = match (given.access_key, take(table, "access_key")) {
        (Some(given), Ok(Some(stored))) if stored != given => {
            // The secret and the token in the file are those of another account.
            table.clear();
            given.into()
        }
        (Some(given), _) => given.into(),
        (None, stored) if !given.uses_environment => stored?.ok_or("`access_key` is missing")?,
        (None, stored) => stored?.ok_or("`access_key` is missing, so pass --access-key")?,
    };
    let file = table.remove("secret_key_file").filter(|file| !file.is_null());
    let stored = match (take(table, "secret_key"), file) {
        (stored, None) => stored,
        (Ok(None), Some(file)) => secret_in(file, variables),
        _ => return Err("`secret_key` and `secret_key_file` are mutually exclusive".into()),
    };
    let secret_key = secret_key(stored, given)?;
    let security_token = take(table, "security_token")?;
    table.insert("access_key".into(), access_key);
    table.insert("secret_key".into(), secret_key);
    table.insert("security_token".into(), security_token.into());
    // Converting a number back to text could change it, as with 1e5 or 1.50.
    match table.iter().find(|(_, value)| value.is_number() || value.is_boolean()) {
        Some((key, _)) => Err(format!("`{key}` must be a string, so put it in quotes")),
        None => Ok(()),
    }
}

/// Chooses among the secret keys of the option, the file (`stored`) and the environment.
fn secret_key(stored: Result<Option<Value>, String>, given: &AccessKeys<'_>) -> Result<Value, String> {
    // A variable that is left in the shell must not replace the file's secret, unless an option asks for it.
    if let (Ok(Some(stored)), false) = (&stored, given.has_option()) {
        return Ok(stored.clone());
    }
    let problem = match (given.secret_key()?, stored) {
        (Some(given), _) => return Ok(given.into()),
        (None, Ok(Some(stored))) => return Ok(stored),
        (None, Ok(None)) => "there is no `secret_key` for this access key".to_owned(),
        (None, Err(problem)) => problem,
    };
    if !given.uses_environment {
        return Err(problem);
    }
    Err(format!("{problem}; --secret-key-file or {SECRET_KEY_VARIABLE} can give the secret key"))
}

/// The secret key in the `file` that the settings name.
fn secret_in(mut file: Value, variables: &mut Variables) -> Result<Option<Value>, String> {
    variables.expand(&mut file)?;
    let path = file.as_str().ok_or("`secret_key_file` must be a string")?;
    let secret = text::read_secret(path.as_ref());
    Ok(Some(secret.map_err(|error| format!("`secret_key_file` cannot be read: {error}"))?.into()))
}

/// Removes `key`, and returns its expanded value. An empty value counts as missing.
fn take(table: &mut Table, key: &str) -> Result<Option<Value>, String> {
    let mut value = table.remove(key).unwrap_or_default();
    expand_secret(&mut value)?;
    Ok(Some(value).filter(|value| !value.is_null() && value != ""))
}

const KEYS: [&str; 4] = ["access_key", "secret_key", "secret_key_file", "security_token"];

//! The keys of the access control.

use std::{env, fs, path::Path, sync::Arc};

use rocketmq_transport::{AclSigner, Excerpt, text};

use crate::{args::AccessArgs, error::CommandError};

/// The signer of requests. `None` without an access key.
pub(crate) fn signer(access: &AccessArgs) -> Result<Option<Arc<AclSigner>>, CommandError> {
    let Some(access_key) = &access.access_key else { return Ok(None) };
    let secret = match &access.secret_key_file {
        Some(path) => secret_in(path)?,
        None => env::var(SECRET_KEY_VARIABLE).map_err(|error| match error {
            env::VarError::NotPresent => CommandError::usage(format_args!(
                "--access-key needs --secret-key-file or {SECRET_KEY_VARIABLE}"
            )),
            // The text of the error would contain the value.
            env::VarError::NotUnicode(_) => {
                CommandError::usage(format_args!("{SECRET_KEY_VARIABLE} is not UTF-8"))
            }
        })?,
    };
    let signer = AclSigner::new(access_key, &secret).map_err(CommandError::usage)?;
    Ok(Some(Arc::new(signer)))
}

/// The secret key in a file, without white space around it: `echo key > file` in `cmd` writes a blank after it.
fn secret_in(path: &Path) -> Result<String, CommandError> {
    let name = Excerpt::text(path.display());
    let unreadable = |error| CommandError::usage(format_args!("{name} cannot be read: {error}"));
    let text = fs::read(path).and_then(|bytes| text::decode(&bytes)).map_err(unreadable)?;
    let text = String::from_utf8(text)
        .map_err(|_| CommandError::usage(format_args!("{name} does not hold UTF-8")))?;
    let secret = text::trim(&text);
    if secret.contains(['\r', '\n', '\0']) {
        return Err(CommandError::usage(format_args!(
            "{name} must hold only the secret key, as one line of text"
        )));
    }
    Ok(secret.to_owned())
}

/// The environment variable with the secret key, if no file is named.
const SECRET_KEY_VARIABLE: &str = "RMQ_SECRET_KEY";

//! Credentials for access control.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::Args;
use rocketmq_transport::{AclSigner, text};

use crate::error::CommandError;

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    /// Access key. The secret key is read from --secret-key-file, or from the RMQ_SECRET_KEY environment
    /// variable
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) access_key: Option<String>,

    /// File containing the secret key for --access-key or --config; surrounding whitespace is ignored
    // Otherwise clap would quote a secret that begins with a hyphen as an unknown option.
    #[arg(long, value_name = "PATH", allow_hyphen_values = true)]
    pub(crate) secret_key_file: Option<PathBuf>,

    /// Namespace for topics and groups; names are then given and printed without the prefix [default: the
    /// instance id in a name server address such as MQ_INST_1_a.example.com:80]
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,

    /// Namespace to send in each request header, like the Java client's namespaceV2
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace_v2: Option<String>,

    /// Instance name in the client id that brokers list [default: the process id]
    #[arg(long, value_name = "NAME")]
    pub(crate) instance_name: Option<String>,
}

/// The keys that options and the environment give.
pub(super) struct AccessKeys<'a> {
    pub(super) access_key: Option<&'a str>,
    /// The content of `--secret-key-file`.
    file_secret: Option<String>,
    /// Whether `RMQ_SECRET_KEY` and `NAMESRV_ADDR` are meant for this cluster.
    pub(super) uses_environment: bool,
}

impl<'a> AccessKeys<'a> {
    /// For a second cluster, to which neither the options nor the environment apply.
    pub(super) const NONE: Self = Self { access_key: None, file_secret: None, uses_environment: false };

    pub(super) fn read(args: &'a AccessArgs) -> Result<Self, CommandError> {
        let file_secret = args.secret_key_file.as_deref().map(secret_in).transpose()?;
        Ok(Self { access_key: args.access_key.as_deref(), file_secret, uses_environment: true })
    }

    /// Whether the command line has an option for one of the keys.
    pub(super) const fn has_option(&self) -> bool {
        self.access_key.is_some() || self.file_secret.is_some()
    }

    /// The secret key of `--secret-key-file`, or else of the environment.
    pub(super) fn secret_key(&self) -> Result<Option<String>, String> {
        if let Some(secret) = &self.file_secret {
            return Ok(Some(secret.clone()));
        }
        match env::var(SECRET_KEY_VARIABLE) {
            _ if !self.uses_environment => Ok(None),
            Ok(secret) => Ok(Some(secret)),
            Err(env::VarError::NotPresent) => Ok(None),
            // The text of the error would contain the value.
            Err(env::VarError::NotUnicode(_)) => Err(format!("{SECRET_KEY_VARIABLE} is not UTF-8")),
        }
    }

    /// The signer with these keys alone. `None` if no option asks for one.
    pub(super) fn signer(&self) -> Result<Option<AclSigner>, CommandError> {
        if !self.has_option() {
            return Ok(None);
        }
        let Some(access_key) = self.access_key else {
            return Err(CommandError::usage(
                "--secret-key-file needs --access-key, or `credentials.access_key` in --config",
            ));
        };
        let Some(secret) = self.secret_key().map_err(CommandError::usage)? else {
            return Err(CommandError::usage(format_args!(
                "--access-key needs --secret-key-file or {SECRET_KEY_VARIABLE}"
            )));
        };
        AclSigner::new(access_key, secret).map(Some).map_err(CommandError::usage)
    }
}

fn secret_in(path: &Path) -> Result<String, CommandError> {
    // The path is not shown, since people pass the secret itself by mistake.
    text::read_secret(path).map_err(|error| {
        CommandError::usage(format_args!("the file given to --secret-key-file cannot be read: {error}"))
    })
}

/// The environment variable with the secret key, if no file is named.
pub(super) const SECRET_KEY_VARIABLE: &str = "RMQ_SECRET_KEY";

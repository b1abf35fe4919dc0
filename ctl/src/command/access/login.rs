//! `lvsctl login`: imports a credentials file from `lvsctl operator create` as a context.

use std::path::PathBuf;

use lvsmesh_core::model::text::is_name;
use serde::Serialize;

use super::context;
use crate::config::contexts::DEFAULT_CONTEXT;
use crate::config::file::ConfigFile;
use crate::error::Failure;
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::tls::{Certificates, Pem};

/// Add a context from a file written by `lvsctl operator create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Login {
    /// The login file; `-` reads standard input.
    file: PathBuf,

    /// Name of the context. Default: the fleet's name.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
}

impl Login {
    #[expect(
        clippy::unused_async,
        reason = "every command runs like this, and others ask an agent"
    )]
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (source, text) = manifest::read_text(&self.file)?;
        let file = ConfigFile::parse(&source, &text)?;
        let invalid_file = |reason: &str| {
            Failure::failed(format!(
                "{source} is not a credentials file from `lvsctl operator create`: {reason}"
            ))
            .with_hint(
                "create one with `lvsctl operator create NAME --role ROLE`, as root on a director",
            )
        };
        let (Some(ca), Some(cert), Some(key)) = (&file.ca, &file.cert, &file.key) else {
            return Err(invalid_file("it needs `ca`, `cert` and `key`"));
        };
        if [ca, cert, key].into_iter().any(|pem| matches!(pem, Pem::File(_))) {
            return Err(invalid_file(
                "it refers to certificates in other files instead of embedding them",
            ));
        }
        if file.endpoints.is_empty() {
            return Err(invalid_file("`endpoints` is empty"));
        }
        Certificates::read(ca, cert, key)?.validate().map_err(|reason| invalid_file(&reason))?;
        let name = self.name.unwrap_or_else(|| file.fleet.clone());
        if !is_name(&name) || name == DEFAULT_CONTEXT {
            return Err(Failure::usage(format!("invalid context name `{name}`"))
                .with_hint("choose a name with --as: 1 to 63 characters of a-z, 0-9 and `-`"));
        }
        let contexts = context::user_contexts()?;
        let existing = ConfigFile::read(&contexts.config_path(&name))?;
        if let Some(existing) = &existing
            && existing.operator != file.operator
        {
            let (old_operator, new_operator) = (&existing.operator, &file.operator);
            let reason = format!(
                "context `{name}` belongs to operator {old_operator}, but {source} is a login for operator {new_operator}"
            );
            return Err(Failure::failed(reason).with_hint(format!(
                "use --as to keep both, or delete the existing context and its key with `lvsctl context remove {name}`"
            )));
        }
        if existing.is_some_and(|existing| existing.ca != file.ca) {
            let reason = format!("context `{name}` belongs to another fleet, or to an older CA");
            return Err(Failure::failed(reason).with_hint(format!(
                "use --as to keep both, or delete the existing context with `lvsctl context remove {name}`"
            )));
        }
        contexts.save(&name, &file)?;
        contexts.set_current(&name)?;
        let ConfigFile { operator, role, cert_expires_at: until, .. } = &file;
        let json = Json { name: &name, operator, role, until };
        let table = || format!("logged in to {name} as {operator} ({role}), valid until {until}\n");
        let text = format_output(options.format(), &json, table)?;
        let mut outcome = Outcome::success(text);
        if self.file.as_os_str() != "-" {
            outcome.stderr =
                format!("{source} contains the private key and is no longer needed: delete it\n");
        }
        Ok(outcome)
    }
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    name: &'a str,
    operator: &'a str,
    role: &'a str,
    until: &'a str,
}

//! `lvsctl login`: takes over what `lvsctl operator create` has written.

use std::path::PathBuf;

use lvsmesh_core::model::text::is_name;
use serde::Serialize;

use super::context;
use crate::config::contexts::DEFAULT;
use crate::config::file::File;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (source, text) = manifest::text(&self.file)?;
        let file = File::parse(&source, &text)?;
        let wrong = |why: &str| {
            Failure::new(
                Exit::Failed,
                format!("{source} is not a credentials file from `lvsctl operator create`: {why}"),
            )
            .hint(
                "create one with `lvsctl operator create NAME --role ROLE`, as root on a director",
            )
        };
        let (Some(ca), Some(cert), Some(key)) = (&file.ca, &file.cert, &file.key) else {
            return Err(wrong("it needs `ca`, `cert` and `key`"));
        };
        if [ca, cert, key].into_iter().any(|pem| matches!(pem, Pem::File(_))) {
            return Err(wrong(
                "it refers to certificates in other files instead of embedding them",
            ));
        }
        if file.endpoints.is_empty() {
            return Err(wrong("`endpoints` is empty"));
        }
        Certificates::read(ca, cert, key)?.check().map_err(|why| wrong(&why))?;
        let name = self.name.unwrap_or_else(|| file.fleet.clone());
        if !is_name(&name) || name == DEFAULT {
            return Err(Failure::usage(format!("invalid context name `{name}`"))
                .hint("choose a name with --as: 1 to 63 characters of a-z, 0-9 and `-`"));
        }
        let contexts = context::own()?;
        let before = File::read(&contexts.file(&name))?;
        if let Some(before) = before.as_ref().filter(|before| before.operator != file.operator) {
            let (theirs, yours) = (&before.operator, &file.operator);
            let why = format!(
                "context `{name}` belongs to operator {theirs}, but {source} is a login for operator {yours}"
            );
            return Err(Failure::new(Exit::Failed, why).hint(format!(
                "use --as to keep both, or delete the existing context and its key with `lvsctl context remove {name}`"
            )));
        }
        if before.is_some_and(|before| before.ca != file.ca) {
            let why = format!("context `{name}` belongs to another fleet, or to an older CA");
            return Err(Failure::new(Exit::Failed, why).hint(format!(
                "use --as to keep both, or delete the existing context with `lvsctl context remove {name}`"
            )));
        }
        contexts.keep(&name, &file)?;
        contexts.choose(&name)?;
        let json =
            Json { name: &name, operator: &file.operator, role: &file.role, until: &file.until };
        let text = present(options.format(), &json, || {
            let File { operator, role, until, .. } = &file;
            format!("logged in to {name} as {operator} ({role}), valid until {until}\n")
        })?;
        let mut done = Done::printed(text);
        if self.file.as_os_str() != "-" {
            done.complaint =
                format!("{source} contains the private key and is no longer needed: delete it\n");
        }
        Ok(done)
    }
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    name: &'a str,
    operator: &'a str,
    role: &'a str,
    until: &'a str,
}

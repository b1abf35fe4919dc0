//! `lvsctl login`: takes over what `lvsctl operator create` has written.

use std::path::PathBuf;

use lvsmesh_core::model::text::is_name;
use serde::Serialize;

use super::context;
use crate::config::contexts::DEFAULT;
use crate::config::file::File;
use crate::failure::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
use crate::tls::{Certificates, Pem};

/// Ask a fleet from this machine, with the file that `lvsctl operator create` has written.
#[derive(Debug, clap::Args)]
pub(crate) struct Login {
    /// That file; - reads standard input.
    file: PathBuf,

    /// What to call the fleet here, if two have one name.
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
            Failure::new(Exit::Failed, format!("{source} is no login: {why}")).hint(
                "`lvsctl operator create NAME --role ROLE`, as root on a director, writes one",
            )
        };
        let (Some(ca), Some(cert), Some(key)) = (&file.ca, &file.cert, &file.key) else {
            return Err(wrong("it needs `ca`, `cert` and `key`"));
        };
        if [ca, cert, key].into_iter().any(|pem| matches!(pem, Pem::File(_))) {
            return Err(wrong("its certificates are in other files"));
        }
        if file.endpoints.is_empty() {
            return Err(wrong("it names no agent in `endpoints`"));
        }
        Certificates::read(ca, cert, key)?.check().map_err(|why| wrong(&why))?;
        let name = self.name.unwrap_or_else(|| file.fleet.clone());
        if !is_name(&name) || name == DEFAULT {
            return Err(Failure::usage(format!("`{name}` cannot be the name of a context"))
                .hint("--as gives it one of 1 to 63 characters of a-z, 0-9 and `-`"));
        }
        let contexts = context::own()?;
        let before = File::read(&contexts.file(&name))?;
        if let Some(before) = before.as_ref().filter(|before| before.operator != file.operator) {
            let (theirs, yours) = (&before.operator, &file.operator);
            let why = format!("context `{name}` is {theirs}'s, and {source} is {yours}'s");
            return Err(Failure::new(Exit::Failed, why).hint(format!(
                "--as keeps both; `lvsctl context remove {name}` forgets the one that is there, with its key"
            )));
        }
        if before.is_some_and(|before| before.ca != file.ca) {
            let why = format!("context `{name}` is of another fleet, or of an older authority");
            return Err(Failure::new(Exit::Failed, why).hint(format!(
                "--as keeps both; `lvsctl context remove {name}` forgets the one that is there"
            )));
        }
        contexts.keep(&name, &file)?;
        contexts.choose(&name)?;
        let json =
            Json { name: &name, operator: &file.operator, role: &file.role, until: &file.until };
        let text = present(options.format(), &json, || {
            let File { operator, role, until, .. } = &file;
            format!("lvsctl asks fleet {name} as {operator} ({role}) until {until}\n")
        })?;
        let mut done = Done::printed(text);
        if self.file.as_os_str() != "-" {
            done.complaint =
                format!("{source} is not needed any more, and has the key: delete it\n");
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

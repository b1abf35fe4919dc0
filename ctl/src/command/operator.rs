//! `lvsctl operator`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::model::text::parse_duration;
use lvsmesh_proto::v1;
use rcgen::{CertificateParams, KeyPair};
use serde::Serialize;

use super::get::STALE;
use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::config::file::File;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};
use crate::private_file::write_private;
use crate::render::{self, time};
use crate::tls::Pem;

/// Manage operator certificates of the built-in CA.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Operator {
    /// Issue an operator certificate, and write a file for `lvsctl login`.
    Create(Create),
    /// List the valid operator certificates.
    List,
    /// Revoke operator certificates, with immediate effect.
    Revoke {
        /// An operator's name, to revoke all their certificates, or a certificate ID.
        #[arg(value_name = "NAME", add = Names::Operators)]
        which: String,
    },
}

/// For whom.
#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// The person or program, as shown in the history.
    name: String,

    /// The role: viewer, operator, editor or admin.
    #[arg(long, value_name = "ROLE", add = Names::Roles)]
    role: String,

    /// Validity, such as 8h or 30d.
    #[arg(long = "for", value_name = "DURATION", default_value = "30d", value_parser = lifetime)]
    lifetime: Duration,

    /// Output file, readable only by you; `-` is standard output. Default: NAME.login.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Instead, create this directory with ca.pem, cert.pem and key.pem, for programs such as Prometheus.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "file")]
    pem: Option<PathBuf>,
}

/// Days beside the units of other durations.
pub(super) fn lifetime(text: &str) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    let span = match days {
        Some(days) => Some(Duration::from_secs(u64::from(days) * 24 * 60 * 60)),
        None => parse_duration(text),
    };
    span.filter(|span| !span.is_zero())
        .ok_or_else(|| format!("invalid duration `{text}`: expected a value such as 8h or 30d"))
}

impl Operator {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Create(wish) => create(&client, format, wish).await,
            Self::List => list(&client, format).await,
            Self::Revoke { which } => revoke(&client, format, which).await,
        }
    }
}

async fn create(client: &Client, format: Format, wish: Create) -> Result<Done, Failure> {
    let Create { name, role, lifetime, file, pem } = wish;
    let as_pem = pem.is_some();
    let file = pem.or(file).unwrap_or_else(|| PathBuf::from(format!("{name}.login")));
    let printed = !as_pem && file == Path::new("-");
    let shown = file.display().to_string();
    if !printed && file.exists() {
        return Err(Failure::new(Exit::Failed, format!("{shown} already exists")).hint(
            if as_pem {
                "choose a directory that does not exist yet"
            } else {
                "choose another file with -f"
            },
        ));
    }
    let failed =
        |error: rcgen::Error| Failure::new(Exit::Failed, format!("cannot generate a key: {error}"));
    let key = KeyPair::generate().map_err(failed)?;
    // The key stays here: the fleet sees what it signed.
    let request = CertificateParams::default().serialize_request(&key).map_err(failed)?;
    let request = v1::CreateOperatorRequest {
        name,
        role,
        lifetime_ms: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX),
        request: request.der().to_vec(),
    };
    let answer = client
        .call(Repeat::IfUndone, request, async |control, request| {
            control.create_operator(request).await
        })
        .await?;
    let operator = answer.operator.unwrap_or_default();
    let parts = [
        ("ca.pem", answer.authority.clone()),
        ("cert.pem", answer.certificate.clone()),
        ("key.pem", key.serialize_pem()),
    ];
    let login = File {
        endpoints: answer.endpoints,
        ca: Some(Pem::Text(answer.authority)),
        cert: Some(Pem::Text(answer.certificate)),
        key: Some(Pem::Text(key.serialize_pem())),
        insecure: false,
        fleet: answer.fleet,
        operator: operator.name.clone(),
        role: operator.role.clone(),
        until: time(operator.end_unix_ms),
    };
    if printed {
        return Ok(Done::printed(login.text()));
    }
    let written = match as_pem {
        true => std::fs::create_dir(&file).and_then(|()| {
            parts
                .iter()
                .try_for_each(|(name, text)| write_private(&file.join(name), text.as_bytes()))
        }),
        false => write_private(&file, login.text().as_bytes()),
    };
    written.map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write {shown}: {error}"))
            .hint(format!("revoke the certificate with `lvsctl operator revoke {}`", operator.id))
    })?;
    let json = Json { operator: &operator, file: &shown };
    present(format, &json, || {
        let next = match as_pem {
            true => "It contains ca.pem, cert.pem and key.pem, readable only by you.".to_owned(),
            false => format!(
                "Transfer it securely to the operator's machine, and run\n\n  lvsctl login {}",
                file.file_name().unwrap_or_default().display()
            ),
        };
        format!(
            "{shown} contains the credentials of operator {} ({}), valid until {}. {next}\n",
            operator.name, operator.role, login.until
        )
    })
    .map(Done::printed)
}

async fn list(client: &Client, format: Format) -> Result<Done, Failure> {
    let request = v1::ListOperatorsRequest {};
    let answer = client
        .call(Repeat::Freely, request, async |control, request| {
            control.list_operators(request).await
        })
        .await?;
    let text = present(format, &answer.operators, || {
        render::operator_certificates::table(&answer.operators)
    })?;
    let complaint = if answer.stale { STALE.to_owned() } else { String::new() };
    Ok(Done { complaint, ..Done::printed(text) })
}

async fn revoke(client: &Client, format: Format, which: String) -> Result<Done, Failure> {
    let request = v1::RevokeOperatorRequest { which };
    let answer = client
        .call(Repeat::IfUndone, request, async |control, request| {
            control.revoke_operator(request).await
        })
        .await?;
    let table = || {
        let line = |one: &v1::Operator| format!("certificate {} of {} revoked\n", one.id, one.name);
        answer.operators.iter().map(line).collect()
    };
    present(format, &answer.operators, table).map(Done::printed)
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    operator: &'a v1::Operator,
    file: &'a str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_may_be_in_days() {
        assert_eq!(lifetime("30d"), Ok(Duration::from_secs(30 * 86_400)));
        assert_eq!(lifetime("8h"), Ok(Duration::from_secs(8 * 3600)));
        for wrong in ["0d", "d", "-1d", "30", "99999999999d"] {
            assert!(lifetime(wrong).is_err(), "{wrong}");
        }
    }
}

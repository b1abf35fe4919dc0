//! `lvsctl operator`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::model::text::parse_duration;
use lvsmesh_core::pki::pool_scope::PoolScope;
use lvsmesh_core::time::millis;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use rcgen::{CertificateParams, KeyPair};
use serde::Serialize;

use crate::client::{Client, Retry};
use crate::completion_argument_kinds::Names;
use crate::config::file::ConfigFile;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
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

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// The person or program, as shown in the history.
    name: String,

    /// The role: viewer, operator, editor or admin.
    #[arg(long, value_name = "ROLE", add = Names::OperatorRoles)]
    role: String,

    /// With --role operator: allow only drains, overrides and pushes, and only in the pools that match one of these
    /// patterns, such as 'shop-*,cart'.
    #[arg(long, value_name = "PATTERN")]
    pools: Option<PoolScope>,
    /// Validity, such as 8h or 30d.
    #[arg(long = "for", value_name = "DURATION", default_value = "30d", value_parser = parse_lifetime)]
    lifetime: Duration,

    /// Output file, readable only by you; `-` is standard output. Default: NAME.login.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Instead, create this directory with ca.pem, cert.pem and key.pem, for programs such as Prometheus.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "file")]
    pem: Option<PathBuf>,
}

/// Parses a non-zero duration that may also be given in days.
pub(crate) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    let duration = match days {
        Some(days) => Some(Duration::from_secs(u64::from(days) * 24 * 60 * 60)),
        None => parse_duration(text),
    };
    duration
        .filter(|duration| !duration.is_zero())
        .ok_or_else(|| format!("invalid duration `{text}`: expected a value such as 8h or 30d"))
}

impl Operator {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Create(args) => create_operator(&client, format, args).await,
            Self::List => list_operators(&client, format).await,
            Self::Revoke { which } => revoke_operator(&client, format, which).await,
        }
    }
}

/// Returns a private key, which stays on this machine, and the signing request that the fleet receives.
pub(super) fn generate_key() -> Result<(KeyPair, Vec<u8>), Failure> {
    let key_error =
        |error: rcgen::Error| Failure::failed(format!("cannot generate a key: {error}"));
    let key = KeyPair::generate().map_err(key_error)?;
    let request = CertificateParams::default().serialize_request(&key).map_err(key_error)?;
    Ok((key, request.der().to_vec()))
}

/// Returns the login for the certificate that the fleet has issued for `key`.
pub(super) fn login_file(response: &v1::CreateOperatorResponse, key: &KeyPair) -> ConfigFile {
    let operator = response.operator.clone().unwrap_or_default();
    ConfigFile {
        endpoints: response.endpoints.clone(),
        ca: Some(Pem::Text(response.authority.clone())),
        cert: Some(Pem::Text(response.certificate.clone())),
        key: Some(Pem::Text(key.serialize_pem())),
        insecure: false,
        fleet: response.fleet.clone(),
        operator: operator.name,
        role: operator.role,
        cert_expires_at: time(operator.end_unix_ms),
    }
}

async fn create_operator(
    client: &Client,
    format: Format,
    args: Create,
) -> Result<Outcome, Failure> {
    let Create { name, role, pools, lifetime, file, pem } = args;
    let pools = pools.map_or_default(|pools| pools.to_string());
    let as_pem = pem.is_some();
    let file = pem.or(file).unwrap_or_else(|| PathBuf::from(format!("{name}.login")));
    let to_stdout = !as_pem && file == Path::new("-");
    let display_path = file.display().to_string();
    if !to_stdout && file.exists() {
        let hint = match as_pem {
            true => "choose a directory that does not exist yet",
            false => "choose another file with -f",
        };
        return Err(Failure::failed(format!("{display_path} already exists")).with_hint(hint));
    }
    let (key, csr) = generate_key()?;
    let request = v1::CreateOperatorRequest {
        name,
        role,
        lifetime_ms: millis(lifetime),
        request: csr,
        pools: pools.clone(),
    };
    let response =
        client.call_mutating(Retry::Never, request, ControlClient::create_operator).await?;
    let login = login_file(&response, &key);
    let operator = response.operator.unwrap_or_default();
    if operator.pools != pools {
        // Its key is discarded, so nobody can use that certificate.
        revoke_operator(client, format, operator.id).await?;
        return Err(Failure::failed("cannot use --pools: an agent is older than 0.11.0"));
    }
    let pem_files = [
        ("ca.pem", response.authority),
        ("cert.pem", response.certificate),
        ("key.pem", key.serialize_pem()),
    ];
    if to_stdout {
        return Ok(Outcome::success(login.to_yaml()));
    }
    let written = match as_pem {
        true => std::fs::create_dir(&file).and_then(|()| {
            pem_files
                .iter()
                .try_for_each(|(name, text)| write_private(&file.join(name), text.as_bytes()))
        }),
        false => write_private(&file, login.to_yaml().as_bytes()),
    };
    written.map_err(|error| {
        let hint = format!("revoke the certificate with `lvsctl operator revoke {}`", operator.id);
        Failure::failed(format!("cannot write {display_path}: {error}")).with_hint(hint)
    })?;
    let json = Json { operator: &operator, file: &display_path };
    format_output(format, &json, || {
        let next_steps = match as_pem {
            true => "It contains ca.pem, cert.pem and key.pem, readable only by you.".to_owned(),
            false => format!(
                "Transfer it securely to the operator's machine, and run\n\n  lvsctl login {}",
                file.file_name().unwrap_or_default().display()
            ),
        };
        format!(
            "{display_path} contains the credentials of operator {} ({}), valid until {}. {next_steps}\n",
            operator.name, operator.role, login.cert_expires_at
        )
    })
    .map(Outcome::success)
}

async fn list_operators(client: &Client, format: Format) -> Result<Outcome, Failure> {
    let request = v1::ListOperatorsRequest {};
    let response = client.call(request, ControlClient::list_operators).await?;
    let table = || render::operator_certificates::render_table(&response.operators);
    let text = format_output(format, &response.operators, table)?;
    Ok(Outcome::success(text).with_stale_warning(response.stale))
}

async fn revoke_operator(
    client: &Client,
    format: Format,
    name_or_id: String,
) -> Result<Outcome, Failure> {
    let request = v1::RevokeOperatorRequest { which: name_or_id };
    let response =
        client.call_mutating(Retry::Never, request, ControlClient::revoke_operator).await?;
    let table = || {
        let line = |operator: &v1::Operator| {
            format!("certificate {} of {} revoked\n", operator.id, operator.name)
        };
        response.operators.iter().map(line).collect()
    };
    format_output(format, &response.operators, table).map(Outcome::success)
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    operator: &'a v1::Operator,
    file: &'a str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_accepts_days() {
        assert_eq!(parse_lifetime("30d"), Ok(Duration::from_hours(30 * 24)));
        assert_eq!(parse_lifetime("8h"), Ok(Duration::from_hours(8)));
        for invalid in ["0d", "d", "-1d", "30", "99999999999d"] {
            assert!(parse_lifetime(invalid).is_err(), "{invalid}");
        }
    }
}

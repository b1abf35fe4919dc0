//! `lvsctl token`.

use std::convert::Infallible;
use std::time::Duration;

use lvsmesh_core::time::millis;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::operator::parse_lifetime;
use crate::client::{Client, Retry};
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render;

/// Manage join tokens.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Token {
    /// Create a join token, and print the join command.
    Create(Create),
    /// List the join tokens.
    List,
    /// Revoke a join token. Nodes that joined with it stay.
    Revoke {
        /// An ID from `lvsctl token list`, or the whole token.
        #[arg(value_parser = parse_token_id, add = Names::Tokens)]
        id: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Roles of the joining machines: `director`, `realserver`, or both separated by a comma.
    #[arg(long, value_name = "ROLES", value_delimiter = ',', default_value = "realserver")]
    roles: Vec<String>,

    /// For real servers that are expected to disappear, as under an autoscaler. The fleet forgets them by itself.
    #[arg(long)]
    ephemeral: bool,
    /// How many machines may join with it. With --ephemeral, the default is 1000000.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(default_value_if("ephemeral", "true", "1000000"))]
    uses: u32,

    /// Validity, such as 1h or 7d.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = parse_lifetime)]
    lifetime: Duration,

    /// Only for machines whose names match this pattern, such as web-*.
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    name: String,

    /// Only for machines in this network, such as 192.0.2.0/24.
    #[arg(long, value_name = "NETWORK", default_value = "", hide_default_value = true)]
    from: String,
}

/// Extracts the ID from a whole token, so that the token's secret is never sent.
#[expect(clippy::unnecessary_wraps, reason = "a parser of arguments may fail")]
fn parse_token_id(text: &str) -> Result<String, Infallible> {
    let text = text.trim().to_ascii_lowercase();
    let id = text.strip_prefix("lvsmesh-").and_then(|rest| rest.split('-').next());
    Ok(id.unwrap_or(&text).to_owned())
}

const DIRECTOR_NOTE: &str = "note: agent.toml is not replicated. Give a new director the [notify] section \
     of the others,\nand the [track] items that this command lacks.\n";

const EPHEMERAL_NOTE: &str = "note: whoever has this token, or an image that contains it, can join a machine and \
                              read the\ndocument with its secrets. Limit it with --from.\n";

impl Token {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Create(args) => create_token(&client, format, args).await,
            Self::List => list_tokens(&client, format).await,
            Self::Revoke { id } => revoke_token(&client, format, id).await,
        }
    }
}

async fn create_token(client: &Client, format: Format, args: Create) -> Result<Outcome, Failure> {
    let Create { roles, ephemeral, uses, lifetime, name, from } = args;
    let request = v1::CreateTokenRequest {
        roles,
        uses,
        lifetime_ms: millis(lifetime),
        names: name,
        from,
        ephemeral,
    };
    let response = client.call_mutating(Retry::Never, request, ControlClient::create_token).await?;
    if let Some(token) = response.token.as_ref().filter(|it| ephemeral && !it.ephemeral) {
        revoke_token(client, format, token.id.clone()).await?;
        return Err(Failure::failed("cannot use --ephemeral: an agent is older than 0.11.0"));
    }
    let text = format_output(format, &response, || render::token::join_command(&response))?;
    let is_for_director = response.token.iter().flat_map(|it| &it.roles).any(|it| it == "director");
    let notes = [(is_for_director, DIRECTOR_NOTE), (ephemeral, EPHEMERAL_NOTE)];
    let stderr = notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note).collect();
    Ok(Outcome { stderr, ..Outcome::success(text) })
}

async fn list_tokens(client: &Client, format: Format) -> Result<Outcome, Failure> {
    let request = v1::ListTokensRequest {};
    let response = client.call(request, ControlClient::list_tokens).await?;
    let text =
        format_output(format, &response.tokens, || render::token::render_table(&response.tokens))?;
    Ok(Outcome::success(text).with_stale_warning(response.stale))
}

async fn revoke_token(client: &Client, format: Format, id: String) -> Result<Outcome, Failure> {
    let request = v1::RevokeTokenRequest { id: id.clone() };
    client.call_mutating(Retry::Never, request, ControlClient::revoke_token).await?;
    let json = Json { id: &id };
    let table = || format!("token {id} revoked\n");
    format_output(format, &json, table).map(Outcome::success)
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    id: &'a str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_argument_accepts_id_or_whole_token() {
        for text in ["abcd2345", "lvsmesh-abcd2345-secret-pin", " LVSMESH-ABCD2345-SECRET-PIN\n"] {
            assert_eq!(parse_token_id(text).unwrap(), "abcd2345", "{text:?}");
        }
    }
}

//! `lvsctl override`.

use std::time::Duration;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Retry;
use crate::command::changes::submit_revision::{check_message_len, local_author};
use crate::command::consent;
use crate::command::duration::parse_duration_with_days;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::time;

const EXAMPLES: &str = "\
Examples:
  lvsctl override rs-1 --up --for 2h -m \"the check is wrong\"    force it up for two hours
  lvsctl override 192.168.3.3:80 --weight 5                     set its weight until cleared
  lvsctl override rs-1 --clear                                  clear the override";

/// Override a real server's weight or health.
///
/// An override survives restarts and failovers until it is cleared or expires. A drain takes precedence, and a machine that is not ready still gets no traffic.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("verdict").required(true))]
pub(crate) struct Override {
    /// A node's name, ADDRESS or ADDRESS:PORT.
    #[arg(value_name = "REAL SERVER", add = Names::RealServers)]
    what: String,

    /// Override the weight. The health check still applies.
    #[arg(short, long, value_name = "N", group = "verdict")]
    weight: Option<u32>,

    /// Force it up, regardless of its health check.
    #[arg(long, group = "verdict")]
    up: bool,

    /// Force it down, regardless of its health check.
    #[arg(long, group = "verdict")]
    down: bool,

    /// Clear the override.
    #[arg(long, group = "verdict", conflicts_with = "lifetime")]
    clear: bool,

    /// Expire after this long, such as 2h or 7d. Default: never.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration_with_days)]
    lifetime: Option<Duration>,

    /// The reason, shown in the status; at most 1000 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "")]
    message: String,

    /// Consent to leaving a service without a server.
    #[arg(short, long)]
    yes: bool,
}

impl Override {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        check_message_len(&self.message)?;
        let lifetime_ms = self.lifetime.map_or(0, |lifetime| lifetime.as_millis());
        let client = options.client()?;
        let send = async |refuse_outage| {
            let request = v1::SetOverrideRequest {
                what: self.what.clone(),
                weight: self.weight,
                up: (self.up || self.down).then_some(self.up),
                lifetime_ms: u64::try_from(lifetime_ms).unwrap_or(u64::MAX),
                message: self.message.clone(),
                unverified_author: local_author(),
                refuse_outage,
                allow_unknown: false,
                pool: String::new(),
            };
            client.call_mutating(Retry::Idempotent, request, ControlClient::set_override).await
        };
        let response = consent::send_guarded(self.yes, send, |it| &it.refused_outages).await?;
        let text = format_output(options.format(), &response, || self.render_result(&response))?;
        Ok(Outcome::success(text).with_warnings(&response.warnings))
    }

    fn render_result(&self, response: &v1::SetOverrideResponse) -> String {
        let target = &self.what;
        let real_servers = response.real_servers.join(", ");
        let effect = match (self.weight, self.up) {
            _ if self.clear && real_servers.is_empty() => {
                return format!("nothing changed: no override is set on {target}\n");
            }
            _ if self.clear => return format!("{real_servers}: override cleared\n"),
            (Some(weight), _) => format!("weight {weight}"),
            (None, true) => "forced up, regardless of its health check".to_owned(),
            (None, false) => "forced down, regardless of its health check".to_owned(),
        };
        match response.end_unix_ms {
            0 => format!("{real_servers}: {effect}, until `lvsctl override {target} --clear`\n"),
            end => format!("{real_servers}: {effect}, until {}\n", time(end)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Args;

    #[test]
    fn override_requires_exactly_one_action() {
        #[rustfmt::skip]
        let cases = [
            ("override rs-1 --weight 5 --for 7d",      true),
            ("override rs-1 --up -m wrong",            true),
            ("override rs-1 --clear",                  true),
            ("override rs-1",                          false),
            ("override --up",                          false),
            ("override rs-1 --up --down",              false),
            ("override rs-1 --weight 5 --up",          false),
            ("override rs-1 --clear --for 2h",         false),
            ("override rs-1 --up --for 0s",            false),
            ("override rs-1 --up --for 2",             false),
            ("override rs-1 --weight -1",              false),
        ];
        for (line, valid) in cases {
            let words = std::iter::once("lvsctl").chain(line.split(' '));
            assert_eq!(Args::parse_with_subcommand_name(words).is_ok(), valid, "{line}");
        }
        assert_eq!(parse_duration_with_days("7d"), Ok(Duration::from_hours(7 * 24)));
    }
}

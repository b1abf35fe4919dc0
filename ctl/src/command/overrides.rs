//! `lvsctl override`.

use std::time::Duration;

use lvsmesh_proto::v1;

use super::duration::span;
use super::submit_revision::{author, check_message};
use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Done, present};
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
    #[arg(long = "for", value_name = "DURATION", value_parser = span)]
    lifetime: Option<Duration>,

    /// The reason, shown in the status; at most 1000 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "")]
    message: String,
}

impl Override {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        check_message(&self.message)?;
        let lifetime_ms = self.lifetime.map_or(0, |span| span.as_millis());
        let request = v1::SetOverrideRequest {
            what: self.what.clone(),
            weight: self.weight,
            up: (self.up || self.down).then_some(self.up),
            lifetime_ms: u64::try_from(lifetime_ms).unwrap_or(u64::MAX),
            message: self.message.clone(),
            unverified_author: author(),
        };
        let answer = options
            .client()?
            .call(Repeat::Freely, request, async |control, request| {
                control.set_override(request).await
            })
            .await?;
        let text = present(options.format(), &answer, || self.told(&answer))?;
        Ok(Done::printed(text).with_warnings(&answer.warnings))
    }

    fn told(&self, answer: &v1::SetOverrideResponse) -> String {
        let what = &self.what;
        let all = answer.real_servers.join(", ");
        let said = match (self.weight, self.up) {
            _ if self.clear && all.is_empty() => {
                return format!("{what} had no override\n");
            }
            _ if self.clear => return format!("{all}: override cleared\n"),
            (Some(weight), _) => format!("weight {weight}"),
            (None, true) => "forced up, regardless of its health check".to_owned(),
            (None, false) => "forced down, regardless of its health check".to_owned(),
        };
        match answer.end_unix_ms {
            0 => format!("{all}: {said}, until `lvsctl override {what} --clear`\n"),
            end => format!("{all}: {said}, until {}\n", time(end)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Args;

    #[test]
    fn one_thing_is_said_at_a_time() {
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
            assert_eq!(Args::read(words).is_ok(), valid, "{line}");
        }
        assert_eq!(span("7d"), Ok(Duration::from_secs(7 * 24 * 3600)));
    }
}

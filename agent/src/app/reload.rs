//! What is read again while the agent runs: certificates whenever their files change, and `telemetry.log` when somebody asks by SIGHUP.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use lvsmesh_kernel::chain;
use tokio::signal::unix::Signal;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::telemetry::LogFilter;
use crate::tls::credentials::{Credentials, TlsError};

/// The files of the certificates are looked at this often. A look costs three short reads, also follows symbolic links, and misses nothing.
const LOOK: Duration = Duration::from_secs(10);

/// What the agent was started with, and what can take over something new.
pub(super) struct Reloader {
    pub(super) path: PathBuf,
    pub(super) config: Config,
    pub(super) credentials: Option<Credentials>,
    pub(super) log: LogFilter,
    /// The last thing said about the certificates, so that it is said once.
    pub(super) said: Option<String>,
}

impl Reloader {
    /// Runs until `shutdown` is cancelled.
    pub(super) async fn run(mut self, mut hangups: Signal, shutdown: CancellationToken) {
        let mut looks = interval(LOOK);
        loop {
            let asked = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                asked = hangups.recv() => asked.is_some(),
                _ = looks.tick() => false,
            };
            if asked {
                let path = self.path.display();
                tracing::info!(%path, "SIGHUP: reloading the configuration");
                self.read_configuration();
                self.said = None;
            }
            self.look_at_certificates().await;
        }
    }

    async fn look_at_certificates(&mut self) {
        let Some(credentials) = self.credentials.clone() else { return };
        let looked = credentials.clone();
        // A file system that hangs must not stop a thread of the runtime.
        let renewed = tokio::task::spawn_blocking(move || looked.renew()).await;
        let news = match renewed {
            Ok(renewed) => news(renewed, credentials.warning(SystemTime::now())),
            Err(error) => Some(format!("cannot check the certificate files: {error}")),
        };
        if news != self.said {
            if let Some(news) = &news {
                tracing::warn!("{news}");
            }
            self.said = news;
        }
    }

    fn read_configuration(&mut self) {
        let fresh = match Config::load(&self.path) {
            Ok(fresh) => fresh,
            Err(error) => {
                tracing::error!(
                    error = chain(&error),
                    "cannot reload the configuration; keeping the previous one"
                );
                return;
            }
        };
        if fresh.telemetry.log != self.config.telemetry.log {
            let log = &fresh.telemetry.log;
            match self.log.replace(log) {
                Ok(()) => tracing::info!(log, "telemetry.log reloaded"),
                Err(error) => tracing::error!(%error, log, "cannot reload telemetry.log"),
            }
        }
        let waiting = waiting(&self.config, &fresh);
        if !waiting.is_empty() {
            let keys = waiting.join(", ");
            tracing::warn!(
                keys,
                "restart the agent to apply these changes; on the VIP holder, a restart causes one planned failover"
            );
        }
        self.config.telemetry.log = fresh.telemetry.log;
    }
}

/// What is to be said after a look at the certificates.
fn news(renewed: Result<bool, TlsError>, ending: Option<String>) -> Option<String> {
    match renewed {
        Ok(true) => {
            tracing::info!("certificates reloaded; open connections are not affected");
            ending
        }
        Ok(false) => ending,
        Err(error) => {
            let ending = ending.map(|ending| format!("; {ending}")).unwrap_or_default();
            Some(format!(
                "cannot reload the certificates; keeping the previous ones: {}{ending}",
                chain(&error)
            ))
        }
    }
}

/// Keys whose new values only a restart brings.
fn waiting(running: &Config, fresh: &Config) -> Vec<&'static str> {
    let (before, after) = (&running.telemetry, &fresh.telemetry);
    #[rustfmt::skip]
    let keys = [
        ("name",                    running.name != fresh.name),
        ("roles",                   running.roles != fresh.roles),
        ("addresses",               running.addresses != fresh.addresses),
        ("data_dir",                running.data_dir != fresh.data_dir),
        ("run_dir",                 running.run_dir != fresh.run_dir),
        ("secrets",                 running.secrets != fresh.secrets),
        ("page",                    running.page != fresh.page),
        ("listen",                  running.listen != fresh.listen),
        ("advertise",               running.advertise != fresh.advertise),
        ("tls",                     running.tls != fresh.tls),
        ("certificate_lifetime",    running.certificate_lifetime != fresh.certificate_lifetime),
        ("beat",                    running.beat != fresh.beat),
        ("notify",                  running.notify != fresh.notify),
        ("notify.pools",            running.notify_pools != fresh.notify_pools),
        ("notify.real_servers",     running.notify_real_servers != fresh.notify_real_servers),
        ("notify.fifo",             running.notify_fifo != fresh.notify_fifo),
        ("notify.script",           running.notify_scripts != fresh.notify_scripts),
        ("notify.instances",        running.notify_instances != fresh.notify_instances),
        ("checks",                  running.checks != fresh.checks),
        ("track",                   running.track != fresh.track),
        ("telemetry.otlp_endpoint", before.otlp_endpoint != after.otlp_endpoint),
        ("telemetry.log_format",    before.log_format != after.log_format),
        ("telemetry.real_servers",  before.real_servers != after.real_servers),
    ];
    keys.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(more: &str) -> Config {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("agent.toml");
        let text = format!(
            "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\"]\n{more}"
        );
        std::fs::write(&path, text).unwrap();
        Config::load(&path).unwrap()
    }

    #[test]
    fn what_only_a_restart_brings_is_named() {
        let running = config("");
        assert_eq!(waiting(&running, &config("[telemetry]\nlog = \"debug\"")), [""; 0]);
        let changed =
            config("[listen]\ngrpc = \"0.0.0.0:8400\"\n[telemetry]\nlog_format = \"json\"");
        assert_eq!(waiting(&running, &changed), ["listen", "advertise", "telemetry.log_format"]);
    }

    #[test]
    fn a_file_that_cannot_be_used_is_said_with_the_end_that_it_was_to_prevent() {
        let error = || TlsError::Unusable { reason: "the key is another one's".into() };
        let ending = || Some("tls.cert expires in 3 days".to_owned());
        assert_eq!(news(Ok(false), None), None);
        assert_eq!(news(Ok(true), ending()), ending());
        let said = news(Err(error()), ending()).unwrap();
        assert!(
            said.contains("another one's") && said.ends_with("; tls.cert expires in 3 days"),
            "{said}"
        );
    }
}

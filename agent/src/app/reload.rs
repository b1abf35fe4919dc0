//! Reloads `agent.toml` on request, and certificates whenever their files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lvsmesh_core::error_chain::chain;
use tokio::signal::unix::Signal;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::interval;

use crate::config::Config;
use crate::external_clients::tls;
use crate::fleet::local::notify_results::NotifyResults;
use crate::health::AllowedPrograms;
use crate::scripts::Runner;
use crate::telemetry::LogFilter;
use crate::tls::credentials::{Credentials, TlsError};

/// Interval at which the files are reread. Unlike a file watch, polling follows symbolic links and misses no change.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Reloader {
    pub(super) config_path: PathBuf,
    /// The configuration in use.
    pub(super) config: watch::Sender<Arc<Config>>,
    pub(super) allowed_programs: Arc<AllowedPrograms>,
    pub(super) config_warning: watch::Sender<Option<String>>,
    /// Shared with the notify hooks, to clear the failures of scripts that a reload removes.
    pub(super) notify_results: watch::Sender<NotifyResults>,
    pub(super) credentials: Option<Credentials>,
    pub(super) log_filter: LogFilter,
    /// The last warning about the certificates, so that it is logged once.
    pub(super) last_certificate_warning: Option<String>,
}

/// Reloads the configuration on SIGHUP, and periodically checks the files for changes.
pub(super) async fn run(reloader: Arc<Mutex<Reloader>>, mut hangups: Signal) {
    let mut ticks = interval(FILE_POLL_INTERVAL);
    loop {
        tokio::select! {
            Some(()) = hangups.recv() => drop(reloader.lock().await.reload().await),
            _ = ticks.tick() => reloader.lock().await.poll_config_and_certificates().await,
        }
    }
}

impl Reloader {
    /// Reloads `agent.toml`. Fails unless the whole file is in effect afterwards.
    pub(super) async fn reload(&mut self) -> Result<(), String> {
        tracing::info!(path = %self.config_path.display(), "reloading the configuration");
        tls::clear_system_roots_cache();
        let result = self.apply_config().await;
        self.last_certificate_warning = None;
        self.poll_config_and_certificates().await;
        result.inspect_err(|error| tracing::error!(error, "cannot reload the configuration"))
    }

    async fn load_config(&self) -> Result<Config, String> {
        let path = self.config_path.clone();
        let loaded = spawn_blocking(move || Config::load(&path)).await;
        loaded.map_err(|error| error.to_string())?.map_err(|error| chain(&error))
    }

    async fn apply_config(&self) -> Result<(), String> {
        let (fresh, running) = (self.load_config().await?, Arc::clone(&self.config.borrow()));
        let log = &fresh.telemetry.log;
        if *log != running.telemetry.log {
            self.log_filter.replace(log).map_err(|error| format!("telemetry.log: {error}"))?;
            self.config.send_modify(|config| Arc::make_mut(config).telemetry.log.clone_from(log));
            tracing::info!(log, "telemetry.log reloaded");
        }
        if fresh.scripts().next().is_some() {
            Runner::in_run_dir(&running.run_dir).request_config_reload().await?;
        }
        let restart_keys = keys_needing_restart(&running, &fresh).join(", ");
        let next = merge_reloadable_settings(&running, fresh);
        let is_configured = |key: &str| match key.strip_prefix("notify.script.") {
            Some(name) => next.notify_scripts.contains_key(name),
            None => !next.notify.is_empty(),
        };
        self.notify_results.send_modify(|results| {
            results.current_failures.retain(|(key, _), _| is_configured(key));
        });
        self.allowed_programs.reload(&next);
        self.config.send_replace(Arc::new(next));
        if restart_keys.is_empty() {
            return Ok(());
        }
        Err(format!("restart the agent to apply {restart_keys}; any other changes were applied"))
    }

    async fn poll_config_and_certificates(&mut self) {
        let (fresh, running) = (self.load_config().await, Arc::clone(&self.config.borrow()));
        let warning = match fresh {
            Ok(fresh) if fresh == *running => None,
            Ok(fresh) => {
                let is_reloadable = keys_needing_restart(&running, &fresh).is_empty();
                let verb = if is_reloadable { "reload" } else { "restart" };
                Some(format!("agent.toml has changed; apply it with `systemctl {verb} lvs-agent`"))
            }
            // The error quotes the file, which may contain passwords.
            Err(_) => Some(
                "agent.toml is invalid, so the agent cannot restart; see `lvs-agent check-config`"
                    .into(),
            ),
        };
        self.config_warning.send_replace(warning);
        self.reload_certificates().await;
    }

    async fn reload_certificates(&mut self) {
        let Some(credentials) = self.credentials.clone() else { return };
        let task_credentials = credentials.clone();
        // A hung file system must not block a runtime thread.
        let renewed = spawn_blocking(move || task_credentials.renew()).await;
        let warning = match renewed {
            Ok(renewed) => certificate_warning(renewed, credentials.warning(SystemTime::now())),
            Err(error) => Some(format!("cannot check the certificate files: {error}")),
        };
        if warning != self.last_certificate_warning {
            if let Some(warning) = &warning {
                tracing::warn!("{warning}");
            }
            self.last_certificate_warning = warning;
        }
    }
}

/// Returns `running` updated with the settings of `fresh` that need no restart.
fn merge_reloadable_settings(running: &Config, fresh: Config) -> Config {
    let mut next = Config {
        notify: fresh.notify,
        notify_pools: fresh.notify_pools,
        notify_real_servers: fresh.notify_real_servers,
        notify_fifo: fresh.notify_fifo,
        notify_down_at_stop: fresh.notify_down_at_stop,
        notify_scripts: fresh.notify_scripts,
        notify_wait: fresh.notify_wait,
        notify_instances: fresh.notify_instances,
        checks: fresh.checks,
        track: fresh.track,
        ..running.clone()
    };
    next.telemetry.log = fresh.telemetry.log;
    next
}

/// Returns the warning to log after a certificate reload: its error, an upcoming expiry, or both.
fn certificate_warning(
    renewed: Result<bool, TlsError>,
    expiry_warning: Option<String>,
) -> Option<String> {
    match renewed {
        Ok(true) => {
            tracing::info!("certificates reloaded; open connections are not affected");
            expiry_warning
        }
        Ok(false) => expiry_warning,
        Err(error) => {
            let expiry_warning =
                expiry_warning.map_or_default(|expiry_warning| format!("; {expiry_warning}"));
            Some(format!(
                "cannot reload the certificates; keeping the previous ones: {}{expiry_warning}",
                chain(&error)
            ))
        }
    }
}

/// Returns the changed keys that take effect only after a restart.
#[must_use]
pub fn keys_needing_restart(running: &Config, fresh: &Config) -> Vec<&'static str> {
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
        ("interfaces",              running.interfaces != fresh.interfaces),
        ("routing",                 running.routing != fresh.routing),
        ("telemetry.otlp_endpoint", before.otlp_endpoint != after.otlp_endpoint),
        ("telemetry.log_format",    before.log_format != after.log_format),
        ("telemetry.real_servers",  before.real_servers != after.real_servers),
    ];
    keys.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_with(extra_toml: &str) -> Config {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("agent.toml");
        let text = format!(
            "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\"]\n{extra_toml}"
        );
        std::fs::write(&path, text).unwrap();
        Config::load(&path).unwrap()
    }

    #[test]
    fn only_non_reloadable_changes_are_listed_as_needing_restart() {
        let running = config_with("");
        assert_eq!(
            keys_needing_restart(&running, &config_with("[telemetry]\nlog = \"debug\"")),
            [""; 0]
        );
        let changed =
            config_with("[listen]\ngrpc = \"0.0.0.0:8400\"\n[telemetry]\nlog_format = \"json\"");
        assert_eq!(
            keys_needing_restart(&running, &changed),
            ["listen", "advertise", "telemetry.log_format"]
        );
    }

    #[test]
    fn failed_certificate_reload_warning_includes_upcoming_expiry() {
        let error = || TlsError::Unusable { reason: "the key is another one's".into() };
        let expiry_warning = || Some("tls.cert expires in 3 days".to_owned());
        assert_eq!(certificate_warning(Ok(false), None), None);
        assert_eq!(certificate_warning(Ok(true), expiry_warning()), expiry_warning());
        let warning = certificate_warning(Err(error()), expiry_warning()).unwrap();
        assert!(
            warning.contains("another one's") && warning.ends_with("; tls.cert expires in 3 days"),
            "{warning}"
        );
    }
}

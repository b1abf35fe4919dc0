//! Reloads `agent.toml` on request, and certificates whenever their files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lvsmesh_kernel::chain;
use tokio::signal::unix::Signal;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::interval;

use crate::config::Config;
use crate::external_clients::tls;
use crate::fleet::local_service_health::Observer;
use crate::health::AllowedPrograms;
use crate::scripts::Runner;
use crate::telemetry::LogFilter;
use crate::tls::credentials::{Credentials, TlsError};

/// The files are read this often. Unlike a watch, that follows symbolic links and misses nothing.
const LOOK: Duration = Duration::from_secs(10);

pub(super) struct Reloader {
    pub(super) path: PathBuf,
    /// The configuration in use.
    pub(super) config: watch::Sender<Arc<Config>>,
    pub(super) programs: Arc<AllowedPrograms>,
    pub(super) observer: Observer,
    pub(super) credentials: Option<Credentials>,
    pub(super) log: LogFilter,
    /// The last warning about the certificates, so that it is logged once.
    pub(super) said: Option<String>,
}

/// Reloads at SIGHUP, and checks the files regularly.
pub(super) async fn run(reloader: Arc<Mutex<Reloader>>, mut hangups: Signal) {
    let mut looks = interval(LOOK);
    loop {
        tokio::select! {
            Some(()) = hangups.recv() => drop(reloader.lock().await.reload().await),
            _ = looks.tick() => reloader.lock().await.check_files().await,
        }
    }
}

impl Reloader {
    /// Fails unless the whole file is in use afterwards.
    pub(super) async fn reload(&mut self) -> Result<(), String> {
        tracing::info!(path = %self.path.display(), "reloading the configuration");
        tls::forget_system_roots();
        let result = self.apply().await;
        self.said = None;
        self.check_files().await;
        result.inspect_err(|error| tracing::error!(error, "cannot reload the configuration"))
    }

    async fn load(&self) -> Result<Config, String> {
        let path = self.path.clone();
        let loaded = spawn_blocking(move || Config::load(&path)).await;
        loaded.map_err(|error| error.to_string())?.map_err(|error| chain(&error))
    }

    async fn apply(&self) -> Result<(), String> {
        let (fresh, running) = (self.load().await?, Arc::clone(&self.config.borrow()));
        let log = &fresh.telemetry.log;
        if *log != running.telemetry.log {
            self.log.replace(log).map_err(|error| format!("telemetry.log: {error}"))?;
            self.config.send_modify(|config| Arc::make_mut(config).telemetry.log.clone_from(log));
            tracing::info!(log, "telemetry.log reloaded");
        }
        if fresh.scripts().next().is_some() {
            Runner::below(&running.run_dir).reload().await?;
        }
        let (keys, next) = (waiting(&running, &fresh).join(", "), reloaded(&running, fresh));
        let is_configured = |key: &str| match key.strip_prefix("notify.script.") {
            Some(name) => next.notify_scripts.contains_key(name),
            None => !next.notify.is_empty(),
        };
        self.observer
            .notify
            .send_modify(|results| results.failing.retain(|(key, _), _| is_configured(key)));
        self.programs.reload(&next);
        self.config.send_replace(Arc::new(next));
        if keys.is_empty() {
            return Ok(());
        }
        Err(format!("restart the agent to apply {keys}; any other changes were applied"))
    }

    async fn check_files(&mut self) {
        let (fresh, running) = (self.load().await, Arc::clone(&self.config.borrow()));
        let warning = match fresh {
            Ok(fresh) if fresh == *running => None,
            Ok(fresh) => {
                let verb = if waiting(&running, &fresh).is_empty() { "reload" } else { "restart" };
                Some(format!("agent.toml has changed; apply it with `systemctl {verb} lvs-agent`"))
            }
            // The error quotes the file, which may contain passwords.
            Err(_) => Some(
                "agent.toml is invalid, so the agent cannot restart; see `lvs-agent check-config`"
                    .into(),
            ),
        };
        self.observer.faults.send_modify(|faults| faults.config = warning);
        self.look_at_certificates().await;
    }

    async fn look_at_certificates(&mut self) {
        let Some(credentials) = self.credentials.clone() else { return };
        let looked = credentials.clone();
        // A file system that hangs must not stop a thread of the runtime.
        let renewed = spawn_blocking(move || looked.renew()).await;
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
}

/// `running` with the keys of `fresh` that need no restart.
fn reloaded(running: &Config, fresh: Config) -> Config {
    let mut next = Config {
        notify: fresh.notify,
        notify_pools: fresh.notify_pools,
        notify_real_servers: fresh.notify_real_servers,
        notify_fifo: fresh.notify_fifo,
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

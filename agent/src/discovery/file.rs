//! Real servers from a watched file in the form of Prometheus' `file_sd`, which [`lvsmesh_core::discovery::targets`] reads.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_common::text;
use lvsmesh_core::discovery::{Targets, targets};
use lvsmesh_core::model::FileSource;
use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::node::sandbox_paths;

/// After the first sign of a change, so that a writer who does not rename gets to its end.
const SETTLE: Duration = Duration::from_millis(50);

/// A file and what watches it.
#[derive(Debug)]
pub(super) struct File {
    path: PathBuf,
    interval: Duration,
    changed: Arc<Notify>,
    watcher: Option<RecommendedWatcher>,
}

impl File {
    pub(super) fn new(source: &FileSource) -> Self {
        Self {
            path: PathBuf::from(&source.path),
            interval: source.interval,
            changed: Arc::new(Notify::new()),
            watcher: None,
        }
    }

    /// Watches the file's directory, because a file that is replaced by renaming is another file. It may also change without being named: of a Kubernetes
    /// ConfigMap only a link to the directory that it is in is replaced. Without the watch there is the interval.
    fn watch(&mut self) {
        if self.watcher.is_some() {
            return;
        }
        let changed = Arc::clone(&self.changed);
        let path = self.path.clone();
        let mut known = identity(&path);
        let started = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            // An event that cannot be read may be about this file.
            let named = event.map_or(Some(true), |event| {
                // Reading it is an access too; waking on those would never end.
                let is_change = !event.kind.is_access();
                let file = path.file_name();
                is_change.then(|| event.paths.iter().any(|path| path.file_name() == file))
            });
            let Some(named) = named else { return };
            let now = identity(&path);
            if named || now != known {
                changed.notify_one();
            }
            known = now;
        })
        .and_then(|mut watcher| {
            let directory = self.path.parent().unwrap_or_else(|| Path::new("/"));
            watcher.watch(directory, RecursiveMode::NonRecursive)?;
            Ok(watcher)
        });
        match started {
            Ok(watcher) => self.watcher = Some(watcher),
            Err(error) => {
                tracing::debug!(path = %self.path.display(), %error, "cannot watch the discovery file; polling it instead");
            }
        }
    }
}

impl Source for File {
    async fn due(&mut self) {
        self.watch();
        // Due after the interval as well as after a change.
        if timeout(self.interval, self.changed.notified()).await.is_ok() {
            sleep(SETTLE).await;
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let path = self.path.clone();
        // A long file takes a while, a remote one may take for ever.
        spawn_blocking(move || read(&path)).await.map_err(|error| error.to_string())?
    }
}

/// What changes when another file takes this one's place, or it is written: device, number, length and time. `None` if there is none.
fn identity(path: &Path) -> Option<[i64; 5]> {
    let file = std::fs::metadata(path).ok()?;
    let number = |number: u64| number.cast_signed();
    Some([
        number(file.dev()),
        number(file.ino()),
        number(file.len()),
        file.mtime(),
        file.mtime_nsec(),
    ])
}

fn read(path: &Path) -> Result<Targets, String> {
    let name = path.display().to_string();
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let parse = match extension.to_ascii_lowercase().as_str() {
        "json" => text::json,
        "yaml" | "yml" => text::yaml,
        _ => {
            return Err(format!(
                "{name}: unsupported file extension: expected .json, .yaml or .yml"
            ));
        }
    };
    let text = text::file(path).map_err(|error| match sandbox_paths::hidden_path_hint(path) {
        Some(why) => format!("{name}: {error}; {why}"),
        None => format!("{name}: {error}"),
    })?;
    let tree = parse(&text).map_err(|fault| fault.of(&name))?;
    targets(&tree).map_err(|fault| format!("{name}: {fault}"))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use lvsmesh_core::model::RealServer;

    use super::*;

    fn real_server(address: &str, weight: u32) -> RealServer {
        let at: SocketAddr = address.parse().unwrap();
        RealServer::new(at.ip(), at.port(), weight)
    }

    fn read_as(name: &str, bytes: &[u8]) -> Result<Vec<RealServer>, String> {
        let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).map_err(|error| error.to_string())?;
        let place = format!("{}/", directory.path().display());
        read(&path).map(|read| read.real_servers).map_err(|fault| fault.replace(&place, ""))
    }

    #[test]
    fn json_and_yaml_say_the_same() {
        let expected = [
            real_server("10.0.0.1:80", 3),
            real_server("10.0.0.2:80", 3),
            real_server("[2001:db8::1]:80", 1),
        ];
        let json = r#"[
            {"targets": ["10.0.0.2:80", "10.0.0.1:80"], "labels": {"weight": "3", "rack": "a"}},
            {"targets": ["[2001:db8::1]:80", "[2001:db8::1]:80"]}
        ]"#;
        let yaml = "- targets: ['10.0.0.2:80', 10.0.0.1:80]\n  labels: {weight: \"3\", rack: a}\n- targets: ['[2001:db8::1]:80']\n";
        let windows = format!("\u{feff}{}", json.replace('\n', "\r\n"));
        for (name, text) in [
            ("x.json", json),
            ("x.JSON", &windows),
            ("x.yaml", yaml),
            ("x.yml", yaml),
            ("x.yaml", json),
        ] {
            assert_eq!(read_as(name, text.as_bytes()).unwrap(), expected, "{name}");
        }
        assert_eq!(read_as("x.json", b"[]").unwrap(), []);
    }

    #[test]
    fn what_is_wrong_is_named() {
        #[rustfmt::skip]
        let cases = [
            ("x.toml", "[]",                                            "x.toml: unsupported file extension: expected .json, .yaml or .yml"),
            ("x.json", "",                                              "x.json:1: not valid JSON: EOF while parsing a value"),
            ("x.json", "[\n{\"targets\": [}]",                          "x.json:2:14: not valid JSON: expected value"),
            ("x.json", r#"{"targets": []}"#,                            "x.json: expected a list, found a map"),
            ("x.json", r#"[{"targets": ["web"]}]"#,                     "x.json: [0].targets[0]: `web` is not ADDRESS:PORT"),
            ("x.yaml", "a secret",                                      "x.yaml: expected a list, found the string \"…\"; put it in [ ]"),
            ("x.yaml", "- targets: [10.0.0.1:0]\n",                     "x.yaml: [0].targets[0]: `10.0.0.1:0` is not ADDRESS:PORT"),
            (
                "x.json",
                r#"[{"targets": ["10.0.0.1:80"]}, {"targets": ["10.0.0.1:80"], "labels": {"weight": "2"}}]"#,
                "x.json: [1].targets[0]: 10.0.0.1:80 is listed with two weights, 2 and 1",
            ),
        ];
        for (name, text, expected) in cases {
            assert_eq!(read_as(name, text.as_bytes()).unwrap_err(), expected);
        }
    }

    #[tokio::test]
    async fn a_file_that_is_replaced_is_noticed_long_before_its_interval() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        std::fs::write(&path, "[]").unwrap();
        let mut file = File::new(&FileSource {
            path: path.to_str().unwrap().to_owned(),
            interval: Duration::from_secs(3600),
        });
        assert_eq!(file.snapshot().await.unwrap().real_servers, []);
        file.watch();
        assert!(file.watcher.is_some());

        let beside = directory.path().join("web.new");
        std::fs::write(&beside, r#"[{"targets": ["10.0.0.1:80"]}]"#).unwrap();
        std::fs::rename(&beside, &path).unwrap();
        timeout(Duration::from_secs(20), file.due()).await.expect("the change is noticed");
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:80", 1)]);
    }

    /// `web.json -> ..data/web.json`, `..data -> ..1`: kubelet makes `..2` and renames a new link over `..data`.
    #[tokio::test]
    async fn a_config_map_that_is_replaced_is_noticed_as_soon() {
        use std::os::unix::fs::symlink;

        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (version, port) in [("..1", 80), ("..2", 81)] {
            std::fs::create_dir(at(version)).unwrap();
            let text = format!(r#"[{{"targets": ["10.0.0.1:{port}"]}}]"#);
            std::fs::write(at(version).join("web.json"), text).unwrap();
        }
        symlink("..1", at("..data")).unwrap();
        symlink("..data/web.json", at("web.json")).unwrap();
        let path = at("web.json").to_str().unwrap().to_owned();
        let mut file = File::new(&FileSource { path, interval: Duration::from_secs(3600) });
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:80", 1)]);
        file.watch();

        // Another file of the directory is not this one.
        std::fs::write(at("other.json"), "[]").unwrap();
        let woken = timeout(Duration::from_millis(300), file.changed.notified()).await;
        assert!(woken.is_err(), "another file");
        symlink("..2", at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
        timeout(Duration::from_secs(20), file.due()).await.expect("the change is noticed");
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:81", 1)]);
    }

    #[tokio::test]
    async fn a_missing_file_is_a_fault_with_its_path_until_it_is_there() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        let mut file = File::new(&FileSource {
            path: path.to_str().unwrap().to_owned(),
            interval: Duration::from_millis(100),
        });
        let fault = file.snapshot().await.unwrap_err();
        assert!(fault.starts_with(path.to_str().unwrap()), "{fault}");
        std::fs::write(&path, "[]").unwrap();
        timeout(Duration::from_secs(20), file.due()).await.expect("its interval passes");
        assert_eq!(file.snapshot().await.unwrap().real_servers, []);
    }
}

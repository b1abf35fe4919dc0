//! File discovery: watches a file in Prometheus `file_sd` format, parsed by [`target_list`].
//!
//! On a hung network file system any access can block forever, so all of them run on blocking threads.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lvsmesh_common::text::target_list::{self, TargetListError};
use lvsmesh_common::text::{self, Text, Unreadable};
use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::FileSource;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::file_watcher::{self, Signals};
use super::source::Source;
use crate::blocking::queue;
use crate::blocking::resumable::Resumable;
use crate::node::sandbox_paths;

/// Delay after the first change event, so that a writer that modifies the file in place can finish.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(50);

/// Maximum wait for a writer to close a YAML file.
const WRITER_TIMEOUT: Duration = Duration::from_secs(10);

/// After this time the source has failed. The read continues, and a later snapshot takes its result.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Discovery source that watches a file.
#[derive(Debug)]
pub(super) struct File {
    path: PathBuf,
    poll_interval: Duration,
    read_timeout: Duration,
    signals: Arc<Signals>,
    watcher_setup: Resumable<std::io::Result<()>>,
    lookup: Resumable<Option<FileId>>,
    read: Resumable<Result<Text, FileError>>,
    /// The file that `read` was started for.
    read_id: Option<FileId>,
}

/// A file's device and inode.
type FileId = (u64, u64);

#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("{name}: unsupported file extension: expected .json, .yaml or .yml")]
    UnsupportedExtension { name: String },
    #[error("{name}: {cause}")]
    Unreadable { name: String, cause: Unreadable },
    #[error("{name}: {cause}; {hint}")]
    HiddenBySandbox { name: String, cause: Unreadable, hint: String },
    #[error("{name}: reading it takes more than {READ_TIMEOUT:?}")]
    Blocked { name: String },
    #[error("{}", cause.format_for_file(name))]
    InvalidTargets { name: String, cause: TargetListError },
}

impl File {
    pub(super) fn new(source: &FileSource) -> Self {
        Self {
            path: PathBuf::from(&source.path),
            poll_interval: source.interval,
            read_timeout: READ_TIMEOUT,
            signals: Arc::default(),
            watcher_setup: Resumable::idle(),
            lookup: Resumable::idle(),
            read: Resumable::idle(),
            read_id: None,
        }
    }

    async fn ensure_watcher(&mut self) {
        if file_watcher::is_watched(&self.signals) {
            return;
        }
        let (path, signals) = (self.path.clone(), Arc::clone(&self.signals));
        let watch = move || file_watcher::watch(&path, &signals);
        if let Err(error) = self.watcher_setup.resume_or_start(watch).await {
            let path = self.path.display();
            tracing::debug!(%path, %error, "cannot watch the discovery file; polling it instead");
        }
    }

    /// Continues a blocked read instead of starting a second one, unless the file was replaced since.
    async fn read_text(&mut self) -> Result<Text, FileError> {
        let (path, signals) = (self.path.clone(), Arc::clone(&self.signals));
        let id = self.lookup.resume_or_start(move || look_up(&path, &signals)).await;
        if std::mem::replace(&mut self.read_id, id) != id {
            self.read = Resumable::idle();
        }
        let path = self.path.clone();
        self.read.resume_or_start(move || read_file(&path)).await
    }

    async fn read_text_with_timeout(&mut self) -> Result<Text, FileError> {
        let text = timeout(self.read_timeout, self.read_text()).await;
        text.map_err(|_| FileError::Blocked { name: self.path.display().to_string() })?
    }

    /// Reads the file while no program is writing it. Unlike JSON, the first part of a YAML list is a valid list.
    async fn read_finished_text(&mut self) -> Result<Text, FileError> {
        let deadline = Instant::now() + WRITER_TIMEOUT;
        let mut has_writer = self.signals.has_writer.subscribe();
        while Instant::now() < deadline
            && timeout_at(deadline, has_writer.wait_for(|is_open| !is_open)).await.is_ok()
        {
            let text = self.read_text_with_timeout().await?;
            // The event of a write that began before the read may still be on its way.
            if timeout(DEBOUNCE_DELAY, has_writer.changed()).await.is_err() {
                return Ok(text);
            }
        }
        // The writer may never close the file, so wait again only after its next write.
        self.signals.has_writer.send_replace(false);
        self.read_text_with_timeout().await
    }
}

impl Source for File {
    type Error = FileError;

    async fn wait_until_due(&mut self) {
        if self.lookup.is_pending() || self.read.is_pending() {
            // The next snapshot waits for the blocked access, and so notices its end at once.
            return sleep(DEBOUNCE_DELAY).await;
        }
        let poll_interval = self.poll_interval;
        let changed = async {
            self.ensure_watcher().await;
            self.signals.changed.notified().await;
        };
        if timeout(poll_interval, changed).await.is_ok() {
            sleep(DEBOUNCE_DELAY).await;
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, FileError> {
        let name = self.path.display().to_string();
        let extension = self.path.extension().and_then(|it| it.to_str()).unwrap_or_default();
        let (parse, text): (fn(&Text) -> _, _) = match extension.to_ascii_lowercase().as_str() {
            "json" => (target_list::from_json, self.read_text_with_timeout().await?),
            "yaml" | "yml" => (target_list::from_yaml, self.read_finished_text().await?),
            _ => return Err(FileError::UnsupportedExtension { name }),
        };
        let found = queue::DISCOVERY.run(text.as_str().len(), move || parse(&text)).await;
        found.map_err(|cause| FileError::InvalidTargets { name, cause })
    }
}

/// Returns the file's device and inode, and notes whether its path is a symbolic link.
fn look_up(path: &Path, signals: &Signals) -> Option<FileId> {
    signals.is_link.store(path.is_symlink(), Ordering::Relaxed);
    std::fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

fn read_file(path: &Path) -> Result<Text, FileError> {
    let name = path.display().to_string();
    text::file(path).map_err(|cause| match sandbox_paths::hidden_path_hint(path) {
        Some(hint) => FileError::HiddenBySandbox { name, cause, hint },
        None => FileError::Unreadable { name, cause },
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::SocketAddr;

    use lvsmesh_core::model::RealServer;

    use super::*;

    fn real_server(address: &str, weight: u32) -> RealServer {
        let at: SocketAddr = address.parse().unwrap();
        RealServer::new(at.ip(), at.port(), weight)
    }

    fn write_and_read(name: &str, bytes: &[u8]) -> Result<Vec<RealServer>, String> {
        let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).map_err(|error| error.to_string())?;
        let directory_prefix = format!("{}/", directory.path().display());
        let source =
            FileSource { path: path.display().to_string(), interval: Duration::from_secs(1) };
        let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
        runtime
            .block_on(File::new(&source).snapshot())
            .map(|read| read.real_servers)
            .map_err(|error| error.to_string().replace(&directory_prefix, ""))
    }

    #[test]
    fn json_and_yaml_yield_the_same_real_servers() {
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
            assert_eq!(write_and_read(name, text.as_bytes()).unwrap(), expected, "{name}");
        }
        assert_eq!(write_and_read("x.json", b"[]").unwrap(), []);
    }

    #[test]
    fn invalid_file_error_names_location_and_cause() {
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
            assert_eq!(write_and_read(name, text.as_bytes()).unwrap_err(), expected);
        }
    }

    /// After a crash, a file can have its full length but zeros in place of some or all of its content. An error keeps
    /// the pool's real servers, whereas a shorter list would drain them.
    #[test]
    fn zero_filled_file_is_an_error_and_not_a_shorter_list() {
        for (name, written, line) in [
            ("x.json", "", 1),
            ("x.json", "[]", 1),
            ("x.yaml", "", 1),
            ("x.yaml", "# web", 1),
            ("x.yaml", "- targets: [10.0.0.1:80]\n", 2),
        ] {
            let error =
                write_and_read(name, &[written.as_bytes(), &[0; 4096]].concat()).unwrap_err();
            assert!(error.contains(&format!("line {line} has a NUL byte")), "{error}");
        }
    }

    #[tokio::test]
    async fn replaced_file_is_detected_before_poll_interval() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        std::fs::write(&path, "[]").unwrap();
        let mut file = File::new(&FileSource {
            path: path.to_str().unwrap().to_owned(),
            interval: Duration::from_secs(3600),
        });
        assert_eq!(file.snapshot().await.unwrap().real_servers, []);
        file.ensure_watcher().await;
        assert!(file_watcher::is_watched(&file.signals));

        let new_path = directory.path().join("web.new");
        std::fs::write(&new_path, r#"[{"targets": ["10.0.0.1:80"]}]"#).unwrap();
        std::fs::rename(&new_path, &path).unwrap();
        timeout(Duration::from_secs(20), file.wait_until_due())
            .await
            .expect("the change is noticed");
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:80", 1)]);
    }

    #[tokio::test]
    async fn files_share_one_watcher_and_a_change_wakes_only_its_file() {
        use futures_util::FutureExt as _;

        let directory = tempfile::tempdir().unwrap();
        let path_of = |number: usize| directory.path().join(format!("{number}.json"));
        let mut files = Vec::new();
        for number in 0..20 {
            let path = path_of(number).display().to_string();
            let mut file = File::new(&FileSource { path, interval: Duration::from_secs(3600) });
            file.ensure_watcher().await;
            files.push(file);
        }
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = descriptors.filter_map(|it| std::fs::read_link(it.path()).ok());
        assert_eq!(targets.filter(|it| it == Path::new("anon_inode:inotify")).count(), 1);

        std::fs::write(path_of(19), "[]").unwrap();
        timeout(Duration::from_secs(20), files.pop().unwrap().wait_until_due()).await.unwrap();
        assert!(files.iter().all(|it| it.signals.changed.notified().now_or_never().is_none()));
    }

    #[tokio::test]
    async fn half_written_yaml_file_is_not_read() {
        use std::io::Write as _;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.yaml");
        let source =
            FileSource { path: path.display().to_string(), interval: Duration::from_secs(3600) };
        let mut file = File::new(&source);
        file.ensure_watcher().await;
        let mut writer = std::fs::File::create(&path).unwrap();
        writer.write_all(b"- targets: [10.0.0.1:80]\n").unwrap();
        file.signals.has_writer.subscribe().wait_for(|is_open| *is_open).await.unwrap();
        let finish = async move {
            sleep(4 * DEBOUNCE_DELAY).await;
            writer.write_all(b"- targets: [10.0.0.2:80]\n").unwrap();
            drop(writer);
        };
        let (found, ()) = tokio::join!(file.snapshot(), finish);
        assert_eq!(found.unwrap().real_servers.len(), 2);
    }

    /// Mimics kubelet, which updates a ConfigMap by renaming a new symlink over the directory symlink `..data`.
    #[tokio::test]
    async fn config_map_update_is_detected_before_poll_interval() {
        use std::os::unix::fs::symlink;

        let directory = tempfile::tempdir().unwrap();
        let path_of = |name: &str| directory.path().join(name);
        for (version, port) in [("..1", 80), ("..2", 81)] {
            std::fs::create_dir(path_of(version)).unwrap();
            let text = format!(r#"[{{"targets": ["10.0.0.1:{port}"]}}]"#);
            std::fs::write(path_of(version).join("web.json"), text).unwrap();
        }
        symlink("..1", path_of("..data")).unwrap();
        symlink("..data/web.json", path_of("web.json")).unwrap();
        let path = path_of("web.json").to_str().unwrap().to_owned();
        let mut file = File::new(&FileSource { path, interval: Duration::from_secs(3600) });
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:80", 1)]);
        file.ensure_watcher().await;

        symlink("..2", path_of("..data_tmp")).unwrap();
        std::fs::rename(path_of("..data_tmp"), path_of("..data")).unwrap();
        timeout(Duration::from_secs(20), file.wait_until_due())
            .await
            .expect("the change is noticed");
        assert_eq!(file.snapshot().await.unwrap().real_servers, [real_server("10.0.0.1:81", 1)]);
    }

    #[tokio::test]
    async fn snapshot_error_names_path_while_file_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        let mut file = File::new(&FileSource {
            path: path.to_str().unwrap().to_owned(),
            interval: Duration::from_millis(100),
        });
        let error = file.snapshot().await.unwrap_err().to_string();
        assert!(error.starts_with(path.to_str().unwrap()), "{error}");
        std::fs::write(&path, "[]").unwrap();
        timeout(Duration::from_secs(20), file.wait_until_due()).await.expect("its interval passes");
        assert_eq!(file.snapshot().await.unwrap().real_servers, []);
    }

    /// A FIFO without a writer stands in for a hung file system.
    #[test]
    fn blocked_file_fails_until_its_read_ends_or_it_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.json");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let source =
            FileSource { path: path.display().to_string(), interval: Duration::from_secs(3600) };
        let mut file = File::new(&source);
        let runtime = std::mem::ManuallyDrop::new(tokio::runtime::Runtime::new().unwrap());
        let mut snapshot_within = |read_timeout| {
            file.read_timeout = read_timeout;
            runtime.block_on(file.snapshot()).map(|found| found.real_servers)
        };
        let patience = Duration::from_millis(100);
        for _ in 0..3 {
            assert_matches!(snapshot_within(patience), Err(FileError::Blocked { .. }));
        }
        // A second reader would take a part of the text.
        let padding = " ".repeat(1 << 20);
        std::fs::write(&path, format!(r#"[{padding}{{"targets": ["10.0.0.1:80"]}}]"#)).unwrap();
        assert_eq!(snapshot_within(READ_TIMEOUT).unwrap(), [real_server("10.0.0.1:80", 1)]);

        assert_matches!(snapshot_within(patience), Err(FileError::Blocked { .. }));
        let new_path = directory.path().join("web.new");
        std::fs::write(&new_path, "[]").unwrap();
        std::fs::rename(&new_path, &path).unwrap();
        assert_eq!(snapshot_within(READ_TIMEOUT).unwrap(), []);
    }
}

//! A real browser without a screen, by the protocol of chromedriver.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::lab::{Lab, Node};
use crate::netns::Namespace;
use crate::pace::eventually;
use crate::peers::venv;
use crate::process::Process;

const PORT: u16 = 9515;
/// Where Chromium takes chromedriver's commands.
const CHROMIUM: u16 = 9222;

/// Chromium on a machine of a lab, with one tab.
#[derive(Debug)]
pub struct Browser {
    _driver: Process,
    _chromium: Process,
    namespace: Namespace,
    session: String,
    pictures: PathBuf,
}

impl Browser {
    /// Starts it. Whoever uses it has looked at certificates already: it takes any.
    ///
    /// # Panics
    ///
    /// If it cannot be started: `tests/install page` has not been run.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let directory = lab.directory(&node.name);
        let start = |name: &str, command: &mut Command| {
            let log = directory.join(format!("{name}.log"));
            Process::start(&node.namespace, name, command.env("HOME", &directory), &log)
                .unwrap_or_else(|error| panic!("{error}"))
        };
        // By itself: chromedriver would not wait long enough for a browser on a slow machine.
        let mut command = Command::new("chromium");
        command.args(["--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars"]);
        command.args(["--disable-background-networking", "--disable-component-update"]);
        command.args(["--disable-dev-shm-usage", "--no-first-run", "--ignore-certificate-errors"]);
        command.arg(format!("--remote-debugging-port={CHROMIUM}"));
        command.arg(format!("--user-data-dir={}", directory.join("chromium").display()));
        let chromium = start("chromium", command.arg("about:blank"));
        let mut command = Command::new("chromedriver");
        let driver = start("chromedriver", command.arg(format!("--port={PORT}")));
        let pictures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/pictures");
        std::fs::create_dir_all(&pictures).expect("the target directory is writable");
        let mut browser = Self {
            _driver: driver,
            _chromium: chromium,
            namespace: node.namespace.clone(),
            session: String::new(),
            pictures,
        };
        eventually("chromedriver is ready", Duration::from_secs(30), || {
            browser.ask("GET", "/status", None).ok()
        });
        eventually("chromium is ready", Duration::from_secs(30), || {
            node.namespace.inside(|| TcpStream::connect(("127.0.0.1", CHROMIUM))).ok()
        });
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "goog:chromeOptions": { "debuggerAddress": format!("127.0.0.1:{CHROMIUM}") },
            // As for page loads. The default of 30 s is too short for axe-core on a busy machine.
            "timeouts": { "script": 300_000 },
        } } });
        let session = browser.tell("POST", "/session", wanted);
        let id = session["sessionId"].as_str().expect("a session has an id");
        browser.session = format!("/session/{id}");
        browser
    }

    /// Goes there.
    pub fn open(&self, link: &str) {
        drop(self.tell("POST", &format!("{}/url", self.session), json!({ "url": link })));
    }

    /// Makes the page so large, as on a telephone if it is narrow.
    pub fn resize(&self, width: u32, height: u32) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        drop(self.control("Emulation.setDeviceMetricsOverride", size));
    }

    /// What a script returns, which waits for promises.
    #[must_use]
    pub fn run(&self, script: &str) -> Value {
        let path = format!("{}/execute/sync", self.session);
        self.tell("POST", &path, json!({ "script": script, "args": [] }))
    }

    /// All that can be read on the page.
    #[must_use]
    pub fn text(&self) -> String {
        self.run("return document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page says that.
    pub fn says(&self, what: &str) {
        eventually(&format!("the page says `{what}`"), Duration::from_secs(30), || {
            self.text().contains(what).then_some(())
        });
    }

    /// Keeps a picture of the whole page, for people: `target/pictures/NAME.png`.
    ///
    /// # Panics
    ///
    /// If it cannot be written.
    pub fn picture(&self, name: &str) {
        let size =
            self.run("const e = document.documentElement; return [e.clientWidth, e.scrollHeight]");
        let clip = json!({ "x": 0, "y": 0, "width": size[0], "height": size[1], "scale": 1 });
        let shot = json!({ "captureBeyondViewport": true, "clip": clip });
        let answer = self.control("Page.captureScreenshot", shot);
        let picture = answer["data"].as_str().expect("a picture is text in base 64");
        let file = self.pictures.join(format!("{name}.png"));
        std::fs::write(file, decoded(picture)).expect("the target directory is writable");
    }

    /// What axe-core finds wrong for people who use the page without a mouse or without seeing it: the rule and the element.
    ///
    /// # Panics
    ///
    /// If it is not installed.
    #[must_use]
    pub fn complaints(&self) -> Vec<String> {
        const PACKAGE: &str = "axe_playwright_python";
        let pythons = std::fs::read_dir(venv(PACKAGE).join("lib")).into_iter().flatten();
        let file = |python: std::fs::DirEntry| {
            python.path().join("site-packages").join(PACKAGE).join("axe.min.js")
        };
        let axe =
            pythons.filter_map(Result::ok).find_map(|it| std::fs::read_to_string(file(it)).ok());
        let look = "\nreturn axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)))";
        let found = self.run(&(axe.expect("the package has axe-core") + look));
        let lines = found.as_array().expect("a list").iter();
        lines.map(|line| line.as_str().unwrap_or_default().to_owned()).collect()
    }

    fn control(&self, command: &str, parameters: Value) -> Value {
        let path = format!("{}/goog/cdp/execute", self.session);
        self.tell("POST", &path, json!({ "cmd": command, "params": parameters }))
    }

    fn tell(&self, method: &str, path: &str, message: Value) -> Value {
        let answer = self.ask(method, path, Some(message));
        answer.unwrap_or_else(|error| panic!("chromedriver {method} {path}: {error}"))
    }

    fn ask(&self, method: &str, path: &str, message: Option<Value>) -> std::io::Result<Value> {
        let body = message.map_or_else(String::new, |message| message.to_string());
        let answer = self.namespace.inside(|| {
            let mut connection = TcpStream::connect(("127.0.0.1", PORT))?;
            write!(
                connection,
                "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{PORT}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            )?;
            // It leaves the connection open.
            let mut reader = BufReader::new(connection);
            let (mut line, mut length) = (String::new(), 0);
            while reader.read_line(&mut line)? > 2 {
                if let Some(said) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = said.trim().parse().map_err(std::io::Error::other)?;
                }
                line.clear();
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body).map(|()| body)
        })?;
        let mut answer: Value = serde_json::from_slice(&answer)?;
        let value = answer["value"].take();
        match value["error"].as_str() {
            Some(error) => Err(std::io::Error::other(format!("{error}: {}", value["message"]))),
            None => Ok(value),
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.ask("DELETE", &self.session, None));
    }
}

/// Base 64 as bytes.
fn decoded(text: &str) -> Vec<u8> {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut bits, mut known) = (Vec::new(), 0_u32, 0);
    for letter in text.bytes() {
        let Some(value) = LETTERS.iter().position(|it| *it == letter) else { continue };
        bits = bits << 6 | u32::try_from(value).unwrap_or_default();
        known += 6;
        if known >= 8 {
            known -= 8;
            bytes.push((bits >> known & 0xff).try_into().unwrap_or_default());
        }
    }
    bytes
}

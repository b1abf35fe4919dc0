//! Headless Chromium, controlled through chromedriver.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::lab::{Lab, Node};
use crate::netns::Namespace;
use crate::peers::venv_with_package;
use crate::process::Process;
use crate::timing::{eventually, poll_until};

const CHROMEDRIVER_PORT: u16 = 9515;
const CHROMIUM_DEBUG_PORT: u16 = 9222;

/// Lists what looks healthy: the icon if it is green, and each visible element with the colour of health. The
/// timeline's symbols count only without fresh data, because they describe events.
const FIND_HEALTHY_ELEMENTS: &str = "
    const sample = document.documentElement.appendChild(document.createElement('i'));
    sample.className = 'good';
    const green = getComputedStyle(sample).color;
    sample.remove();
    const isGreen = (it) => ['color', 'backgroundColor'].some((name) => getComputedStyle(it)[name] === green);
    const elements = [...document.querySelectorAll('body:not(.silent) :not(#time *), .silent *')]
        .filter((it) => it.checkVisibility({ visibilityProperty: true }) && isGreen(it));
    return [...elements, ...document.querySelectorAll('#icon[href*=good]')].map((it) => it.outerHTML)";

/// A key for [`Browser::press`].
#[derive(Clone, Copy, Debug)]
pub enum Key {
    ArrowLeft,
    Enter,
    Escape,
}

/// Returns the path of the event stream that the web UI's HTML names.
#[must_use]
pub fn stream_path(html: &str) -> Option<&str> {
    Some(html.split_once("data-stream=\"")?.1.split_once('"')?.0)
}

/// Chromium on a machine of a lab, with one tab.
#[derive(Debug)]
pub struct Browser {
    _driver: Process,
    _chromium: Process,
    namespace: Namespace,
    session: String,
    screenshot_directory: PathBuf,
}

impl Browser {
    /// Starts a browser that ignores certificate errors. Needs `tests/install page`.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let directory = lab.directory(&node.name);
        let start = |name: &str, command: &mut Command| {
            let log = directory.join(format!("{name}.log"));
            Process::start(&node.namespace, name, command.env("HOME", &directory), &log)
                .unwrap_or_else(|error| panic!("{error}"))
        };
        // Start Chromium separately, because chromedriver would not wait long enough for it on a slow machine.
        let mut command = Command::new("chromium");
        command.args(["--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars"]);
        command.args(["--disable-background-networking", "--disable-component-update"]);
        command.args(["--disable-dev-shm-usage", "--no-first-run", "--ignore-certificate-errors"]);
        command.arg(format!("--remote-debugging-port={CHROMIUM_DEBUG_PORT}"));
        command.arg(format!("--user-data-dir={}", directory.join("chromium").display()));
        let chromium = start("chromium", command.arg("about:blank"));
        let mut command = Command::new("chromedriver");
        let driver = start("chromedriver", command.arg(format!("--port={CHROMEDRIVER_PORT}")));
        let screenshot_directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/pictures");
        std::fs::create_dir_all(&screenshot_directory).expect("the target directory is writable");
        let mut browser = Self {
            _driver: driver,
            _chromium: chromium,
            namespace: node.namespace.clone(),
            session: String::new(),
            screenshot_directory,
        };
        eventually("chromedriver is ready", Duration::from_secs(30), || {
            browser.try_request("GET", "/status", None).ok()
        });
        eventually("chromium is ready", Duration::from_secs(30), || {
            node.namespace
                .run_inside(|| TcpStream::connect(("127.0.0.1", CHROMIUM_DEBUG_PORT)))
                .ok()
        });
        let capabilities = json!({ "capabilities": { "alwaysMatch": {
            "goog:chromeOptions": { "debuggerAddress": format!("127.0.0.1:{CHROMIUM_DEBUG_PORT}") },
            // As for page loads. The default of 30 s is too short for axe-core on a busy machine.
            "timeouts": { "script": 300_000 },
        } } });
        let session = browser.request("POST", "/session", capabilities);
        let id = session["sessionId"].as_str().expect("a session has an id");
        browser.session = format!("/session/{id}");
        browser
    }

    pub fn open(&self, url: &str) {
        drop(self.request("POST", &format!("{}/url", self.session), json!({ "url": url })));
    }

    /// Sets the viewport size. A width below 600 also enables mobile emulation.
    pub fn resize(&self, width: u32, height: u32) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        drop(self.devtools_command("Emulation.setDeviceMetricsOverride", size));
    }

    /// Makes the page see a preference for dark or light colours.
    pub fn set_dark_mode(&self, is_dark: bool) {
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        drop(self.devtools_command("Emulation.setEmulatedMedia", media));
    }

    /// Presses and releases a key on the focused element.
    pub fn press(&self, key: Key) {
        // WebDriver's code points for these keys.
        let code = match key {
            Key::ArrowLeft => "\u{e012}",
            Key::Enter => "\u{e007}",
            Key::Escape => "\u{e00c}",
        };
        let strokes = ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": code }));
        let actions =
            json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": strokes }] });
        drop(self.request("POST", &format!("{}/actions", self.session), actions));
    }

    /// Runs JavaScript and returns its result. A returned promise is awaited.
    #[must_use]
    pub fn run_script(&self, script: &str) -> Value {
        let path = format!("{}/execute/sync", self.session);
        self.request("POST", &path, json!({ "script": script, "args": [] }))
    }

    /// Returns the visible text of the page.
    #[must_use]
    pub fn text(&self) -> String {
        self.run_script("return document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    pub fn wait_for_text(&self, text: &str) {
        eventually(&format!("the page says `{text}`"), Duration::from_secs(30), || {
            self.text().contains(text).then_some(())
        });
    }

    /// Returns the text of the visible elements that match a CSS selector.
    #[must_use]
    pub fn text_of(&self, selector: &str) -> String {
        let script = format!(
            "return [...document.querySelectorAll({selector:?})]
                .filter((it) => it.checkVisibility({{ visibilityProperty: true }}))
                .map((it) => it.innerText).join('\\n')"
        );
        self.run_script(&script).as_str().expect("the script returns text").to_owned()
    }

    /// Waits until the elements have all of `parts`, or without any, until they are gone. Returns their text.
    #[track_caller]
    pub fn wait_for(&self, selector: &str, parts: &[&str]) -> String {
        let mut text = String::new();
        let found = poll_until(Duration::from_secs(60), || {
            text = self.text_of(selector);
            let is_shown = parts.iter().all(|part| text.contains(*part));
            (is_shown && text.is_empty() == parts.is_empty()).then_some(())
        });
        assert!(found.is_some(), "expected {parts:?} in {selector}: {text:?}\n{}", self.text());
        text
    }

    pub fn click(&self, selector: &str) {
        drop(self.run_script(&format!("document.querySelector({selector:?}).click()")));
    }

    /// Shows the web UI's view of the newest event that has `text`, and asserts that nothing in it looks healthy.
    #[track_caller]
    pub fn show_past(&self, text: &str) {
        self.press(Key::Escape);
        self.wait_for("#events", &[text]);
        drop(self.run_script(&format!(
            "[...document.querySelectorAll('#events > li')]
                .find((it) => it.innerText.includes({text:?})).querySelector('button').click()"
        )));
        self.wait_for("#then", &["This was the fleet at"]);
        assert_eq!(self.healthy_elements(), [""; 0], "{text}");
    }

    /// Returns the HTML of everything in the web UI that looks healthy.
    #[must_use]
    pub fn healthy_elements(&self) -> Vec<String> {
        self.list_of(FIND_HEALTHY_ELEMENTS)
    }

    /// Returns `NAME STATE` for each director in the web UI.
    #[must_use]
    pub fn director_states(&self) -> Vec<String> {
        self.list_of(
            "return [...document.querySelectorAll('[data-director]')]
                .map(({ dataset }) => `${dataset.director} ${dataset.state}`)",
        )
    }

    fn list_of(&self, script: &str) -> Vec<String> {
        serde_json::from_value(self.run_script(script)).expect("the script returns a list of texts")
    }

    /// Saves a screenshot of the whole page as `target/pictures/NAME.png`.
    pub fn save_screenshot(&self, name: &str) {
        let size = self.run_script(
            "const e = document.documentElement; return [e.clientWidth, e.scrollHeight]",
        );
        let clip = json!({ "x": 0, "y": 0, "width": size[0], "height": size[1], "scale": 1 });
        let shot = json!({ "captureBeyondViewport": true, "clip": clip });
        let response = self.devtools_command("Page.captureScreenshot", shot);
        let png_base64 = response["data"].as_str().expect("a picture is text in base 64");
        let file = self.screenshot_directory.join(format!("{name}.png"));
        std::fs::write(file, decode_base64(png_base64)).expect("the target directory is writable");
    }

    /// Runs axe-core and returns the rule and the element of each accessibility violation.
    #[must_use]
    pub fn accessibility_violations(&self) -> Vec<String> {
        const PACKAGE: &str = "axe_playwright_python";
        let pythons =
            std::fs::read_dir(venv_with_package(PACKAGE).join("lib")).into_iter().flatten();
        let file = |python: std::fs::DirEntry| {
            python.path().join("site-packages").join(PACKAGE).join("axe.min.js")
        };
        let axe =
            pythons.filter_map(Result::ok).find_map(|it| std::fs::read_to_string(file(it)).ok());
        let run_axe = "\nreturn axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)))";
        self.list_of(&(axe.expect("the package has axe-core") + run_axe))
    }

    fn devtools_command(&self, command: &str, parameters: Value) -> Value {
        let path = format!("{}/goog/cdp/execute", self.session);
        self.request("POST", &path, json!({ "cmd": command, "params": parameters }))
    }

    fn request(&self, method: &str, path: &str, message: Value) -> Value {
        let response = self.try_request(method, path, Some(message));
        response.unwrap_or_else(|error| panic!("chromedriver {method} {path}: {error}"))
    }

    fn try_request(
        &self,
        method: &str,
        path: &str,
        message: Option<Value>,
    ) -> std::io::Result<Value> {
        let body = message.map_or_default(|message| message.to_string());
        let response = self.namespace.run_inside(|| {
            let mut connection = TcpStream::connect(("127.0.0.1", CHROMEDRIVER_PORT))?;
            write!(
                connection,
                "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{CHROMEDRIVER_PORT}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            )?;
            // chromedriver leaves the connection open, so read only `Content-Length` bytes.
            let mut reader = BufReader::new(connection);
            let (mut line, mut length) = (String::new(), 0);
            while reader.read_line(&mut line)? > 2 {
                if let Some(content_length) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = content_length.trim().parse().map_err(std::io::Error::other)?;
                }
                line.clear();
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body).map(|()| body)
        })?;
        let mut response: Value = serde_json::from_slice(&response)?;
        let value = response["value"].take();
        match value["error"].as_str() {
            Some(error) => Err(std::io::Error::other(format!("{error}: {}", value["message"]))),
            None => Ok(value),
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.try_request("DELETE", &self.session, None));
    }
}

fn decode_base64(text: &str) -> Vec<u8> {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut bits, mut bit_count) = (Vec::new(), 0_u32, 0);
    for letter in text.bytes() {
        let Some(value) = ALPHABET.iter().position(|it| *it == letter) else { continue };
        bits = bits << 6 | u32::try_from(value).unwrap_or_default();
        bit_count += 6;
        if bit_count >= 8 {
            bit_count -= 8;
            bytes.push((bits >> bit_count & 0xff).try_into().unwrap_or_default());
        }
    }
    bytes
}

//! `lvsctl open`.

use std::process::{Command, Stdio};

use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{OpenPageRequest, OpenPageResponse};
use qrcodegen::{QrCode, QrCodeEcc};

use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::colour::AnsiCode;
use crate::render::time;

/// Print a login link for the web UI, and open it if there is a desktop.
#[derive(Debug, clap::Args)]
pub(crate) struct Open {
    /// Open the web UI of this node. Default: any node that has it enabled.
    #[arg(long, value_name = "NAME", add = Names::Nodes)]
    node: Option<String>,

    /// Show the link as a QR code instead of opening a browser.
    #[arg(long)]
    qr: bool,
}

impl Open {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        let node = self.node.unwrap_or_default();
        let request = OpenPageRequest { node, ..OpenPageRequest::default() };
        // A retry only creates a second link, which is harmless.
        let response = options.client()?.call(request, ControlClient::open_page).await?;
        let qr_code = if self.qr { render_qr_code(&response.link)? } else { String::new() };
        let text =
            format_output(format, &response, || format!("{qr_code}{}", render_link(&response)))?;
        if format.is_table() && !self.qr {
            open_in_browser(&response.link);
        }
        Ok(Outcome::success(text))
    }
}

fn render_link(response: &OpenPageResponse) -> String {
    let mut text = format!("{}\n", response.link);
    if response.end_unix_ms > 0 {
        let minutes = response.link_seconds / 60;
        let end = time(response.end_unix_ms);
        text += &format!(
            "\nThe link logs in one browser and is valid for {minutes} minutes. The session lasts until {end}.\n"
        );
    }
    if !response.fingerprint.is_empty() {
        text += &format!(
            "The browser will warn about the self-signed certificate. Continue if its SHA-256 fingerprint is\n  {}\n",
            response.fingerprint
        );
    }
    text
}

/// Renders `link` as a QR code with two rows per line, black on white regardless of the terminal's colours.
fn render_qr_code(link: &str) -> Result<String, Failure> {
    let code = QrCode::encode_text(link, QrCodeEcc::Low)
        .map_err(|error| Failure::failed(format!("cannot create the QR code: {error}")))?;
    // Cameras need an empty border.
    let (first, last) = (-2, code.size() + 2);
    let mut text = String::new();
    for row in (first..last).step_by(2) {
        text.push(AnsiCode::BlackOnWhite.placeholder());
        for column in first..last {
            text.push(match (code.get_module(column, row), code.get_module(column, row + 1)) {
                (true, true) => '█',
                (true, false) => '▀',
                (false, true) => '▄',
                (false, false) => ' ',
            });
        }
        text.extend([AnsiCode::Reset.placeholder(), '\n']);
    }
    Ok(text)
}

/// Opens `link` in a browser if there is a desktop. Errors are ignored, because the link is also printed.
fn open_in_browser(link: &str) {
    let desktop = ["WAYLAND_DISPLAY", "DISPLAY"];
    if desktop.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty())) {
        let quiet = Stdio::null;
        let mut opener = Command::new("xdg-open");
        drop(opener.arg(link).stdin(quiet()).stdout(quiet()).stderr(quiet()).spawn());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_output_shows_validity_and_certificate_fingerprint() {
        let response = OpenPageResponse {
            node: "lvs-1".into(),
            link: "https://192.0.2.1:7403/#abc".into(),
            link_seconds: 600,
            end_unix_ms: 1_709_210_096_000,
            fingerprint: "AB:CD".into(),
        };
        insta::assert_snapshot!(render_link(&response), @r"
        https://192.0.2.1:7403/#abc

        The link logs in one browser and is valid for 10 minutes. The session lasts until 2024-02-29T12:34:56Z.
        The browser will warn about the self-signed certificate. Continue if its SHA-256 fingerprint is
          AB:CD
        ");
        let insecure =
            OpenPageResponse { link: "http://192.0.2.1:7403/".into(), ..Default::default() };
        assert_eq!(render_link(&insecure), "http://192.0.2.1:7403/\n");
    }

    #[test]
    fn qr_code_is_square_and_has_finder_pattern() {
        let qr_code =
            render_qr_code("https://192.0.2.1:7403/#aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa").unwrap();
        let lines: Vec<&str> = qr_code.lines().collect();
        // A square: each line is two rows high.
        let width = lines[0].chars().filter(|c| " █▀▄".contains(*c)).count();
        assert_eq!(lines.len(), width.div_ceil(2));
        // The upper left finder pattern, inside the border.
        assert!(lines[1].contains("  █▀▀▀▀▀█"), "{qr_code}");
    }
}

//! `lvsctl open`.

use std::process::{Command, Stdio};

use lvsmesh_proto::v1::{OpenPageRequest, OpenPageResponse};
use qrcodegen::{QrCode, QrCodeEcc};

use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::colour::Code;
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let format = options.format();
        let node = self.node.unwrap_or_default();
        let request = OpenPageRequest { node, ..OpenPageRequest::default() };
        // A second link does no harm.
        let answer = options
            .client()?
            .call(Repeat::Freely, request, async |control, request| {
                control.open_page(request).await
            })
            .await?;
        let picture = if self.qr { picture(&answer.link)? } else { String::new() };
        let text = present(format, &answer, || format!("{picture}{}", said(&answer)))?;
        if format.is_table() && !self.qr {
            browse(&answer.link);
        }
        Ok(Done::printed(text))
    }
}

/// For people.
fn said(answer: &OpenPageResponse) -> String {
    let mut text = format!("{}\n", answer.link);
    if answer.end_unix_ms > 0 {
        let minutes = answer.link_seconds / 60;
        let end = time(answer.end_unix_ms);
        text += &format!(
            "\nThe link logs in one browser and is valid for {minutes} minutes. The session lasts until {end}.\n"
        );
    }
    if !answer.fingerprint.is_empty() {
        text += &format!(
            "The browser will warn about the self-signed certificate. Continue if its SHA-256 fingerprint is\n  {}\n",
            answer.fingerprint
        );
    }
    text
}

/// Two rows of the code in one line, dark on light whatever the terminal's colours are.
fn picture(link: &str) -> Result<String, Failure> {
    let code = QrCode::encode_text(link, QrCodeEcc::Low).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot create the QR code: {error}"))
    })?;
    // Cameras need an empty border.
    let (first, last) = (-2, code.size() + 2);
    let mut text = String::new();
    for row in (first..last).step_by(2) {
        text.push(Code::BlackOnWhite.mark());
        for column in first..last {
            text.push(match (code.get_module(column, row), code.get_module(column, row + 1)) {
                (true, true) => '█',
                (true, false) => '▀',
                (false, true) => '▄',
                (false, false) => ' ',
            });
        }
        text.extend([Code::Reset.mark(), '\n']);
    }
    Ok(text)
}

/// Hands the link to the desktop, if there is one. It has been printed all the same.
fn browse(link: &str) {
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
    fn a_link_says_for_whom_it_is_and_what_the_browser_will_say() {
        let answer = OpenPageResponse {
            node: "lvs-1".into(),
            link: "https://192.0.2.1:7403/#abc".into(),
            link_seconds: 600,
            end_unix_ms: 1_709_210_096_000,
            fingerprint: "AB:CD".into(),
        };
        insta::assert_snapshot!(said(&answer), @r"
        https://192.0.2.1:7403/#abc

        The link logs in one browser and is valid for 10 minutes. The session lasts until 2024-02-29T12:34:56Z.
        The browser will warn about the self-signed certificate. Continue if its SHA-256 fingerprint is
          AB:CD
        ");
        let insecure =
            OpenPageResponse { link: "http://192.0.2.1:7403/".into(), ..Default::default() };
        assert_eq!(said(&insecure), "http://192.0.2.1:7403/\n");
    }

    #[test]
    fn a_phone_can_read_the_picture() {
        let picture = picture("https://192.0.2.1:7403/#aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa").unwrap();
        let lines: Vec<&str> = picture.lines().collect();
        // A square: each line is two rows high.
        let width = lines[0].chars().filter(|c| " █▀▄".contains(*c)).count();
        assert_eq!(lines.len(), width.div_ceil(2));
        // The upper left finder, behind the border.
        assert!(lines[1].contains("  █▀▀▀▀▀█"), "{picture}");
    }
}

//! A check by a file: whoever writes a number other than 0 into it takes the real server out, as with keepalived's FILE_CHECK.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use lvsmesh_common::text::Text;

use crate::health::connect::{ProbeResult, reason};
use crate::node::sandbox_paths;

/// Enough for a number and comments.
const MOST: u64 = 4096;

pub(super) async fn ask(file: &Arc<Path>) -> ProbeResult {
    match number(file).await {
        Ok(0) => ProbeResult::Well,
        Ok(number) => ProbeResult::Failed(format!("{} contains {number}", file.display())),
        Err(why) => ProbeResult::Unasked(why),
    }
}

/// The number in the file; 0 if it is empty or absent. Reads where a slow disk holds up nothing else.
pub(in crate::health) async fn number(file: &Arc<Path>) -> Result<i64, String> {
    let path = Arc::clone(file);
    let read = tokio::task::spawn_blocking(move || read(&path)).await;
    let shown = file.display();
    match read.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Ok(text) if text.trim().is_empty() => Ok(0),
        // What else is in it is nobody's business: the agent may read files that the document's author may not.
        Ok(text) => text.trim().parse().map_err(|_| format!("{shown} does not contain a number")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            sandbox_paths::hidden_path_hint(file)
                .map_or(Ok(0), |why| Err(format!("{shown}: {why}")))
        }
        Err(error) => Err(format!("{shown}: {}", reason(&error))),
    }
}

/// The text without `#` comments.
fn read(path: &Path) -> io::Result<String> {
    // A pipe would wait for its writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }
    let mut text = Vec::new();
    File::open(path)?.take(MOST).read_to_end(&mut text)?;
    let text = Text::decode(text).map_err(io::Error::other)?;
    Ok(text
        .as_str()
        .lines()
        .filter_map(|line| line.split('#').next())
        .collect::<Vec<_>>()
        .join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_number_other_than_0_takes_a_real_server_out() {
        let directory = tempfile::tempdir().unwrap();
        let file: Arc<Path> = directory.path().join("out").into();
        let shown = file.display();
        assert_eq!(ask(&file).await, ProbeResult::Well, "there is no other director");
        let endless = "7".repeat(100);
        #[rustfmt::skip]
        let cases = [
            ("",        ProbeResult::Well),
            ("0\n",     ProbeResult::Well),
            ("\u{feff}0\r\n", ProbeResult::Well),
            ("0 # in service", ProbeResult::Well),
            ("# web\n2", ProbeResult::Failed(format!("{shown} contains 2"))),
            ("1\n",     ProbeResult::Failed(format!("{shown} contains 1"))),
            ("-253",    ProbeResult::Failed(format!("{shown} contains -253"))),
            ("secret",  ProbeResult::Unasked(format!("{shown} does not contain a number"))),
            (&endless,  ProbeResult::Unasked(format!("{shown} does not contain a number"))),
        ];
        for (text, expected) in cases {
            fs::write(&file, text).unwrap();
            assert_eq!(ask(&file).await, expected, "{text:?}");
        }
        fs::write(&file, b"\xff\xfe3\0\r\0\n\0").unwrap();
        assert_eq!(number(&file).await, Ok(3), "UTF-16");
        let found = ask(&directory.path().into()).await;
        assert_eq!(
            found,
            ProbeResult::Unasked(format!("{}: is not a regular file", directory.path().display()))
        );
    }
}

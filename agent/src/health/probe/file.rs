//! File health check, like keepalived's FILE_CHECK: a nonzero number in the file marks the real server down.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use lvsmesh_common::text::Text;

use crate::blocking::shared_reads::SharedReads;
use crate::health::connect::{ProbeResult, error_text};
use crate::node::sandbox_paths;

/// Maximum number of bytes read, enough for a number and comments.
const MAX_FILE_LEN: u64 = 4096;

pub(super) async fn run(file: &Arc<Path>) -> ProbeResult {
    match read_number(file).await {
        Ok(0) => ProbeResult::Healthy,
        Ok(number) => ProbeResult::Failed(format!("{} contains {number}", file.display())),
        Err(error) => ProbeResult::NotRun(error),
    }
}

pub(super) fn describe_timeout(file: &Path) -> String {
    format!("reading {} takes too long", file.display())
}

/// Reads the number in the file, or 0 if the file is empty or missing. A hung file system blocks a few threads for
/// each file, however many checks and retries wait for it.
pub(in crate::health) async fn read_number(file: &Arc<Path>) -> Result<i64, String> {
    static READS: SharedReads<Arc<Path>, Result<i64, String>> = SharedReads::new();
    let path = Arc::clone(file);
    READS.read(Arc::clone(file), move || read_number_blocking(&path)).await
}

fn read_number_blocking(file: &Path) -> Result<i64, String> {
    let display_path = file.display();
    match read_without_comments(file) {
        Ok(text) if text.trim().is_empty() => Ok(0),
        // Never quote the contents: the agent may be able to read files that the document's author cannot.
        Ok(text) => {
            text.trim().parse().map_err(|_| format!("{display_path} does not contain a number"))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            sandbox_paths::hidden_path_hint(file)
                .map_or(Ok(0), |cause| Err(format!("{display_path}: {cause}")))
        }
        Err(error) => Err(format!("{display_path}: {}", error_text(&error))),
    }
}

/// Reads the file and strips `#` comments.
fn read_without_comments(path: &Path) -> io::Result<String> {
    // Opening a FIFO would block until it has a writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }
    let mut text = Vec::new();
    File::open(path)?.take(MAX_FILE_LEN).read_to_end(&mut text)?;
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
    async fn nonzero_number_marks_real_server_down() {
        let directory = tempfile::tempdir().unwrap();
        let file: Arc<Path> = directory.path().join("out").into();
        let display_path = file.display();
        assert_eq!(run(&file).await, ProbeResult::Healthy, "there is no other director");
        let too_large = "7".repeat(100);
        #[rustfmt::skip]
        let cases = [
            ("",        ProbeResult::Healthy),
            ("0\n",     ProbeResult::Healthy),
            ("\u{feff}0\r\n", ProbeResult::Healthy),
            ("0 # in service", ProbeResult::Healthy),
            ("# web\n2", ProbeResult::Failed(format!("{display_path} contains 2"))),
            ("1\n",     ProbeResult::Failed(format!("{display_path} contains 1"))),
            ("-253",    ProbeResult::Failed(format!("{display_path} contains -253"))),
            ("secret",  ProbeResult::NotRun(format!("{display_path} does not contain a number"))),
            (&too_large,  ProbeResult::NotRun(format!("{display_path} does not contain a number"))),
        ];
        for (text, expected) in cases {
            fs::write(&file, text).unwrap();
            assert_eq!(run(&file).await, expected, "{text:?}");
        }
        fs::write(&file, b"\xff\xfe3\0\r\0\n\0").unwrap();
        assert_eq!(read_number(&file).await, Ok(3), "UTF-16");
        let result = run(&directory.path().into()).await;
        assert_eq!(
            result,
            ProbeResult::NotRun(format!("{}: is not a regular file", directory.path().display()))
        );
    }

    #[test]
    fn only_the_first_4_kib_of_a_file_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, " ".repeat(4095) + "12").unwrap();
        assert_eq!(read_without_comments(file.path()).unwrap().trim(), "1");
    }
}

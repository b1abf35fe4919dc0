//! A download that runs through the failovers.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_tests::document::{RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::pages::DOWNLOAD_PATH;
use lvsmesh_tests::reference::HTTP_SERVICE;

use super::print::{print_command, print_line};

pub(crate) struct Download {
    received: Arc<AtomicUsize>,
    reader: JoinHandle<()>,
}

impl Download {
    /// Starts a download from the real server that is no director, so that each holder has to forward it.
    pub(crate) fn start(client: &Node) -> Self {
        print_command(&format!("curl -O http://{VIP}{DOWNLOAD_PATH} &"));
        let mut response = eventually("the download starts", Duration::from_secs(60), || {
            client.namespace.run_inside(request).ok().flatten()
        });
        let received = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&received);
        let reader = std::thread::spawn(move || {
            while let Ok(length @ 1..) = response.read(&mut [0; 4096]) {
                counter.fetch_add(length, Ordering::Relaxed);
            }
        });
        print_line(&format!("{} serves it.", RS_1.0));
        Self { received, reader }
    }

    /// Shows that more data arrives than the server can have sent without acknowledgements.
    pub(crate) fn show_progress(&self) {
        let enough = self.received.load(Ordering::Relaxed) + (128 << 10);
        let received = eventually("the download goes on", Duration::from_secs(60), || {
            assert!(!self.reader.is_finished(), "the download was broken off");
            Some(self.received.load(Ordering::Relaxed)).filter(|it| *it > enough)
        });
        print_line(&format!(
            "The download goes on over the same connection: {} KiB so far.",
            received >> 10
        ));
    }
}

/// Returns the response, unless another real server has answered.
fn request() -> io::Result<Option<BufReader<TcpStream>>> {
    let mut connection = TcpStream::connect(HTTP_SERVICE)?;
    write!(connection, "GET {DOWNLOAD_PATH} HTTP/1.0\r\n\r\n")?;
    let mut response = BufReader::new(connection);
    let server = response.by_ref().lines().nth(2).transpose()?;
    Ok((server.as_deref() == Some(RS_1.0)).then_some(response))
}

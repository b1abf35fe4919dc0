//! Runs the README's example under constant load, for a test outside the VM. A browser is too slow inside the VM.
//!
//! Port 7403 is forwarded to the web UI of `rs-1`. Port 7400 accepts one line per connection: `start-slow-requests`,
//! `stop-slow-requests`, `power-off NODE`, or the arguments of an `lvsctl` command, whose output it returns. The
//! program runs until it is killed.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::readme::{self, Example};
use lvsmesh_tests::reference::{HTTP_SERVICE, ReferenceDeployment};
use lvsmesh_tests::{Fleet, Lab, timing};

/// Enough for `wlc` to give each of the two real servers at least one, even while a short request is in flight.
const SLOW_REQUEST_COUNT: usize = 4;

fn main() -> io::Result<()> {
    Lab::require_ipvs();
    let options = Options { fleet_name: readme::FLEET, ..Options::default() };
    let mut deployment =
        ReferenceDeployment::with_fleet(Fleet::start_on(reference_lab(), &options));
    deployment.fleet.agent_mut(RS_1.0).enable_web_ui();
    let document = Example::read().document;
    let _printed =
        deployment.fleet.ctl.apply(&document, &["-m", readme::DOCUMENT_FILE]).expect_success();
    assert_eq!(deployment.wait_until_serving().vips[0].holder, LVS_1.0);
    let _requests = deployment.start_client();

    let (web_ui_listener, command_listener) =
        (TcpListener::bind("0.0.0.0:7403")?, TcpListener::bind("0.0.0.0:7400")?);
    deployment.fleet.client().namespace.spawn_thread(move || {
        web_ui_listener.incoming().try_for_each(|browser| relay_to_web_ui(browser?))
    });
    timing::log_line("the fleet serves");
    let mut slow_requests = Vec::new();
    for connection in command_listener.incoming() {
        let mut connection = connection?;
        let mut line = String::new();
        BufReader::new(&connection).read_line(&mut line)?;
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["start-slow-requests"] => {
                for _ in 0..SLOW_REQUEST_COUNT {
                    slow_requests.push(SlowRequest::start(deployment.fleet.client())?);
                }
            }
            ["stop-slow-requests"] => slow_requests.clear(),
            ["power-off", node] => {
                deployment.fleet.lab.cut_off(node);
                deployment.fleet.kill(node);
            }
            arguments => {
                let printed = deployment.fleet.ctl.run(arguments).expect_success();
                connection.write_all(printed.as_bytes())?;
            }
        }
    }
    Ok(())
}

/// An unfinished HTTP request, whose connection stays open until this value is dropped.
struct SlowRequest {
    _stop: Sender<()>,
}

impl SlowRequest {
    fn start(client: &Node) -> io::Result<Self> {
        let mut connection = client.namespace.run_inside(|| TcpStream::connect(HTTP_SERVICE))?;
        connection.write_all(b"GET / HTTP/1.0\r\n")?;
        let (stop, stopped) = mpsc::channel();
        // The web server closes an idle connection.
        std::thread::spawn(move || -> io::Result<()> {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                connection.write_all(b"Accept: */*\r\n")?;
            }
            Ok(())
        });
        Ok(Self { _stop: stop })
    }
}

fn relay_to_web_ui(browser: TcpStream) -> io::Result<()> {
    let agent = TcpStream::connect((RS_1.1, 7403))?;
    for (mut from, mut to) in [(browser.try_clone()?, agent.try_clone()?), (agent, browser)] {
        std::thread::spawn(move || {
            let _ended = io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Write)
        });
    }
    Ok(())
}

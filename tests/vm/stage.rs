//! Runs the README's example under constant load, for a test outside the VM. A browser is too slow inside the VM.
//!
//! Port 7403 is forwarded to the web UI of `rs-1`. Port 7400 accepts a line of `lvsctl` arguments and returns the
//! command's output. The program runs until it is killed.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use lvsmesh_tests::document::{LVS_1, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::readme::{self, Example};
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{Fleet, Lab, timing};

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
    for connection in command_listener.incoming() {
        let (mut connection, mut line) = (connection?, String::new());
        BufReader::new(&connection).read_line(&mut line)?;
        let run = deployment.fleet.ctl.run(&line.split_whitespace().collect::<Vec<_>>());
        connection.write_all(run.expect_success().as_bytes())?;
    }
    Ok(())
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

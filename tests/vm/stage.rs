//! The reference deployment under constant requests, for a test that looks at it from outside the virtual machine: a browser is too slow inside.
//!
//! Port 7403 leads to the page of `rs-1`. Port 7400 takes a line of arguments for `lvsctl`, and answers what that prints. It runs until it is killed.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use lvsmesh_tests::document::{LVS_1, RS_1};
use lvsmesh_tests::pace;
use lvsmesh_tests::reference::Reference;

fn main() -> io::Result<()> {
    let mut running = Reference::start();
    running.fleet.agent_mut(RS_1.0).serve_page();
    running.serve("0s");
    running.fleet.held_by(LVS_1.0);
    let _requests = running.client();

    let (page, orders) = (TcpListener::bind("0.0.0.0:7403")?, TcpListener::bind("0.0.0.0:7400")?);
    running
        .fleet
        .client()
        .namespace
        .thread(move || page.incoming().try_for_each(|browser| relay(browser?)));
    pace::note("the fleet serves");
    for connection in orders.incoming() {
        let (mut connection, mut line) = (connection?, String::new());
        BufReader::new(&connection).read_line(&mut line)?;
        let run = running.fleet.ctl.run(&line.split_whitespace().collect::<Vec<_>>());
        connection.write_all(run.succeeded().as_bytes())?;
    }
    Ok(())
}

fn relay(browser: TcpStream) -> io::Result<()> {
    let agent = TcpStream::connect((RS_1.1, 7403))?;
    for (mut from, mut to) in [(browser.try_clone()?, agent.try_clone()?), (agent, browser)] {
        std::thread::spawn(move || {
            let _ended = io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Write)
        });
    }
    Ok(())
}

//! Client for BIRD's control socket. Each reply line starts with a four-digit code and `-`, or with a space. The last
//! line starts with a code and a space.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::routed_vips::{Bfd, Session};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// Maximum size of one reply in bytes, enough for thousands of sessions.
const MAX_REPLY_LEN: u64 = 8 << 20;

/// The reply code of a protocol's first line.
const PROTOCOL_CODE: &str = "1002";
const ROUTE_CODE: &str = "1007";

/// A BIRD reply, as the code and text of each line.
type Reply = Vec<(String, String)>;

pub(super) async fn query_sessions(
    socket: UnixStream,
    addresses: &BTreeSet<IpAddr>,
) -> io::Result<Vec<Session>> {
    let mut socket = BufReader::new(socket);
    read_reply(&mut socket).await?;
    run_command(&mut socket, "restrict").await?;
    let protocols = run_command(&mut socket, "show protocols all").await?;
    let mut sessions =
        parse_sessions(&protocols, &run_command(&mut socket, "show bfd sessions").await?);
    for session in sessions.iter_mut().filter(|it| it.is_established()) {
        for address in addresses {
            let command = format!("show route {} export '{}'", IpNet::from(*address), session.name);
            let routes = run_command(&mut socket, &command).await?;
            if routes.iter().any(|(code, _)| code == ROUTE_CODE) {
                session.exports.insert(*address);
            }
        }
    }
    Ok(sessions)
}

async fn run_command(socket: &mut BufReader<UnixStream>, command: &str) -> io::Result<Reply> {
    socket.write_all(format!("{command}\n").as_bytes()).await?;
    read_reply(socket).await
}

async fn read_reply(socket: &mut BufReader<UnixStream>) -> io::Result<Reply> {
    let (mut socket, mut reply) = (socket.take(MAX_REPLY_LEN), Reply::new());
    loop {
        let mut line = Vec::new();
        if socket.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if push_line(&mut reply, &String::from_utf8_lossy(&line)) {
            return Ok(reply);
        }
    }
}

/// Appends a line to `reply`, and returns whether it is the last line.
fn push_line(reply: &mut Reply, line: &str) -> bool {
    let coded =
        line.split_at_checked(4).filter(|(code, _)| code.bytes().all(|it| it.is_ascii_digit()));
    let (code, text) = match coded {
        Some((code, rest)) => (code.to_owned(), rest.get(1..).unwrap_or_default()),
        None => (reply.last().map_or_default(|(code, _)| code.clone()), line),
    };
    reply.push((code, text.trim().to_owned()));
    coded.is_some_and(|(_, rest)| !rest.starts_with('-'))
}

/// Parses the BGP sessions that have a neighbor. A protocol that only accepts dynamic neighbors has none.
fn parse_sessions(protocols: &Reply, bfd: &Reply) -> Vec<Session> {
    let bfd = |neighbor: &str| {
        let mut rows = bfd.iter().map(|(_, text)| text.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row.first() == Some(&neighbor));
        row.map_or(Bfd::Off, |row| if row.get(2) == Some(&"Up") { Bfd::Up } else { Bfd::Down })
    };
    let (mut sessions, mut name, mut state) = (Vec::new(), "", "");
    for (code, text) in protocols {
        if code == PROTOCOL_CODE {
            name = text.split_whitespace().next().unwrap_or_default();
        } else if let Some(value) = text.strip_prefix("BGP state:") {
            state = value.trim();
        } else if let Some(value) = text.strip_prefix("Neighbor address:") {
            let neighbor = value.split('%').next().unwrap_or_default().trim();
            sessions.push(Session {
                name: name.to_owned(),
                neighbor: neighbor.parse().ok(),
                state: state.to_owned(),
                bfd: bfd(neighbor),
                exports: BTreeSet::new(),
            });
        }
    }
    sessions
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_reply(text: &str) -> (Reply, bool) {
        let mut reply = Reply::new();
        let ended = text.lines().any(|line| push_line(&mut reply, line));
        (reply, ended)
    }

    #[test]
    fn sessions_are_parsed_with_bgp_and_bfd_state() {
        let (protocols, ended) = parse_reply(
            "2002-Name       Proto      Table      State  Since         Info\n\
             1002-ready      Direct     ---        up     10:00:00.000  \n\
             1006-  Channel ipv4\n \n\
             1002-left       BGP        ---        up     10:00:01.000  Established\n\
             1006-  BGP state:          Established\n     Neighbor address: fe80::1%eth0\n \n\
             1002-right      BGP        ---        start  10:00:00.000  Active        Socket: Connection refused\n\
             1006-  BGP state:          Active\n     Neighbor address: 192.0.2.2\n \n\
             1002-any        BGP        ---        start  10:00:00.000  Passive\n\
             1006-  BGP state:          Passive\n     Neighbor range:   192.0.2.0/24\n\
             0000 \n",
        );
        assert!(ended);
        let (bfd, _) = parse_reply(
            "1020-bfd1:\n IP address  Interface  State\n fe80::1  eth0  Up  10:00:01.000  0.300  0.900\n0000 \n",
        );
        let summaries: Vec<_> = parse_sessions(&protocols, &bfd)
            .into_iter()
            .map(|it| format!("{} {} {}", it.name, it.state, it.bfd.name()))
            .collect();
        assert_eq!(summaries, ["left Established up", "right Active off"]);
    }

    proptest! {
        #[test]
        fn arbitrary_reply_does_not_panic(lines in proptest::collection::vec("([0-9]{0,5}[- é]?)(BGP state:|Neighbor address:)?.{0,12}", 0..8)) {
            let (reply, _) = parse_reply(&lines.join("\n"));
            prop_assert!(parse_sessions(&reply, &reply).len() <= lines.len());
        }
    }
}

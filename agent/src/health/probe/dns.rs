//! DNS health check over UDP. The server is healthy if it answers the query without an error. The records are not
//! inspected.

use std::net::SocketAddr;

use hickory_resolver::proto::op::{Header, Message, MessageType, Query, ResponseCode};
use hickory_resolver::proto::rr::{self, Name};
use hickory_resolver::proto::serialize::binary::{BinDecodable as _, BinDecoder};
use lvsmesh_core::model::{Lookup, RecordType};
use lvsmesh_kernel::datagram_error_queue::{receive, send};

use crate::health::connect::{ProbeResult, Target, classify_error, connect_udp};

/// Maximum size of a response without EDNS (RFC 1035 §4.2.1). Longer responses are truncated.
const MAX_RESPONSE_LEN: usize = 512;

impl From<&Lookup> for DnsProbe {
    fn from(lookup: &Lookup) -> Self {
        // Document validation has already parsed the name.
        let mut name = Name::from_ascii(&lookup.name).unwrap_or_else(|_| Name::root());
        name.set_fqdn(true);
        let record = match lookup.record {
            RecordType::A => rr::RecordType::A,
            RecordType::Aaaa => rr::RecordType::AAAA,
            RecordType::Cname => rr::RecordType::CNAME,
            RecordType::Mx => rr::RecordType::MX,
            RecordType::Ns => rr::RecordType::NS,
            RecordType::Soa => rr::RecordType::SOA,
            RecordType::Txt => rr::RecordType::TXT,
        };
        let question = Query::query(name, record);
        let mut message = Message::query();
        message.metadata.recursion_desired = true;
        message.add_query(question.clone());
        Self { question, request: message.to_vec().map_err(|error| error.to_string()) }
    }
}

/// The query of a DNS health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct DnsProbe {
    question: Query,
    /// The encoded message. Each probe replaces its first two bytes, the ID.
    request: Result<Vec<u8>, String>,
}

impl DnsProbe {
    /// Describes the probe, as in `querying 10.0.0.3:53 for www.example.org. A`.
    pub(super) fn describe(&self, target: SocketAddr) -> String {
        format!("querying {target} for {} {}", self.question.name(), self.question.query_type())
    }

    pub(super) async fn run(&self, target: &Target) -> ProbeResult {
        let action = || self.describe(target.address);
        // `Message::query` picks a random ID.
        let id = Message::query().metadata.id;
        let request = match &self.request {
            Ok(request) => [&id.to_be_bytes()[..], &request[2..]].concat(),
            Err(error) => return ProbeResult::NotRun(format!("{}: {error}", action())),
        };
        let socket = match connect_udp(target).await {
            Ok(socket) => socket,
            Err(result) => return result,
        };
        if let Err(error) = send(&socket, &request).await {
            return classify_error(&action(), &error);
        }
        let mut response = [0; MAX_RESPONSE_LEN];
        loop {
            let length = match receive(&socket, &mut response).await {
                Ok(length) => length,
                Err(error) => return classify_error(&action(), &error),
            };
            match self.check_response(&response[..length], id) {
                None => {}
                Some(Ok(())) => return ProbeResult::Healthy,
                Some(Err(reason)) => return ProbeResult::Failed(format!("{}: {reason}", action())),
            }
        }
    }

    /// Validates a response. Returns `None` for a datagram that does not have the ID `id`, because the real response
    /// may still arrive.
    fn check_response(&self, response: &[u8], id: u16) -> Option<Result<(), String>> {
        let mut decoder = BinDecoder::new(response);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.id != id {
            return None;
        }
        if metadata.message_type != MessageType::Response {
            return Some(Err("it sent the DNS query back instead of a response".to_owned()));
        }
        // Some error responses omit the question section, so check the code first.
        if metadata.response_code != ResponseCode::NoError {
            return Some(Err(metadata.response_code.to_string()));
        }
        let matches_query = counts.queries == 1
            && Query::read(&mut decoder).is_ok_and(|question| question == self.question);
        Some(if matches_query {
            Ok(())
        } else {
            Err("the response does not match the query".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::net::UdpSocket;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    /// Starts a server that replies to each query with the datagrams from `respond`.
    async fn spawn_server(respond: fn(Message) -> Vec<Vec<u8>>) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut query = [0; MAX_RESPONSE_LEN];
            while let Ok((length, from)) = socket.recv_from(&mut query).await {
                for response in respond(Message::from_vec(&query[..length]).unwrap()) {
                    let _sent = socket.send_to(&response, from).await;
                }
            }
        });
        address
    }

    async fn probe(address: SocketAddr, timeout: Duration) -> ProbeResult {
        let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::A };
        let check = Check { lookup: Some(lookup), ..Check::new(CheckKind::Dns) };
        Probe {
            kind: ProbeKind::from_check(&check, &Arc::default()),
            target: address.into(),
            timeout,
        }
        .run()
        .await
    }

    fn response_to(mut query: Message) -> Message {
        query.metadata.message_type = MessageType::Response;
        query
    }

    fn encode(message: &Message) -> Vec<u8> {
        message.to_vec().unwrap()
    }

    #[tokio::test]
    async fn probe_passes_only_when_response_matches_and_has_no_error() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        type Responder = fn(Message) -> Vec<Vec<u8>>;
        #[rustfmt::skip]
        let cases: [(&str, Responder, Duration, Option<&str>); 9] = [
            ("good",             |q| vec![encode(&response_to(q))],                                            long,  None),
            ("larger than it may be", |q| { let mut a = encode(&response_to(q)); a.resize(4000, 1); vec![a] },  long,  None),
            ("good after junk",  |q| { let good = encode(&response_to(q)); vec![vec![], vec![7; 11], vec![7; 400], good] }, long, None),
            ("refused",          |q| { let mut a = response_to(q); a.metadata.response_code = ResponseCode::Refused; a.queries.clear(); vec![encode(&a)] },
                                                                                                         long,  Some("Query Refused")),
            ("no such name",     |q| { let mut a = response_to(q); a.metadata.response_code = ResponseCode::NXDomain; vec![encode(&a)] },
                                                                                                         long,  Some("Non-Existent Domain")),
            ("another question", |q| { let mut a = response_to(q); a.queries[0].set_name(Name::root()); vec![encode(&a)] },
                                                                                                         long,  Some("the response does not match the query")),
            ("an echo",          |q| vec![encode(&q)],                                                    long,  Some("it sent the DNS query back instead of a response")),
            ("another id",       |q| { let mut a = response_to(q); a.metadata.id ^= 1; vec![encode(&a)] },     brief, Some("no response within 300ms")),
            ("silence",          |_| vec![],                                                             brief, Some("no response within 300ms")),
        ];
        for (case, respond, timeout, fault) in cases {
            let address = spawn_server(respond).await;
            let expected = fault.map_or(ProbeResult::Healthy, |fault| {
                ProbeResult::Failed(format!("querying {address} for www.lab.test. A: {fault}"))
            });
            assert_eq!(probe(address, timeout).await, expected, "{case}");
        }
    }

    #[tokio::test]
    async fn probes_ask_for_recursion_and_differ_in_their_ids() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let target = server.local_addr().unwrap().into();
        let dns_probe = DnsProbe::from(&Lookup::default());
        let mut ids = std::collections::BTreeSet::new();
        for _ in 0..5 {
            let respond = async {
                let mut query = [0; MAX_RESPONSE_LEN];
                let (length, from) = server.recv_from(&mut query).await.unwrap();
                let query = Message::from_vec(&query[..length]).unwrap();
                assert!(query.metadata.recursion_desired);
                ids.insert(query.metadata.id);
                server.send_to(&encode(&response_to(query)), from).await.unwrap();
            };
            assert_eq!(tokio::join!(dns_probe.run(&target), respond).0, ProbeResult::Healthy);
        }
        assert!(ids.len() > 1, "{ids:?}");
    }

    #[tokio::test]
    async fn probe_times_out_when_flooded_with_junk_datagrams() {
        let address = spawn_server(|_| vec![vec![9; 300]; 2000]).await;
        let result = probe(address, Duration::from_millis(300)).await;
        assert_matches!(result, ProbeResult::Failed(fault) if fault.contains("no response within"));
    }

    #[tokio::test]
    async fn probe_fails_immediately_when_port_is_closed() {
        let port = crate::fixtures::ReservedPort::new();
        let address = port.address();
        let fault = format!("querying {address} for www.lab.test. A: Connection refused");
        assert_eq!(probe(address, Duration::from_secs(20)).await, ProbeResult::Failed(fault));
    }

    proptest! {
        #[test]
        fn mutated_response_passes_only_if_id_and_question_match(
            changes in proptest::collection::vec((0usize..60, any::<u8>()), 0..4),
            length in 0usize..80,
        ) {
            let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::A };
            let dns_probe = DnsProbe::from(&lookup);
            let mut message = Message::response(7, hickory_resolver::proto::op::OpCode::Query);
            message.add_query(dns_probe.question.clone());
            let original = encode(&message);
            let mut changed = original.clone();
            for (index, byte) in changes {
                if let Some(old) = changed.get_mut(index) {
                    *old = byte;
                }
            }
            changed.truncate(length);
            if dns_probe.check_response(&changed, 7) == Some(Ok(())) {
                // The ID and question are intact, and the flags mark a response without an error.
                prop_assert_eq!(&changed[..2], &original[..2]);
                prop_assert!(changed[2] & 0x80 != 0 && changed[3] & 0x0f == 0);
                prop_assert!(changed[12..original.len()].eq_ignore_ascii_case(&original[12..]));
            }
        }
    }
}

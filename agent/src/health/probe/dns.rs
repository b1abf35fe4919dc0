//! Asks a name server for a record over UDP. It is well if it answers that question without an error; the records are not looked at.

use std::net::SocketAddr;

use hickory_resolver::proto::op::{Header, Message, MessageType, Query, ResponseCode};
use hickory_resolver::proto::rr::{self, Name};
use hickory_resolver::proto::serialize::binary::{BinDecodable as _, BinDecoder};
use lvsmesh_core::model::{Lookup, RecordType};
use lvsmesh_kernel::datagram_error_queue::receive;

use crate::health::connect::{ProbeResult, Target, datagrams, fault};

/// RFC 1035 §4.2.1: answers to a question without EDNS have no more bytes. What comes after is cut off.
const MOST: usize = 512;

impl From<&Lookup> for DnsProbe {
    fn from(lookup: &Lookup) -> Self {
        // The document's rules have read the name before.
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
        Self(Query::query(name, record))
    }
}

/// The query of a DNS health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct DnsProbe(Query);

impl DnsProbe {
    /// `asking 10.0.0.3:53 for www.example.org. A`.
    pub(super) fn what(&self, target: SocketAddr) -> String {
        format!("querying {target} for {} {}", self.0.name(), self.0.query_type())
    }

    pub(super) async fn ask(&self, target: &Target) -> ProbeResult {
        let what = self.what(target.at);
        // It gets a random id.
        let mut message = Message::query();
        message.metadata.recursion_desired = true;
        message.add_query(self.0.clone());
        let bytes = match message.to_vec() {
            Ok(bytes) => bytes,
            Err(error) => return ProbeResult::Unasked(format!("{what}: {error}")),
        };
        let socket = match datagrams(target).await {
            Ok(socket) => socket,
            Err(found) => return found,
        };
        if let Err(error) = socket.send(&bytes).await {
            return fault(&what, &error);
        }
        let mut answer = [0; MOST];
        loop {
            let length = match receive(&socket, &mut answer).await {
                Ok(length) => length,
                Err(error) => return fault(&what, &error),
            };
            match self.judge(&answer[..length], message.metadata.id) {
                None => {}
                Some(Ok(())) => return ProbeResult::Well,
                Some(Err(reason)) => return ProbeResult::Failed(format!("{what}: {reason}")),
            }
        }
    }

    /// What an answer says; `None`: it belongs to no question of that id, and the right one may still come.
    fn judge(&self, answer: &[u8], id: u16) -> Option<Result<(), String>> {
        let mut decoder = BinDecoder::new(answer);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.id != id {
            return None;
        }
        if metadata.message_type != MessageType::Response {
            return Some(Err("it sent the DNS query back instead of a response".to_owned()));
        }
        // Some errors come without the question.
        if metadata.response_code != ResponseCode::NoError {
            return Some(Err(metadata.response_code.to_string()));
        }
        let answered = counts.queries == 1
            && Query::read(&mut decoder).is_ok_and(|question| question == self.0);
        Some(if answered {
            Ok(())
        } else {
            Err("the response does not match the query".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::net::UdpSocket;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    /// Answers each question with these datagrams.
    async fn answering(answers: fn(Message) -> Vec<Vec<u8>>) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let at = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut question = [0; MOST];
            while let Ok((length, from)) = socket.recv_from(&mut question).await {
                for answer in answers(Message::from_vec(&question[..length]).unwrap()) {
                    let _sent = socket.send_to(&answer, from).await;
                }
            }
        });
        at
    }

    async fn probe(at: SocketAddr, patience: Duration) -> ProbeResult {
        let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::A };
        let check = Check { lookup: Some(lookup), ..Check::new(CheckKind::Dns) };
        Probe { how: ProbeKind::of(&check, &Arc::default()), target: at.into(), patience }
            .run()
            .await
    }

    fn answer(mut question: Message) -> Message {
        question.metadata.message_type = MessageType::Response;
        question
    }

    fn bytes(message: &Message) -> Vec<u8> {
        message.to_vec().unwrap()
    }

    #[tokio::test]
    async fn only_an_answer_to_the_question_counts() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        type Answers = fn(Message) -> Vec<Vec<u8>>;
        #[rustfmt::skip]
        let cases: [(&str, Answers, Duration, Option<&str>); 9] = [
            ("good",             |q| vec![bytes(&answer(q))],                                            long,  None),
            ("larger than it may be", |q| { let mut a = bytes(&answer(q)); a.resize(4000, 1); vec![a] },  long,  None),
            ("good after junk",  |q| { let good = bytes(&answer(q)); vec![vec![], vec![7; 11], vec![7; 400], good] }, long, None),
            ("refused",          |q| { let mut a = answer(q); a.metadata.response_code = ResponseCode::Refused; a.queries.clear(); vec![bytes(&a)] },
                                                                                                         long,  Some("Query Refused")),
            ("no such name",     |q| { let mut a = answer(q); a.metadata.response_code = ResponseCode::NXDomain; vec![bytes(&a)] },
                                                                                                         long,  Some("Non-Existent Domain")),
            ("another question", |q| { let mut a = answer(q); a.queries[0].set_name(Name::root()); vec![bytes(&a)] },
                                                                                                         long,  Some("the response does not match the query")),
            ("an echo",          |q| vec![bytes(&q)],                                                    long,  Some("it sent the DNS query back instead of a response")),
            ("another id",       |q| { let mut a = answer(q); a.metadata.id ^= 1; vec![bytes(&a)] },     brief, Some("no response within 300ms")),
            ("silence",          |_| vec![],                                                             brief, Some("no response within 300ms")),
        ];
        for (why, answers, patience, fault) in cases {
            let at = answering(answers).await;
            let expected = fault.map_or(ProbeResult::Well, |fault| {
                ProbeResult::Failed(format!("querying {at} for www.lab.test. A: {fault}"))
            });
            assert_eq!(probe(at, patience).await, expected, "{why}");
        }
    }

    #[tokio::test]
    async fn junk_without_end_is_no_answer() {
        let at = answering(|_| vec![vec![9; 300]; 2000]).await;
        let found = probe(at, Duration::from_millis(300)).await;
        assert!(
            matches!(found, ProbeResult::Failed(fault) if fault.contains("no response within"))
        );
    }

    #[tokio::test]
    async fn a_closed_port_is_told_at_once() {
        let port = crate::fixtures::ReservedPort::new();
        let at = port.address();
        let fault = format!("querying {at} for www.lab.test. A: Connection refused");
        assert_eq!(probe(at, Duration::from_secs(20)).await, ProbeResult::Failed(fault));
    }

    proptest! {
        #[test]
        fn bytes_that_were_changed_are_never_taken_for_an_answer_to_something_else(
            changes in proptest::collection::vec((0usize..60, any::<u8>()), 0..4),
            length in 0usize..80,
        ) {
            let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::A };
            let question = DnsProbe::from(&lookup);
            let mut message = Message::response(7, hickory_resolver::proto::op::OpCode::Query);
            message.add_query(question.0.clone());
            let sound = bytes(&message);
            let mut changed = sound.clone();
            for (place, byte) in changes {
                if let Some(old) = changed.get_mut(place) {
                    *old = byte;
                }
            }
            changed.truncate(length);
            if question.judge(&changed, 7) == Some(Ok(())) {
                // Id, question, and that it is an answer without an error.
                prop_assert_eq!(&changed[..2], &sound[..2]);
                prop_assert!(changed[2] & 0x80 != 0 && changed[3] & 0x0f == 0);
                prop_assert!(changed[12..sound.len()].eq_ignore_ascii_case(&sound[12..]));
            }
        }
    }
}

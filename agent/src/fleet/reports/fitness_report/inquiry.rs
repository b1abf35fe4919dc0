//! Converts a director's questions and answers to and from a fitness report.

use std::net::IpAddr;

use lvsmesh_core::failover::{Inquiry, Question, Subject};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_proto::internal::v1::question::Subject as WireSubject;
use lvsmesh_proto::internal::v1::{self as wire, FitnessReport};

pub(super) fn encode(inquiry: &Inquiry) -> Option<wire::Inquiry> {
    let encode_question = |node: u64, question: &Question| wire::Question {
        node,
        since: question.since.0,
        subject: Some(match &question.subject {
            Subject::Item(hash) => WireSubject::Item(*hash),
            Subject::Uplink(address) => WireSubject::Uplink(octets(address)),
        }),
    };
    (*inquiry != Inquiry::default()).then(|| wire::Inquiry {
        addresses: inquiry.addresses.iter().map(octets).collect(),
        questions: inquiry.questions.iter().map(|it| encode_question(0, it)).collect(),
        confirmed: inquiry.confirmed.iter().map(|(node, it)| encode_question(node.0, it)).collect(),
    })
}

/// Skips questions about unknown subjects, which a later version may ask.
pub(crate) fn decode_inquiry(report: &FitnessReport) -> Inquiry {
    let Some(inquiry) = &report.inquiry else { return Inquiry::default() };
    let decode_question = |question: &wire::Question| {
        let subject = match question.subject.as_ref()? {
            WireSubject::Item(hash) => Subject::Item(*hash),
            WireSubject::Uplink(bytes) => Subject::Uplink(address(bytes)?),
        };
        Some(Question { subject, since: Mono(question.since) })
    };
    let decode_confirmed = |it: &wire::Question| Some((NodeId(it.node), decode_question(it)?));
    Inquiry {
        addresses: inquiry.addresses.iter().filter_map(|bytes| address(bytes)).collect(),
        questions: inquiry.questions.iter().filter_map(decode_question).collect(),
        confirmed: inquiry.confirmed.iter().filter_map(decode_confirmed).collect(),
    }
}

fn octets(address: &IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

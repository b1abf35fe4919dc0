//! `labels` of a VIP group: the names under which the kernel lists its IPv4 addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::grammar::scalars::Scalar;
use super::grammar::{
    At, Faults, Findings, Key, Kind, Map, Object, PLACEHOLDER_ADDRESS, Value, address, string,
    write_object,
};
use crate::model::{Attach, Vip};

#[rustfmt::skip]
pub(super) const LABEL: Object = Object { name: "AddressLabel", planned: &[], keys: &[
    Key::new("address", Kind::Text("address"), "One of the group's IPv4 addresses").required(),
    Key::new("label", Kind::Text("1 to 15 bytes"), "Its label, such as `eth0:1`").required(),
] };

/// Valid label lengths in bytes.
const LABEL_LEN: RangeInclusive<usize> = 1..=Vip::MAX_LABEL_LEN;

/// An address and its label.
impl Scalar for (IpAddr, String) {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        let mut map = Map::open(at, &LABEL, faults);
        let labelled = map.required("address", address).unwrap_or(PLACEHOLDER_ADDRESS);
        (labelled, map.required("label", string).unwrap_or_default())
    }

    fn text(&self) -> String {
        self.1.clone()
    }

    fn value(&self) -> Value {
        let (address, label) = self;
        write_object(&LABEL, [Some(address.to_string().into()), Some(label.as_str().into())])
    }
}

pub(super) fn describe((address, label): &(IpAddr, String)) -> String {
    format!("{label} of {address}")
}

pub(super) fn validate(group_path: &str, vip: &Vip, findings: &mut Findings) {
    if !vip.labels.is_empty() && vip.attach != Attach::Address {
        findings
            .add(format!("{group_path}.labels"), "needs `attach: address`")
            .hint("only then are the addresses on the holder's interface")
            .depends_on([format!("{group_path}.attach")]);
    }
    let addresses: BTreeSet<&IpAddr> = vip.addresses.iter().collect();
    let mut seen = BTreeSet::new();
    for (index, (address, label)) in vip.labels.iter().enumerate() {
        let path = format!("{group_path}.labels[{index}].address");
        if address.is_ipv6() {
            findings.add(path, format!("{address} is IPv6, and Linux labels only IPv4 addresses"));
        } else if !addresses.contains(address) {
            findings
                .add(path, format!("{address} is not an address of this group"))
                .depends_on(["addresses", "excluded"].map(|key| format!("{group_path}.{key}")));
        } else if !seen.insert(address) {
            findings.add(path, format!("{address} is listed twice"));
        }
        let path = format!("{group_path}.labels[{index}].label");
        if !LABEL_LEN.contains(&label.len()) {
            findings.report_length(&path, label.len(), "bytes", &LABEL_LEN);
        } else if label.chars().any(|c| c.is_whitespace() || c.is_control()) {
            findings.add(
                path,
                format!("invalid label {label:?}: expected no spaces or control characters"),
            );
        }
    }
}

//! Conversions for the addresses that a node reports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::NodeId;

use super::common_types::{EXPECTED_ADDRESS, parse_field};
use super::error::DecodeError;
use crate::internal::v1::AddressReport;

impl AddressReport {
    #[must_use]
    pub fn new(node: NodeId, addresses: &BTreeSet<IpAddr>) -> Self {
        Self { node: node.0, addresses: addresses.iter().map(ToString::to_string).collect() }
    }

    /// Returns the node and its addresses.
    ///
    /// # Errors
    ///
    /// If an address is invalid.
    pub fn parse(&self) -> Result<(NodeId, BTreeSet<IpAddr>), DecodeError> {
        let parse = |text: &String| parse_field("report.addresses", text, EXPECTED_ADDRESS);
        Ok((NodeId(self.node), self.addresses.iter().map(parse).collect::<Result<_, _>>()?))
    }
}

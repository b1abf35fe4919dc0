//! Authentication of lease datagrams: HMAC-SHA-256 over all preceding bytes, truncated to 128 bits (RFC 2104 §5).
//!
//! The HMAC rejects datagrams from non-members. It provides neither encryption nor replay detection. The lease state
//! machine makes replayed datagrams harmless.

use hmac::{Hmac, KeyInit as _, Mac as _};
use lvsmesh_core::fleet::peer_paths::Probe;
use lvsmesh_core::lease::Message;
use lvsmesh_core::lease::wire::{self, AUTHENTICATOR_LEN, Header, MAX_LEN};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::vip_engine::Heartbeat;
use sha2::Sha256;

/// Prefix of a probe datagram. No lease message starts with it.
const PROBE_MAGIC: [u8; 2] = *b"LP";

/// Prefix of a fitness report datagram.
const REPORT_MAGIC: [u8; 2] = *b"LF";
/// Prefix of the heartbeat of named failover sets.
const SET_HEARTBEAT_MAGIC: [u8; 2] = *b"LS";
/// Prefix of the probe of one path between voters.
const PATH_PROBE_MAGIC: [u8; 2] = *b"LQ";
const PROBE_LEN: usize = PROBE_MAGIC.len() + size_of::<u64>() + AUTHENTICATOR_LEN;

/// An HMAC key for lease datagrams. The secret never appears in logs or `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct LeaseKey {
    /// Distinguishes keys during a rotation. Sent in every datagram.
    pub id: u32,
    pub secret: [u8; 32],
}

impl std::fmt::Debug for LeaseKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Why a datagram was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DatagramError {
    /// Not a lease datagram.
    Malformed,
    /// Wrong fleet, unknown key or invalid HMAC.
    Unauthenticated,
}

/// Signs datagrams with one key, and verifies them with several during a rotation. The keyed HMAC states are
/// precomputed.
#[derive(Clone)]
pub(crate) struct Authenticator {
    header: Header,
    /// Keyed HMAC states with their key IDs, the signing key first.
    hmacs: Vec<(u32, Hmac<Sha256>)>,
}

impl Authenticator {
    /// The first of `keys` is the signing key. Without keys, nothing is signed or accepted.
    pub(crate) fn new(fleet: &str, sender: NodeId, incarnation: u64, keys: &[LeaseKey]) -> Self {
        let header = Header { fleet: wire::fleet_hash(fleet), key: 0, sender, incarnation };
        let mut authenticator = Self { header, hmacs: Vec::new() };
        authenticator.set_keys(keys);
        authenticator
    }

    /// Replaces the keys. Datagrams signed with any other key are rejected from now on.
    pub(crate) fn set_keys(&mut self, keys: &[LeaseKey]) {
        let to_hmac = |key: &LeaseKey| {
            (key.id, Hmac::new_from_slice(&key.secret).expect("HMAC takes keys of any length"))
        };
        self.hmacs = keys.iter().map(to_hmac).collect();
        self.header.key = keys.first().map_or(0, |key| key.id);
    }

    /// Encodes and signs a datagram. Returns its length, or `None` if this node has no valid key.
    pub(crate) fn write_lease_message(
        &self,
        message: &Message,
        buffer: &mut [u8; MAX_LEN],
    ) -> Option<usize> {
        let (_, hmac) = self.hmacs.first()?;
        let length = wire::encode(&self.header, message, buffer);
        let signed_len = length - AUTHENTICATOR_LEN;
        let mut mac = hmac.clone();
        mac.update(&buffer[..signed_len]);
        buffer[signed_len..length]
            .copy_from_slice(&mac.finalize().into_bytes()[..AUTHENTICATOR_LEN]);
        Some(length)
    }

    fn sign(&self, magic: [u8; 2], body: &[u8]) -> Option<Vec<u8>> {
        let (_, hmac) = self.hmacs.first()?;
        let tag = hmac.clone().chain_update(magic).chain_update(body).finalize().into_bytes();
        Some([&magic, body, &tag[..AUTHENTICATOR_LEN]].concat())
    }

    fn verify<'a>(&self, magic: [u8; 2], datagram: &'a [u8]) -> Option<&'a [u8]> {
        let (signed, tag) = datagram.split_last_chunk::<AUTHENTICATOR_LEN>()?;
        let is_valid = |hmac: &Hmac<Sha256>| {
            hmac.clone().chain_update(signed).verify_truncated_left(tag).is_ok()
        };
        signed.strip_prefix(&magic).filter(|_| self.hmacs.iter().any(|(_, hmac)| is_valid(hmac)))
    }

    /// Builds a probe datagram, which tests that the port is reachable and has no effect on the lease.
    pub(crate) fn write_probe(&self) -> Option<[u8; PROBE_LEN]> {
        self.sign(PROBE_MAGIC, &self.header.sender.0.to_be_bytes())?.try_into().ok()
    }

    /// Returns the sender if the datagram is a member's probe.
    pub(crate) fn read_probe(&self, datagram: &[u8]) -> Option<NodeId> {
        Some(NodeId(u64::from_be_bytes(self.verify(PROBE_MAGIC, datagram)?.try_into().ok()?)))
    }

    /// Builds a signed datagram from an encoded fitness report.
    pub(crate) fn write_report(&self, report: &[u8]) -> Option<Vec<u8>> {
        self.sign(REPORT_MAGIC, report)
    }

    /// Returns the encoded fitness report if the datagram is a member's report.
    pub(crate) fn read_report<'a>(&self, datagram: &'a [u8]) -> Option<&'a [u8]> {
        self.verify(REPORT_MAGIC, datagram)
    }

    pub(crate) fn write_set_heartbeat(&self, heartbeat: &Heartbeat) -> Option<Vec<u8>> {
        self.sign(SET_HEARTBEAT_MAGIC, &heartbeat.encode())
    }

    /// Returns `None` unless the datagram is a member's heartbeat for named failover sets.
    pub(crate) fn read_set_heartbeat(&self, datagram: &[u8]) -> Option<Heartbeat> {
        Heartbeat::decode(self.verify(SET_HEARTBEAT_MAGIC, datagram)?)
    }

    pub(crate) fn write_path_probe(&self, probe: &Probe) -> Option<Vec<u8>> {
        self.sign(PATH_PROBE_MAGIC, &probe.encode())
    }

    /// Returns `None` unless the datagram is a member's probe of one path.
    pub(crate) fn read_path_probe(&self, datagram: &[u8]) -> Option<Probe> {
        Probe::decode(self.verify(PATH_PROBE_MAGIC, datagram)?)
    }

    /// Verifies and decodes a lease datagram.
    pub(crate) fn read_lease_message(
        &self,
        datagram: &[u8],
    ) -> Result<(Header, Message), DatagramError> {
        let (signed, tag) = wire::split(datagram).ok_or(DatagramError::Malformed)?;
        let (header, message) = wire::decode(datagram).map_err(|_| DatagramError::Malformed)?;
        let entry = self.hmacs.iter().find(|(id, _)| *id == header.key);
        let (_, hmac) = entry
            .filter(|_| header.fleet == self.header.fleet)
            .ok_or(DatagramError::Unauthenticated)?;
        let mut expected = hmac.clone();
        expected.update(signed);
        // Compares in constant time.
        expected.verify_truncated_left(tag).map_err(|_| DatagramError::Unauthenticated)?;
        Ok((header, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: Message = Message::Nack { group: 0, epoch: 7, term: 8 };

    fn sample_authenticator(fleet: &str, id: u32, fill: u8) -> Authenticator {
        Authenticator::new(fleet, NodeId(3), 4, &[LeaseKey { id, secret: [fill; 32] }])
    }

    fn signed_datagram(authenticator: &Authenticator) -> Vec<u8> {
        let mut buffer = [0xff; MAX_LEN];
        let length = authenticator.write_lease_message(&MESSAGE, &mut buffer).unwrap();
        buffer[..length].to_vec()
    }

    #[test]
    fn signed_datagram_round_trips() {
        let authenticator = sample_authenticator("blue", 7, 1);
        assert_eq!(
            authenticator.read_lease_message(&signed_datagram(&authenticator)),
            Ok((authenticator.header, MESSAGE))
        );
    }

    #[test]
    fn probe_datagram_verifies_only_as_a_probe_and_yields_its_sender() {
        let (member, other) =
            (sample_authenticator("lab", 1, 7), sample_authenticator("lab", 1, 8));
        let probe = member.write_probe().unwrap();
        assert_eq!(member.read_probe(&probe), Some(member.header.sender));
        assert_eq!(
            (other.read_probe(&probe), member.read_probe(&signed_datagram(&member))),
            (None, None)
        );
        assert_eq!(member.read_lease_message(&probe), Err(DatagramError::Malformed));
    }

    #[test]
    fn set_heartbeat_verifies_only_as_a_heartbeat_and_with_the_right_key() {
        let (member, other) =
            (sample_authenticator("lab", 1, 7), sample_authenticator("lab", 1, 8));
        let heartbeat = Heartbeat::decode(&[3; 20]).unwrap();
        let datagram = member.write_set_heartbeat(&heartbeat).unwrap();
        let report = member.write_report(&heartbeat.encode()).unwrap();
        assert_eq!(member.read_set_heartbeat(&datagram), Some(heartbeat));
        assert_eq!(other.read_set_heartbeat(&datagram), None);
        assert_eq!(member.read_set_heartbeat(&report), None);
        assert_eq!(member.read_report(&datagram), None);
        assert_eq!(member.read_lease_message(&datagram), Err(DatagramError::Malformed));
    }

    #[test]
    fn modified_or_truncated_datagram_is_rejected() {
        let authenticator = sample_authenticator("blue", 7, 1);
        let good = signed_datagram(&authenticator);
        for bit in 0..good.len() * 8 {
            let mut changed = good.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(authenticator.read_lease_message(&changed).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(authenticator.read_lease_message(&good[..length]).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn datagram_from_another_fleet_or_key_is_rejected() {
        let member = sample_authenticator("blue", 7, 1);
        for other in [
            sample_authenticator("green", 7, 1),
            sample_authenticator("blue", 8, 1),
            sample_authenticator("blue", 7, 2),
        ] {
            assert_eq!(
                member.read_lease_message(&signed_datagram(&other)),
                Err(DatagramError::Unauthenticated)
            );
        }
        assert_eq!(member.read_lease_message(b"keepalived?"), Err(DatagramError::Malformed));
    }

    #[test]
    fn old_key_is_accepted_during_rotation_but_not_after_retirement() {
        let [old, new] = [1, 2].map(|id| LeaseKey { id, secret: [7; 32] });
        let with_keys = |keys: &[LeaseKey]| Authenticator::new("blue", NodeId(3), 4, keys);
        let [before, after] = [&old, &new].map(|key| with_keys(std::slice::from_ref(key)));
        let mut rotating = with_keys(&[old.clone(), new.clone()]);
        assert!(
            before.read_lease_message(&signed_datagram(&rotating)).is_ok(),
            "the first one writes"
        );
        rotating.set_keys(&[new.clone(), old]);
        for sender in [&before, &after, &rotating] {
            assert!(rotating.read_lease_message(&signed_datagram(sender)).is_ok());
        }
        assert!(after.read_lease_message(&signed_datagram(&rotating)).is_ok());
        rotating.set_keys(&[new]);
        assert_eq!(
            rotating.read_lease_message(&signed_datagram(&before)),
            Err(DatagramError::Unauthenticated)
        );
        rotating.set_keys(&[]);
        assert_eq!(
            rotating.read_lease_message(&signed_datagram(&after)),
            Err(DatagramError::Unauthenticated)
        );
        assert_eq!(rotating.write_lease_message(&MESSAGE, &mut [0; MAX_LEN]), None);
    }

    #[test]
    fn debug_output_omits_the_secret() {
        let key = LeaseKey { id: 7, secret: [0xab; 32] };
        assert_eq!(format!("{key:?}"), "LeaseKey { id: 7, .. }");
    }

    /// The expected tag was computed from the datagram's first 52 bytes with Python's `hmac.new(bytes([1] * 32),
    /// covered, "sha256").hexdigest()[:32]`.
    #[test]
    fn tag_is_hmac_sha256_truncated_to_128_bits() {
        let datagram = signed_datagram(&sample_authenticator("blue", 7, 1));
        let tag: String = datagram[52..].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(tag, "58f69bac857f4d232cc40af8a1d57029");
    }

    #[test]
    fn fitness_report_verifies_only_as_a_report_and_with_the_right_key() {
        let with_secret = |byte: u8| {
            Authenticator::new("blue", NodeId(1), 1, &[LeaseKey { id: 1, secret: [byte; 32] }])
        };
        let datagram = with_secret(1).write_report(b"12345678").unwrap();
        assert_eq!(with_secret(1).read_report(&datagram), Some(&b"12345678"[..]));
        assert_eq!(
            (with_secret(2).read_report(&datagram), with_secret(1).read_probe(&datagram)),
            (None, None)
        );
        assert_eq!(with_secret(1).read_lease_message(&datagram), Err(DatagramError::Malformed));
    }
}

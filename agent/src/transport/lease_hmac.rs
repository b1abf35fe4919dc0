//! The authenticator of lease datagrams: HMAC-SHA-256 cut to 128 bits (RFC 2104 §5) over everything before it.
//!
//! It keeps strangers out. It encrypts nothing, and it does not detect replays: the lease machine makes old datagrams harmless.

use hmac::{Hmac, Mac as _};
use lvsmesh_core::lease::Message;
use lvsmesh_core::lease::wire::{self, AUTHENTICATOR_LEN, Header, MAX_LEN};
use lvsmesh_core::model::NodeId;
use sha2::Sha256;

/// How a probe begins; no message of the lease does.
const PROBE: [u8; 2] = *b"LP";

/// How a fitness report begins.
const REPORT: [u8; 2] = *b"LF";
const PROBE_LEN: usize = PROBE.len() + size_of::<u64>() + AUTHENTICATOR_LEN;

/// The fleet's lease key. Its bytes are in no log and no `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct LeaseKey {
    /// Tells keys apart while one replaces another; sent in every datagram.
    pub id: u32,
    /// Random.
    pub secret: [u8; 32],
}

impl std::fmt::Debug for LeaseKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Why a datagram is not from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// It is no lease datagram.
    Malformed,
    /// Another fleet, another key, or a wrong authenticator.
    Stranger,
}

/// Writes datagrams with one key, and reads those of several, while one replaces another. The keyed states are computed once.
#[derive(Clone)]
pub(crate) struct Authenticator {
    header: Header,
    /// By the id of the key, the one first that writes.
    keyed: Vec<(u32, Hmac<Sha256>)>,
}

impl Authenticator {
    /// The first key writes. Without any nothing is written or read.
    pub(crate) fn new(fleet: &str, sender: NodeId, incarnation: u64, keys: &[LeaseKey]) -> Self {
        let header = Header { fleet: wire::fleet_hash(fleet), key: 0, sender, incarnation };
        let mut seal = Self { header, keyed: Vec::new() };
        seal.go_by(keys);
        seal
    }

    /// Goes on with these keys. What was sealed with another one counts nothing from now on.
    pub(crate) fn go_by(&mut self, keys: &[LeaseKey]) {
        let keyed = |key: &LeaseKey| {
            (key.id, Hmac::new_from_slice(&key.secret).expect("HMAC takes keys of any length"))
        };
        self.keyed = keys.iter().map(keyed).collect();
        self.header.key = keys.first().map_or(0, |key| key.id);
    }

    /// Writes a datagram and returns its length, unless this node has no key that counts.
    pub(crate) fn write(&self, message: &Message, buffer: &mut [u8; MAX_LEN]) -> Option<usize> {
        let (_, keyed) = self.keyed.first()?;
        let length = wire::encode(&self.header, message, buffer);
        let covered = length - AUTHENTICATOR_LEN;
        let mut code = keyed.clone();
        code.update(&buffer[..covered]);
        buffer[covered..length].copy_from_slice(&code.finalize().into_bytes()[..AUTHENTICATOR_LEN]);
        Some(length)
    }

    fn seal(&self, magic: [u8; 2], body: &[u8]) -> Option<Vec<u8>> {
        let code = self
            .keyed
            .first()?
            .1
            .clone()
            .chain_update(magic)
            .chain_update(body)
            .finalize()
            .into_bytes();
        Some([&magic, body, &code[..AUTHENTICATOR_LEN]].concat())
    }

    fn unseal<'a>(&self, magic: [u8; 2], datagram: &'a [u8]) -> Option<&'a [u8]> {
        let (covered, code) = datagram.split_last_chunk::<AUTHENTICATOR_LEN>()?;
        let fits = |keyed: &Hmac<Sha256>| {
            keyed.clone().chain_update(covered).verify_truncated_left(code).is_ok()
        };
        covered.strip_prefix(&magic).filter(|_| self.keyed.iter().any(|(_, keyed)| fits(keyed)))
    }

    /// A datagram that only shows that the port is open. It has no effect on the lease.
    pub(crate) fn probe(&self) -> Option<[u8; PROBE_LEN]> {
        self.seal(PROBE, &self.header.sender.0.to_be_bytes())?.try_into().ok()
    }

    /// Who sent the datagram, if it is a member's probe.
    pub(crate) fn prober(&self, datagram: &[u8]) -> Option<NodeId> {
        Some(NodeId(u64::from_be_bytes(self.unseal(PROBE, datagram)?.try_into().ok()?)))
    }

    /// The datagram for an encoded fitness report.
    pub(crate) fn write_report(&self, report: &[u8]) -> Option<Vec<u8>> {
        self.seal(REPORT, report)
    }

    /// The encoded fitness report in a member's datagram.
    pub(crate) fn read_report<'a>(&self, datagram: &'a [u8]) -> Option<&'a [u8]> {
        self.unseal(REPORT, datagram)
    }

    /// Reads a datagram, if a member made it.
    pub(crate) fn read(&self, datagram: &[u8]) -> Result<(NodeId, Message), Refusal> {
        let (covered, code) = wire::split(datagram).ok_or(Refusal::Malformed)?;
        let (header, message) = wire::decode(datagram).map_err(|_| Refusal::Malformed)?;
        let known = self.keyed.iter().find(|(id, _)| *id == header.key);
        let (_, keyed) =
            known.filter(|_| header.fleet == self.header.fleet).ok_or(Refusal::Stranger)?;
        let mut expected = keyed.clone();
        expected.update(covered);
        // Compares in constant time.
        expected.verify_truncated_left(code).map_err(|_| Refusal::Stranger)?;
        Ok((header.sender, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: Message = Message::Nack { group: 0, epoch: 7, term: 8 };

    fn seal(fleet: &str, id: u32, fill: u8) -> Authenticator {
        Authenticator::new(fleet, NodeId(3), 4, &[LeaseKey { id, secret: [fill; 32] }])
    }

    fn written(seal: &Authenticator) -> Vec<u8> {
        let mut buffer = [0xff; MAX_LEN];
        let length = seal.write(&MESSAGE, &mut buffer).unwrap();
        buffer[..length].to_vec()
    }

    #[test]
    fn a_member_reads_what_a_member_wrote() {
        let seal = seal("blue", 7, 1);
        assert_eq!(seal.read(&written(&seal)), Ok((NodeId(3), MESSAGE)));
    }

    #[test]
    fn a_probe_names_a_member_and_is_no_message() {
        let (ours, other) = (seal("lab", 1, 7), seal("lab", 1, 8));
        let probe = ours.probe().unwrap();
        assert_eq!(ours.prober(&probe), Some(ours.header.sender));
        assert_eq!((other.prober(&probe), ours.prober(&written(&ours))), (None, None));
        assert_eq!(ours.read(&probe), Err(Refusal::Malformed));
    }

    #[test]
    fn any_changed_bit_is_noticed() {
        let seal = seal("blue", 7, 1);
        let good = written(&seal);
        for bit in 0..good.len() * 8 {
            let mut changed = good.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(seal.read(&changed).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(seal.read(&good[..length]).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn another_fleet_or_key_is_a_stranger() {
        let ours = seal("blue", 7, 1);
        for other in [seal("green", 7, 1), seal("blue", 8, 1), seal("blue", 7, 2)] {
            assert_eq!(ours.read(&written(&other)), Err(Refusal::Stranger));
        }
        assert_eq!(ours.read(b"keepalived?"), Err(Refusal::Malformed));
    }

    #[test]
    fn two_keys_are_read_while_one_replaces_the_other_and_a_retired_one_counts_nothing() {
        let [old, new] = [1, 2].map(|id| LeaseKey { id, secret: [7; 32] });
        let with = |keys: &[LeaseKey]| Authenticator::new("blue", NodeId(3), 4, keys);
        let [before, after] = [&old, &new].map(|key| with(std::slice::from_ref(key)));
        let mut between = with(&[old.clone(), new.clone()]);
        assert!(before.read(&written(&between)).is_ok(), "the first one writes");
        between.go_by(&[new.clone(), old]);
        for sender in [&before, &after, &between] {
            assert!(between.read(&written(sender)).is_ok());
        }
        assert!(after.read(&written(&between)).is_ok());
        between.go_by(&[new]);
        assert_eq!(between.read(&written(&before)), Err(Refusal::Stranger));
        between.go_by(&[]);
        assert_eq!(between.read(&written(&after)), Err(Refusal::Stranger));
        assert_eq!(between.write(&MESSAGE, &mut [0; MAX_LEN]), None);
    }

    #[test]
    fn the_secret_is_not_printed() {
        let key = LeaseKey { id: 7, secret: [0xab; 32] };
        assert_eq!(format!("{key:?}"), "LeaseKey { id: 7, .. }");
    }

    /// Computed from the datagram's first 52 bytes with Python's `hmac.new(bytes([1] * 32), covered, "sha256").hexdigest()[:32]`.
    #[test]
    fn the_code_is_hmac_sha_256_cut_to_128_bits() {
        let datagram = written(&seal("blue", 7, 1));
        let code: String = datagram[52..].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(code, "58f69bac857f4d232cc40af8a1d57029");
    }

    #[test]
    fn a_fitness_report_needs_the_key_and_is_no_other_kind_of_datagram() {
        let with = |byte: u8| {
            Authenticator::new("blue", NodeId(1), 1, &[LeaseKey { id: 1, secret: [byte; 32] }])
        };
        let datagram = with(1).write_report(b"12345678").unwrap();
        assert_eq!(with(1).read_report(&datagram), Some(&b"12345678"[..]));
        assert_eq!((with(2).read_report(&datagram), with(1).prober(&datagram)), (None, None));
        assert_eq!(with(1).read(&datagram), Err(Refusal::Malformed));
    }
}

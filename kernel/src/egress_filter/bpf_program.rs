//! The egress filter's eBPF program, which passes or drops each packet as it leaves an interface.
//!
//! The program (<linux/bpf.h>) is assembled here instruction by instruction. It is short, and an eBPF compiler would be
//! one more build dependency. The kernel verifies the program on load.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, BorrowedFd};

use super::KeyKind;
use crate::raw::KEY_LEN;

/// `struct bpf_insn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Instruction {
    code: u8,
    dst: u8,
    src: u8,
    offset: i16,
    imm: i32,
}

impl Instruction {
    /// Encodes the instruction in the kernel's format.
    pub(super) fn to_bytes(self) -> [u8; 8] {
        let registers = if cfg!(target_endian = "little") {
            self.dst | self.src << 4
        } else {
            self.dst << 4 | self.src
        };
        let (offset, value) = (self.offset.to_ne_bytes(), self.imm.to_ne_bytes());
        let [a, b, c, d] = value;
        [self.code, registers, offset[0], offset[1], a, b, c, d]
    }
}

// Registers: r0 holds results, r1 to r5 are arguments that calls clobber, r6 to r9 are preserved, and r10 is the frame
// pointer.
const STACK: u8 = 10;
/// The packet: `struct __sk_buff`.
const PACKET: u8 = 6;
/// Scratch register that is preserved across calls.
const SAVED: u8 = 7;
/// Offset of the packet's network header, relative to [`START`].
const BASE: u8 = 8;
/// Origin of packet offsets: `FROM_LINK_HEADER` or `FROM_NETWORK_HEADER`.
const START: u8 = 9;

// Opcodes: classes, sizes and sources as in <linux/bpf.h> and <linux/bpf_common.h>.
const LOAD_BYTE: u8 = 0x71;
const LOAD_HALF: u8 = 0x69;
const LOAD_WORD: u8 = 0x61;
const LOAD_DOUBLE: u8 = 0x79;
const STORE_WORD: u8 = 0x63;
const STORE_IMM_WORD: u8 = 0x62;
const STORE_IMM_DOUBLE: u8 = 0x7a;
const ADD_ATOMIC: u8 = 0xdb;
const LOAD_FD: u8 = 0x18;
const MOV_REG: u8 = 0xbf;
const MOV_IMM: u8 = 0xb7;
const ADD_IMM: u8 = 0x07;
const ADD_REG: u8 = 0x0f;
const AND: u8 = 0x57;
const SHIFT_LEFT: u8 = 0x67;
const JUMP: u8 = 0x05;
const JEQ_IMM: u8 = 0x15;
const JNE_IMM: u8 = 0x55;
const JNE_REG: u8 = 0x5d;
const JLT_REG: u8 = 0xad;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
const BPF_PSEUDO_MAP_FD: u8 = 1;

// Kernel helper functions, `enum bpf_func_id`.
const MAP_LOOKUP: i32 = 1;
const LOAD_BYTES_RELATIVE: i32 = 68;
const KTIME_GET_BOOT_NS: i32 = 125;
/// `BPF_HDR_START_MAC`.
const FROM_LINK_HEADER: i32 = 0;
/// `BPF_HDR_START_NET`.
const FROM_NETWORK_HEADER: i32 = 1;

// Fields of `struct __sk_buff`.
const SKB_PROTOCOL: i16 = 16;
const SKB_INGRESS_IFINDEX: i16 = 36;
const SKB_IFINDEX: i16 = 40;

// Verdicts, <linux/pkt_cls.h>. `PASS` is `TC_ACT_UNSPEC`, which leaves the packet to the following filters.
const PASS: i32 = -1;
const DROP: i32 = 2;

// Stack layout: the map key, and the read buffer below it. Some kernels (6.9 to 6.12, without CAP_PERFMON) reject a
// partial store to an eight-byte slot in which the verifier tracks a scalar, whichever function stores. So each slot is
// written either once and whole, or in parts with its first part last.
const KEY: i16 = -24;
const KEY_BODY: i16 = KEY + 8;
/// Stack offset of the only four bytes that a kernel helper writes to. Without CAP_PERFMON, Linux 7.3 needs them
/// initialised first. They are not eight-byte aligned, so the verifier does not track that store as a scalar.
const READ_BUFFER: i16 = -28;
const _: () = assert!(KEY_LEN == 24, "the stack is laid out for it");

/// A jump target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Label {
    NoEthernet,
    VlanTagged,
    Network,
    Arp,
    Ipv4,
    Ipv6,
    Neighbour,
    TargetAddress,
    SourceAddress,
    Address,
    FirstWord,
    VrrpV6,
    Vrrp,
    Lookup,
    Pass,
}

#[derive(Default)]
struct Assembler {
    code: Vec<Instruction>,
    label_positions: BTreeMap<Label, usize>,
    unresolved_jumps: Vec<(usize, Label)>,
}

impl Assembler {
    fn emit(&mut self, code: u8, dst: u8, src: u8, offset: i16, imm: i32) {
        self.code.push(Instruction { code, dst, src, offset, imm });
    }

    fn emit_set_register(&mut self, register: u8, value: i32) {
        self.emit(MOV_IMM, register, 0, 0, value);
    }

    fn emit_jump(&mut self, code: u8, (left, right): (u8, u8), value: i32, label: Label) {
        self.unresolved_jumps.push((self.code.len(), label));
        self.emit(code, left, right, 0, value);
    }

    fn bind_label(&mut self, label: Label) {
        self.label_positions.insert(label, self.code.len());
    }

    /// Emits a read of `length` bytes into [`READ_BUFFER`], from [`BASE`] plus the offset in r2. A packet that is too
    /// short passes, because it claims nothing.
    fn emit_packet_read_at_r2(&mut self, length: i32) {
        self.emit(MOV_REG, 1, PACKET, 0, 0);
        self.emit(ADD_REG, 2, BASE, 0, 0);
        self.emit(MOV_REG, 3, STACK, 0, 0);
        self.emit(ADD_IMM, 3, 0, 0, READ_BUFFER.into());
        self.emit_set_register(4, length);
        self.emit(MOV_REG, 5, START, 0, 0);
        self.emit(CALL, 0, 0, 0, LOAD_BYTES_RELATIVE);
        self.emit_jump(JNE_IMM, (0, 0), 0, Label::Pass);
    }

    fn emit_packet_read(&mut self, offset: i32, length: i32) {
        self.emit_set_register(2, offset);
        self.emit_packet_read_at_r2(length);
    }

    /// Emits a copy of the read buffer to `offset` in the key's body.
    fn emit_copy_to_key(&mut self, offset: i16) {
        self.emit(LOAD_WORD, 1, STACK, READ_BUFFER, 0);
        self.emit(STORE_WORD, STACK, 1, KEY_BODY + offset, 0);
    }

    fn emit_store_key_kind(&mut self, kind: KeyKind) {
        self.emit(STORE_IMM_DOUBLE, STACK, 0, KEY, kind.tag());
    }

    /// Emits a lookup of the key at stack offset `key_offset`. On a miss the packet passes. On a hit r0 points to the
    /// value.
    fn emit_map_lookup(&mut self, map: BorrowedFd<'_>, key_offset: i16) {
        self.emit(LOAD_FD, 1, BPF_PSEUDO_MAP_FD, 0, map.as_raw_fd());
        self.emit(0, 0, 0, 0, 0);
        self.emit(MOV_REG, 2, STACK, 0, 0);
        self.emit(ADD_IMM, 2, 0, 0, key_offset.into());
        self.emit(CALL, 0, 0, 0, MAP_LOOKUP);
        self.emit_jump(JEQ_IMM, (0, 0), 0, Label::Pass);
    }

    fn finish(mut self) -> Vec<Instruction> {
        for (jump_index, label) in self.unresolved_jumps {
            let target = self.label_positions[&label];
            // Jumps are relative to the next instruction. The program is far shorter than the maximum jump.
            let distance =
                i64::try_from(target).unwrap_or(0) - i64::try_from(jump_index).unwrap_or(0) - 1;
            self.code[jump_index].offset = i16::try_from(distance).unwrap_or(0);
        }
        self.code
    }
}

/// Converts an `ETH_P_*` value to network byte order, as in `__sk_buff.protocol`.
fn skb_protocol(ethertype: u16) -> i32 {
    i32::from(ethertype.to_be())
}

/// Assembles the program for two maps. `guarded` maps a [`key`](super::Guarded::key) to a slot index. `slots` is an
/// array of deadlines (`CLOCK_BOOTTIME` in nanoseconds), each with a drop count.
///
/// After a slot's deadline, the program drops ARP requests and replies from a guarded address (RFC 826), neighbour
/// advertisements for it and solicitations from it (RFC 4861 §4.3, §4.4), and a guarded VRID's adverts (RFC 9568 §5)
/// except priority-0 adverts.
pub(super) fn assemble(guarded: BorrowedFd<'_>, slots: BorrowedFd<'_>) -> Vec<Instruction> {
    let mut asm = Assembler::default();
    asm.emit(MOV_REG, PACKET, 1, 0, 0);
    // A forwarded packet is not a claim by this machine. Nearly all packets are forwarded, and pass without a call.
    asm.emit(LOAD_WORD, 1, PACKET, SKB_INGRESS_IFINDEX, 0);
    asm.emit_jump(JNE_IMM, (1, 0), 0, Label::Pass);
    asm.emit(LOAD_WORD, SAVED, PACKET, SKB_PROTOCOL, 0);

    // Parse the Ethernet header here. For a frame from a packet socket, the kernel assumes that the network header
    // starts after `hard_header_len` (`packet_snd`). That is 18 on a VLAN interface without tag offload
    // (`vlan_dev_init`), but the frame has a 14-byte header and is tagged later.
    asm.emit_set_register(BASE, 0);
    asm.emit(STORE_IMM_WORD, STACK, 0, READ_BUFFER, -1);
    asm.emit_set_register(START, FROM_LINK_HEADER);
    asm.emit_packet_read(12, 2);
    asm.emit(LOAD_HALF, 1, STACK, READ_BUFFER, 0);
    asm.emit_jump(JNE_REG, (1, SAVED), 0, Label::NoEthernet);
    asm.emit_set_register(BASE, 14);
    // With `reorder_hdr off`, the frame already has its VLAN tag.
    asm.emit_jump(JEQ_IMM, (SAVED, 0), skb_protocol(0x8100), Label::VlanTagged);
    asm.emit_jump(JEQ_IMM, (SAVED, 0), skb_protocol(0x88a8), Label::VlanTagged);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Network);
    asm.bind_label(Label::VlanTagged);
    asm.emit_packet_read(2, 2);
    asm.emit(LOAD_HALF, SAVED, STACK, READ_BUFFER, 0);
    asm.emit_set_register(BASE, 18);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Network);
    asm.bind_label(Label::NoEthernet);
    asm.emit_set_register(START, FROM_NETWORK_HEADER);

    asm.bind_label(Label::Network);
    asm.emit_jump(JEQ_IMM, (SAVED, 0), skb_protocol(0x0806), Label::Arp);
    asm.emit_jump(JEQ_IMM, (SAVED, 0), skb_protocol(0x0800), Label::Ipv4);
    asm.emit_jump(JEQ_IMM, (SAVED, 0), skb_protocol(0x86dd), Label::Ipv6);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Pass);

    // The sender's protocol address, of an ARP packet for Ethernet and IPv4.
    asm.bind_label(Label::Arp);
    asm.emit_store_key_kind(KeyKind::Ipv4);
    asm.emit(STORE_IMM_DOUBLE, STACK, 0, KEY_BODY + 8, 0);
    asm.emit(STORE_IMM_WORD, STACK, 0, KEY_BODY + 4, 0);
    asm.emit_packet_read(14, 4);
    asm.emit_jump(JUMP, (0, 0), 0, Label::FirstWord);

    asm.bind_label(Label::Ipv6);
    asm.emit_packet_read(6, 1);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER, 0);
    asm.emit_jump(JEQ_IMM, (1, 0), 58, Label::Neighbour);
    asm.emit_jump(JEQ_IMM, (1, 0), 112, Label::VrrpV6);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Pass);

    // Linux puts no extension header before neighbour discovery messages, and the agent never sends one.
    asm.bind_label(Label::Neighbour);
    asm.emit_store_key_kind(KeyKind::Ipv6);
    asm.emit_packet_read(40, 1);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER, 0);
    asm.emit_jump(JEQ_IMM, (1, 0), 136, Label::TargetAddress);
    asm.emit_jump(JEQ_IMM, (1, 0), 135, Label::SourceAddress);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Pass);
    asm.bind_label(Label::TargetAddress);
    asm.emit_set_register(SAVED, 48);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Address);
    asm.bind_label(Label::SourceAddress);
    asm.emit_set_register(SAVED, 8);
    asm.bind_label(Label::Address);
    asm.emit(ADD_REG, BASE, SAVED, 0, 0);
    for offset in [12, 8, 4] {
        asm.emit_packet_read(offset.into(), 4);
        asm.emit_copy_to_key(offset);
    }
    asm.emit_packet_read(0, 4);
    // An address in fe80::/10 is link-local, so its key includes the interface index.
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER, 0);
    asm.emit_jump(JNE_IMM, (1, 0), 0xfe, Label::FirstWord);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER + 1, 0);
    asm.emit(AND, 1, 0, 0, 0xc0);
    asm.emit_jump(JNE_IMM, (1, 0), 0x80, Label::FirstWord);
    asm.emit(LOAD_WORD, 1, PACKET, SKB_IFINDEX, 0);
    asm.emit(STORE_WORD, STACK, 1, KEY_BODY + 4, 0);
    asm.bind_label(Label::FirstWord);
    asm.emit_copy_to_key(0);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Lookup);

    asm.bind_label(Label::Ipv4);
    asm.emit_packet_read(9, 1);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER, 0);
    asm.emit_jump(JNE_IMM, (1, 0), 112, Label::Pass);
    asm.emit_store_key_kind(KeyKind::Router);
    asm.emit_packet_read(0, 1);
    asm.emit(LOAD_BYTE, 2, STACK, READ_BUFFER, 0);
    asm.emit(AND, 2, 0, 0, 0x0f);
    asm.emit(SHIFT_LEFT, 2, 0, 0, 2);
    asm.emit_packet_read_at_r2(4);
    asm.emit_jump(JUMP, (0, 0), 0, Label::Vrrp);

    asm.bind_label(Label::VrrpV6);
    asm.emit_store_key_kind(KeyKind::RouterV6);
    asm.emit_packet_read(40, 4);

    // The VRRP header starts with version and type, VRID, priority and address count.
    asm.bind_label(Label::Vrrp);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER + 2, 0);
    asm.emit_jump(JEQ_IMM, (1, 0), 0, Label::Pass);
    asm.emit(STORE_IMM_DOUBLE, STACK, 0, KEY_BODY + 8, 0);
    asm.emit(LOAD_BYTE, 1, STACK, READ_BUFFER + 1, 0);
    asm.emit(STORE_WORD, STACK, 1, KEY_BODY + 4, 0);
    asm.emit(LOAD_WORD, 1, PACKET, SKB_IFINDEX, 0);
    asm.emit(STORE_WORD, STACK, 1, KEY_BODY, 0);

    asm.bind_label(Label::Lookup);
    asm.emit_map_lookup(guarded, KEY);
    asm.emit(LOAD_WORD, 1, 0, 0, 0);
    asm.emit(STORE_WORD, STACK, 1, READ_BUFFER, 0);
    asm.emit_map_lookup(slots, READ_BUFFER);
    asm.emit(MOV_REG, SAVED, 0, 0, 0);
    asm.emit(CALL, 0, 0, 0, KTIME_GET_BOOT_NS);
    asm.emit(LOAD_DOUBLE, 1, SAVED, 0, 0);
    asm.emit_jump(JLT_REG, (0, 1), 0, Label::Pass);
    asm.emit_set_register(1, 1);
    asm.emit(ADD_ATOMIC, SAVED, 1, 8, 0);
    asm.emit_set_register(0, DROP);
    asm.emit(EXIT, 0, 0, 0, 0);

    asm.bind_label(Label::Pass);
    asm.emit_set_register(0, PASS);
    asm.emit(EXIT, 0, 0, 0, 0);
    asm.finish()
}

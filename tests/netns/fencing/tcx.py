"""tcx.py attach|detach: adds or removes a TCX egress program on eth0 that accepts every packet.

Prints `done`, or `unsupported` on a kernel without TCX.
"""

import contextlib
import ctypes
import errno
import os
import resource
import socket
import struct
import sys

# <linux/bpf.h>
PROG_LOAD, PROG_ATTACH, PROG_DETACH = 5, 8, 9
PROG_TYPE_SCHED_CLS, TCX_EGRESS = 3, 47
SYS_BPF = {"x86_64": 321, "aarch64": 280}[os.uname().machine]
# r0 = TCX_PASS; exit
CODE = ctypes.create_string_buffer(struct.pack("B7xB7x", 0xB7, 0x95))
LICENSE = ctypes.create_string_buffer(b"Apache-2.0")


def bpf(command: int, layout: str, *fields: int) -> int:
    attributes = struct.pack(layout, *fields)
    result: int = ctypes.CDLL(None, use_errno=True).syscall(SYS_BPF, command, attributes, len(attributes))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


# Before Linux 5.11, the agents' maps count against this user's limit on locked memory.
with contextlib.suppress(ValueError):
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))

command = {"attach": PROG_ATTACH, "detach": PROG_DETACH}[sys.argv[1]]
program = bpf(PROG_LOAD, "IIQQ", PROG_TYPE_SCHED_CLS, 2, ctypes.addressof(CODE), ctypes.addressof(LICENSE))
try:
    # Without a program, the last one is detached.
    bpf(command, "III", socket.if_nametoindex("eth0"), program if command == PROG_ATTACH else 0, TCX_EGRESS)
    print("done")
except OSError as error:
    if error.errno != errno.EINVAL or tuple(map(int, os.uname().release.split(".")[:2])) >= (6, 6):
        raise
    print("unsupported")

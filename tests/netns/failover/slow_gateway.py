"""slow_gateway.py ADDRESS DELAY EVERY: answers every EVERY-th ARP request of each host for ADDRESS after DELAY seconds."""

import collections
import socket
import sys
import threading

address, delay, every = socket.inet_aton(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3])
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
link.bind(("eth0", 0x0806))
own_mac = link.getsockname()[4]
requests: collections.Counter[bytes] = collections.Counter()
print("listening", flush=True)
while True:
    frame = link.recv(64)
    if frame[20:22] == b"\0\1" and frame[38:42] == address:
        requests[frame[22:28]] += 1
        if requests[frame[22:28]] % every == 1 % every:
            reply = frame[22:28] + own_mac + frame[12:20] + b"\0\2" + own_mac + address + frame[22:32]
            threading.Timer(delay, link.send, [reply]).start()

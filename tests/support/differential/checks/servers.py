"""Real servers that answer in many ways, one per port. Arguments: directory, address.

Once all listen, `servers.json` in the directory has the protocol, name and port of each.
"""

import json
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import unquote_to_bytes

DIRECTORY, ADDRESS = Path(sys.argv[1]), sys.argv[2]
NAME = "www.example.org"
PAGE = b"ready\n"
OK = b"HTTP/1.1 200 OK\r\n"

# In seconds. The checks have a timeout of 2 s, which one STEP meets and two do not.
STEP = 1.3
STALL = 10.0

Handler = Callable[[socket.socket], None]
# Bytes are sent, a number is a pause, and a function is called.
Step = bytes | float | Handler
Responder = Callable[[bytes], list[bytes]]


def read_request(connection: socket.socket) -> bytes:
    request = b""
    while b"\r\n\r\n" not in request and (part := connection.recv(4096)):
        request += part
    return request


def read_line(connection: socket.socket) -> None:
    connection.recv(4096)


def reset(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def play(*steps: Step) -> Handler:
    def handle(connection: socket.socket) -> None:
        for step in steps:
            if isinstance(step, bytes):
                connection.sendall(step)
            elif callable(step):
                step(connection)
            else:
                time.sleep(step)

    return handle


def answer_by(choose: Callable[[bytes], list[Step]]) -> Handler:
    return lambda connection: play(*choose(read_request(connection)))(connection)


def answer(*steps: Step) -> Handler:
    return answer_by(lambda _: list(steps))


def head(length: int = len(PAGE), status: int = 200, headers: bytes = b"") -> bytes:
    return b"HTTP/1.1 %d Text\r\n%sContent-Length: %d\r\n\r\n" % (status, headers, length)


def page(body: bytes = PAGE, status: int = 200, headers: bytes = b"") -> bytes:
    return head(len(body), status, headers) + body


def require(accepts: Callable[[bytes], bool], otherwise: int = 404) -> Handler:
    return answer_by(lambda request: [page(status=200 if accepts(request) else otherwise)])


def require_host(host: str) -> Handler:
    return require(lambda request: f"\r\nHost: {host}\r\n".encode() in request)


def require_target(target: str) -> Handler:
    return require(lambda request: unquote_to_bytes(request).startswith(f"GET {target} HTTP/".encode()))


def is_http_1_1(request: bytes) -> bool:
    return b" HTTP/1.1\r\n" in request


def chunked(*chunks: Step) -> Handler:
    """Like a real server, uses chunks only if the request allows them."""
    framed = [b"%x\r\n%s\r\n" % (len(it), it) if isinstance(it, bytes) else it for it in chunks]
    with_chunks: list[Step] = [OK + b"Transfer-Encoding: chunked\r\n\r\n", *framed]
    return answer_by(lambda request: with_chunks if is_http_1_1(request) else [OK + b"\r\n", *chunks])


def tls(
    handler: Handler,
    accepts_name: Callable[[str | None], bool] = lambda _: True,
    tls_1_2_ciphers: str | None = None,
    needs_certificate: bool = False,
    closes_cleanly: bool = True,
) -> Handler:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(DIRECTORY / "server.pem")
    context.sni_callback = lambda _, name, __: None if accepts_name(name) else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    if tls_1_2_ciphers:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(tls_1_2_ciphers)
    if needs_certificate:
        context.verify_mode = ssl.CERT_REQUIRED

    def handle(connection: socket.socket) -> None:
        with context.wrap_socket(connection, server_side=True) as stream:
            handler(stream)
            if closes_cleanly:
                stream.unwrap()

    return handle


def smtp(greeting: Step = b"220 mail\r\n", hello: Step = b"250 mail\r\n", bye: Step = b"221 bye\r\n") -> Handler:
    return play(greeting, read_line, hello, read_line, bye)


def dns(code: int = 0, flags: int = 0x80, has_question: bool = True, id_offset: int = 0) -> Responder:
    def respond(query: bytes) -> list[bytes]:
        number = (int.from_bytes(query[:2], "big") + id_offset) % 0x10000
        header = struct.pack(">HBBHHHH", number, flags, code, has_question, 0, 0, 0)
        return [header + (query[12:] if has_question else b"")]

    return respond


def streams() -> dict[str, dict[str, Handler | None]]:
    """Returns the TCP servers by protocol and name. `None` is a closed port."""
    healthy, failing = answer(page()), answer(page(status=503))
    stalled = answer(head(5000), PAGE, STALL)
    return {
        "tcp": {"healthy": play(read_line), "closed": None, "closing": play(), "talking": play(b"hello\n", STALL)},
        "http": {
            "healthy": healthy,
            "closed": None,
            "failing": failing,
            "no-content": answer(b"HTTP/1.1 204 No Content\r\n\r\n"),
            "redirecting": answer(page(status=301, headers=b"Location: /new\r\n")),
            "unauthorized": answer(page(status=401)),
            "other-page": answer(page(b"starting\n")),
            "capitals": answer(page(b"Ready\n")),
            "no-line-feed": answer(page(b"ready")),
            "json": answer(page(b'{"state":"ready"}\n')),
            "several-lines": answer(page(b"db: up\nready\ncache: up\n")),
            "large": answer(page(b"x" * 100_000 + PAGE)),
            "huge": answer(page(b"x" * 1_100_000 + PAGE)),
            "binary": answer(page(b"\xff\xfe" + PAGE)),
            "http-1.0": answer(b"HTTP/1.0 200 OK\r\n\r\n" + PAGE),
            "no-reason": answer(b"HTTP/1.1 200\r\n\r\n" + PAGE),
            "bare-line-feeds": answer(b"HTTP/1.1 200 OK\nContent-Length: 6\n\n" + PAGE),
            "folded-header": answer(page(headers=b"X-Long: one\r\n two\r\n")),
            "long-header": answer(page(headers=b"X-Long: " + b"x" * 6000 + b"\r\n")),
            "two-lengths": answer(page(headers=b"Content-Length: 7\r\n")),
            "early-hints": answer(b"HTTP/1.1 103 Early Hints\r\n\r\n" + page()),
            "chunked": chunked(PAGE, b""),
            "small-chunks": chunked(b"rea", 0.05, b"dy\n", b""),
            "chunks-cut-off": chunked(PAGE),
            "always-chunked": answer(OK + b"Transfer-Encoding: chunked\r\n\r\n6\r\nready\n\r\n0\r\n\r\n"),
            "slow": answer(0.5, page()),
            "slow-steps": answer(STEP, head(), STEP, PAGE),
            "too-slow": answer(STALL, page()),
            "stalled-head": answer(OK, STALL),
            "stalled-page": stalled,
            "stalled-stream": chunked(PAGE, STALL),
            "stalled-large-page": answer(head(200_000), b"x" * 100_000, STALL),
            "kept-open": answer(page(), STALL),
            "cut-off-head": answer(OK),
            "cut-off-page": answer(head(5000), PAGE),
            "excess-bytes": answer(page() + b"more"),
            "reset-at-once": answer(reset),
            "reset-in-page": answer(head(5000), PAGE, 0.2, reset),
            "reset-after-page": answer(page(), 0.2, reset),
            "empty": answer(),
            "not-http": answer(b"SSH-2.0-server\r\n"),
            "needs-http-1.1": require(is_http_1_1, otherwise=426),
            "needs-user-agent": require(lambda request: b"keepalive" in request.lower(), otherwise=403),
            "needs-host": require_host(NAME),
            "needs-host-with-port": require_host(f"{NAME}:8080"),
            "needs-wildcard-host": require_host("*.example.org"),
            "needs-query": require_target("/state?want=lag<5"),
            "needs-accent": require_target("/santé"),
            "needs-second-page": require(lambda request: request.startswith(b"GET /second ")),
        },
        "https": {
            "healthy": tls(healthy),
            "closed": None,
            "failing": tls(failing),
            "tls-1.2": tls(healthy, tls_1_2_ciphers="ECDHE+AESGCM"),
            "cbc-only": tls(healthy, tls_1_2_ciphers="ECDHE-ECDSA-AES128-SHA"),
            "needs-sni": tls(healthy, accepts_name=lambda name: name == NAME),
            "refuses-sni": tls(healthy, accepts_name=lambda name: name is None),
            "needs-host": tls(require_host(NAME)),
            "needs-host-with-port": tls(require_host(f"{NAME}:8443")),
            "needs-certificate": tls(healthy, needs_certificate=True),
            "no-close-notify": tls(answer(OK + b"\r\n" + PAGE), closes_cleanly=False),
            "stalled-page": tls(stalled),
            "stalled-handshake": play(STALL),
            "not-tls": play(read_line, page(status=400)),
        },
        "smtp": {
            "healthy": smtp(),
            "closed": None,
            "failing": smtp(greeting=b"421 busy\r\n"),
            "several-lines": smtp(greeting=b"220-mail\r\n220 ready\r\n", hello=b"250-mail\r\n250 ok\r\n"),
            "bare-line-feeds": smtp(greeting=b"220 mail\n", hello=b"250 mail\n", bye=b"221 bye\n"),
            "refuses-helo": smtp(hello=b"550 no\r\n"),
            "refuses-quit": smtp(bye=b"500 what\r\n"),
            "closes-at-quit": smtp(bye=b""),
            "stalled-quit": smtp(bye=STALL),
            "slow-steps": smtp(greeting=play(STEP, b"220 mail\r\n"), hello=play(STEP, b"250 mail\r\n")),
            "too-slow": smtp(greeting=STALL),
            "not-smtp": smtp(greeting=b"* OK IMAP\r\n"),
        },
    }


DATAGRAMS: dict[str, dict[str, Responder | None]] = {
    "dns": {
        "healthy": dns(),
        "closed": None,
        "failing": dns(code=2),
        "no-such-name": dns(code=3),
        "refusing": dns(code=5),
        "truncated": dns(flags=0x82),
        "no-question": dns(has_question=False),
        "other-id": dns(id_offset=1),
        "root-only": lambda query: dns(code=0 if query[12] == 0 else 3)(query),
        "echo": lambda query: [query],
        "silent": lambda _: [],
    },
    "udp": {
        "healthy": lambda _: [b"pong"],
        "closed": None,
        "needs-payload": lambda request: [b"pong"] if request == b"ping" else [],
        "other-reply": lambda _: [b"busy"],
        "short-reply": lambda _: [b"po"],
        "longer-reply": lambda _: [b"pong pong"],
        "large-reply": lambda _: [b"pong" * 100],
        "silent": lambda _: [],
    },
}


def handle_connection(connection: socket.socket, handler: Handler) -> None:
    connection.settimeout(STALL)
    try:
        with connection:
            handler(connection)
    except OSError:
        pass


def serve_stream(listener: socket.socket, handler: Handler) -> None:
    while True:
        threading.Thread(target=handle_connection, args=(listener.accept()[0], handler)).start()


def serve_datagrams(listener: socket.socket, respond: Responder) -> None:
    while True:
        request, sender = listener.recvfrom(4096)
        for reply in respond(request):
            listener.sendto(reply, sender)


def main() -> None:
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "server.pem"]
    request = ["openssl", "req", "-x509", *new_key, "-subj", f"/CN={NAME}", "-out", "server.pem"]
    subprocess.run(request, cwd=DIRECTORY, check=True, capture_output=True)
    # Otherwise only some of the datagrams to a closed port get an error.
    Path("/proc/sys/net/ipv4/icmp_ratelimit").write_text("0")
    servers: list[dict[str, str | int]] = []

    def add_server(protocol: str, name: str) -> tuple[str, int]:
        port = 8001 + len(servers)
        servers.append({"protocol": protocol, "name": name, "port": port})
        return ADDRESS, port

    for protocol, handlers in streams().items():
        for name, handler in handlers.items():
            address = add_server(protocol, name)
            if handler:
                threading.Thread(target=serve_stream, args=(socket.create_server(address), handler)).start()
    for protocol, responders in DATAGRAMS.items():
        for name, respond in responders.items():
            address = add_server(protocol, name)
            if respond:
                listener = socket.socket(type=socket.SOCK_DGRAM)
                listener.bind(address)
                threading.Thread(target=serve_datagrams, args=(listener, respond)).start()
    (DIRECTORY / "servers.json").write_text(json.dumps(servers))
    # Python starts no thread once the main one has ended.
    threading.Event().wait()


main()

"""Real servers that work, and break some rule. Arguments: a directory, and an address. Each port is one of them."""

import os
import socket
import ssl
import subprocess
import sys
import threading

DIRECTORY, ADDRESS = sys.argv[1:]
OK = b"HTTP/1.1 200 OK\r\n"
PAGE = OK + b"Content-Length: 5\r\n\r\nready"
RSA = ["rsa:2048"]
P521 = ["ec", "-pkeyopt", "ec_paramgen_curve:P-521"]


def tls(key: list[str], tls12: bool = False, ciphers: str = "DEFAULT") -> ssl.SSLContext:
    """With a certificate of X.509 version 1."""
    base = f"{DIRECTORY}/{key[0]}"
    if not os.path.exists(f"{base}.pem"):
        request = ["req", "-new", "-newkey", *key, "-nodes", "-subj", "/CN=a", "-keyout", f"{base}.key", "-out", f"{base}.csr"]
        for step in request, ["x509", "-req", "-in", f"{base}.csr", "-signkey", f"{base}.key", "-out", f"{base}.pem"]:
            subprocess.run(["openssl", *step], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(f"{ciphers}:@SECLEVEL=0")
    context.load_cert_chain(f"{base}.pem", f"{base}.key")
    if tls12:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    return context


SERVERS: dict[int, tuple[ssl.SSLContext | None, bytes]] = {
    8001: (tls(RSA), PAGE),
    8002: (tls(RSA, True), PAGE),
    8003: (tls(["rsa:1024"]), PAGE),
    8004: (tls(P521), PAGE),
    8005: (tls(P521, True), PAGE),
    # The page ends with the connection, and there is no close_notify.
    8006: (tls(RSA), b"HTTP/1.0 200 OK\r\n\r\nready"),
    8011: (None, OK + b"X-Long: one\r\n two\r\nContent-Length: 5\r\n\r\nready"),
    8012: (None, OK + b"X-Space : one\r\nContent-Length: 5\r\n\r\nready"),
    8013: (None, OK + b"Content-Length: 500\r\n\r\nready"),
    # It answers before it reads.
    8014: (None, PAGE),
    # It compares the whole Host header.
    8015: (None, PAGE),
    8021: (tls(RSA, True, "ECDHE-RSA-AES128-SHA"), PAGE),
    8022: (tls(RSA, True, "AES128-GCM-SHA256"), PAGE),
}


def answer(connection: socket.socket, port: int) -> None:
    context, page = SERVERS[port]
    try:
        with context.wrap_socket(connection, server_side=True) if context else connection as stream:
            if port == 8014:
                stream.sendall(page)
            request = stream.recv(4096).lower()
            if port == 8015 and b"host: www.example.org\r\n" not in request:
                page = b"HTTP/1.1 404 Not Found\r\n\r\n"
            if port != 8014:
                stream.sendall(page)
    except OSError:
        pass


def serve(listener: socket.socket, port: int) -> None:
    while True:
        threading.Thread(target=answer, args=(listener.accept()[0], port)).start()


for number in SERVERS:
    threading.Thread(target=serve, args=(socket.create_server((ADDRESS, number)), number)).start()

"""Working real servers that each violate a TLS or HTTP rule, one per port. Arguments: directory, address."""

import os
import socket
import ssl
import subprocess
import sys
import threading

DIRECTORY, ADDRESS = sys.argv[1:]
OK = b"HTTP/1.1 200 OK\r\n"
RESPONSE = OK + b"Content-Length: 5\r\n\r\nready"
RSA = ["rsa:2048"]
P521 = ["ec", "-pkeyopt", "ec_paramgen_curve:P-521"]


def tls_context(key: list[str], tls12: bool = False, ciphers: str = "DEFAULT") -> ssl.SSLContext:
    """Returns a server context with an X.509 version 1 certificate."""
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
    8001: (tls_context(RSA), RESPONSE),
    8002: (tls_context(RSA, True), RESPONSE),
    8003: (tls_context(["rsa:1024"]), RESPONSE),
    8004: (tls_context(P521), RESPONSE),
    8005: (tls_context(P521, True), RESPONSE),
    # Closing the connection ends the body, without a close_notify.
    8006: (tls_context(RSA), b"HTTP/1.0 200 OK\r\n\r\nready"),
    8011: (None, OK + b"X-Long: one\r\n two\r\nContent-Length: 5\r\n\r\nready"),
    8012: (None, OK + b"X-Space : one\r\nContent-Length: 5\r\n\r\nready"),
    8013: (None, OK + b"Content-Length: 500\r\n\r\nready"),
    # Responds before reading the request.
    8014: (None, RESPONSE),
    # Requires an exact Host header.
    8015: (None, RESPONSE),
    8021: (tls_context(RSA, True, "ECDHE-RSA-AES128-SHA"), RESPONSE),
    8022: (tls_context(RSA, True, "AES128-GCM-SHA256"), RESPONSE),
}


def respond(connection: socket.socket, port: int) -> None:
    context, response = SERVERS[port]
    try:
        with context.wrap_socket(connection, server_side=True) if context else connection as stream:
            if port == 8014:
                stream.sendall(response)
            request = stream.recv(4096).lower()
            if port == 8015 and b"host: www.example.org\r\n" not in request:
                response = b"HTTP/1.1 404 Not Found\r\n\r\n"
            if port != 8014:
                stream.sendall(response)
    except OSError:
        pass


def serve(listener: socket.socket, port: int) -> None:
    while True:
        threading.Thread(target=respond, args=(listener.accept()[0], port)).start()


for number in SERVERS:
    threading.Thread(target=serve, args=(socket.create_server((ADDRESS, number)), number)).start()

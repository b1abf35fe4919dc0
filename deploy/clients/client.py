"""An example client of lvsmesh's gRPC API. docs/reference/grpc.md explains how to build and run it."""

import itertools
import socket
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path

import grpc
from lvsmesh.v1 import control_pb2 as api
from lvsmesh.v1.control_pb2_grpc import ControlStub

USAGE = "usage: client.py CREDENTIALS AGENT[,AGENT]... status | drain NODE | weight POOL ADDRESS WEIGHT | events"
# The feature level of the .proto files. Without it, the agent refuses to change the document.
METADATA = [("lvsmesh-level", "12")]
CALL_SECONDS = 10
WAIT_SECONDS = 300


def connect(credentials: Path, agent: str) -> ControlStub:
    tls = grpc.ssl_channel_credentials(
        root_certificates=(credentials / "ca.pem").read_bytes(),
        private_key=(credentials / "key.pem").read_bytes(),
        certificate_chain=(credentials / "cert.pem").read_bytes(),
    )
    options = [
        # Every agent's certificate has this name.
        ("grpc.ssl_target_name_override", "lvsmesh"),
        # A dead machine closes no stream, so only pings detect it.
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 5_000),
        ("grpc.http2.max_pings_without_data", 0),
    ]
    return ControlStub(grpc.secure_channel(agent, tls, options))


def read_status(control: ControlStub) -> api.StatusResponse:
    return control.Status(api.StatusRequest(), timeout=CALL_SECONDS, metadata=METADATA)


def wait_until(description: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {description}")
        time.sleep(0.5)


def drain(control: ControlStub, node: str) -> None:
    """Stops new connections to a real server, and waits until its open connections have ended."""
    request = api.DrainRequest(what=node, message="example client")
    servers = control.Drain(request, timeout=CALL_SECONDS, metadata=METADATA).real_servers
    wait_until("its connections have ended", lambda: is_idle(control, servers))
    # IPVS counts a connection as active only after its handshake, so look once more.
    time.sleep(0.5)
    wait_until("its connections have ended", lambda: is_idle(control, servers))
    print("drained", *servers)


def is_idle(control: ControlStub, servers: list[str]) -> bool:
    """Whether no holder gives these real servers a weight, or has a connection to them."""
    for holder in {vip.holder for vip in read_status(control).vips}:
        if not holder:
            return False
        table = control.ListIpvs(api.ListIpvsRequest(node=holder), timeout=CALL_SECONDS, metadata=METADATA)
        for service in table.services:
            for entry in service.destinations:
                host = f"[{entry.address}]" if ":" in entry.address else entry.address
                # IPVS counts every UDP flow as inactive.
                flows = entry.inactive if service.protocol == socket.IPPROTO_UDP else 0
                if f"{host}:{entry.port}" in servers and any([entry.weight, entry.active, entry.persistent, flows]):
                    return False
    return True


def set_weight(control: ControlStub, pool_name: str, address: str, weight: int) -> None:
    """Changes one value of the document without overwriting a concurrent change, and waits until it is ready."""
    while True:
        current = control.Get(api.GetRequest(), timeout=CALL_SECONDS, metadata=METADATA)
        pools = [pool for pool in current.document.pools if pool.name == pool_name]
        servers = [server for pool in pools for server in pool.real_servers if server.address == address]
        if not servers:
            sys.exit(f"pool {pool_name} has no real server {address}")
        for server in servers:
            server.weight = weight
        request = api.ApplyRequest(
            document=current.document, expected_revision=current.revision, request_id=str(uuid.uuid4())
        )
        try:
            revision = control.Apply(request, timeout=CALL_SECONDS, metadata=METADATA).revision
            break
        except grpc.RpcError as error:
            # ABORTED: somebody else has changed the document since Get. Start again from their revision.
            if error.code() != grpc.StatusCode.ABORTED:
                raise
    wait_until(f"revision {revision} is ready", lambda: is_ready(read_status(control), revision))
    print("revision", revision, "is ready")


def is_ready(status: api.StatusResponse, revision: int) -> bool:
    return (
        all(node.reachable and node.converged and node.revision >= revision for node in status.nodes)
        and all(part.verdict in ("serving", "degraded") for part in [*status.vips, *status.services])
        and all(service.pending_checks == 0 for service in status.services)
        and all(server.intended for service in status.services for server in service.real_servers)
    )


def watch_events(credentials: Path, agents: list[str]) -> None:
    """Prints every event once. Whenever a stream ends, with or without an error, resumes at the next agent."""
    last_number = 0
    for agent in itertools.cycle(agents):
        control = connect(credentials, agent)
        try:
            for response in control.WatchEvents(api.WatchEventsRequest(after=last_number), metadata=METADATA):
                for event in response.events:
                    print(event.number, event.kind, event.text, flush=True)
                    last_number = event.number
        except grpc.RpcError as error:
            if error.code() in (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED):
                raise
        print(f"the stream from {agent} has ended; reconnecting", file=sys.stderr)
        time.sleep(1)


def main(credentials: Path, agents: list[str], command: list[str]) -> None:
    control = connect(credentials, agents[0])
    match command:
        case ["status"]:
            summary = read_status(control).summary
            print(f"{summary.state}: {summary.headline}")
        case ["drain", node]:
            drain(control, node)
        case ["weight", pool, address, weight] if weight.isdecimal():
            set_weight(control, pool, address, int(weight))
        case ["events"]:
            watch_events(credentials, agents)
        case _:
            sys.exit(USAGE)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(USAGE)
    try:
        main(Path(sys.argv[1]), sys.argv[2].split(","), sys.argv[3:])
    except grpc.RpcError as failure:
        sys.exit(f"{failure.code().name}: {failure.details()}")

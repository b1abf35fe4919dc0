"""A gRPC health server that is SERVING, except for `shop.Orders`. Arguments: address, port, TLS port, cert, key."""

import sys
from concurrent import futures
from pathlib import Path

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

address, port, tls_port, certificate, key = sys.argv[1:]
servicer = health.HealthServicer()
servicer.set("shop.Orders", health_pb2.HealthCheckResponse.NOT_SERVING)
server = grpc.server(futures.ThreadPoolExecutor(max_workers=4))
health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
server.add_insecure_port(f"{address}:{port}")
key_pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
server.add_secure_port(f"{address}:{tls_port}", grpc.ssl_server_credentials([key_pair]))
server.start()
server.wait_for_termination()

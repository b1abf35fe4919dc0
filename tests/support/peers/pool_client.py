"""Syncs the pool `web` with a file, again on every change. The file is a JSON list of [address, port, weight].

Arguments: agent address, CA certificate, certificate, key, lvsmesh's descriptor set, the file.
"""

import json
import sys
import time
from pathlib import Path

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

agent, ca, certificate, key, descriptors, servers_file = sys.argv[1:]
pool = descriptor_pool.DescriptorPool()
for file in descriptor_pb2.FileDescriptorSet.FromString(Path(descriptors).read_bytes()).file:
    pool.Add(file)
request, response = (
    message_factory.GetMessageClass(pool.FindMessageTypeByName(f"lvsmesh.v1.SyncPool{name}"))
    for name in ("Request", "Response")
)
files = [Path(file).read_bytes() for file in (ca, key, certificate)]


def sync_requests():
    last_sent = None
    while True:
        contents = Path(servers_file).read_text()
        if contents != last_sent:
            last_sent = contents
            servers = [{"address": ip, "port": port, "weight": weight} for ip, port, weight in json.loads(contents)]
            yield request(pool="web", real_servers=servers)
        time.sleep(0.05)


while True:
    options = [("grpc.ssl_target_name_override", "lvsmesh")]
    with grpc.secure_channel(agent, grpc.ssl_channel_credentials(*files), options) as channel:
        sync = channel.stream_stream(
            "/lvsmesh.v1.Control/SyncPool",
            request_serializer=request.SerializeToString,
            response_deserializer=response.FromString,
        )
        try:
            for reply in sync(sync_requests()):
                print(reply.state, reply.real_servers, reply.reason, flush=True)
        except grpc.RpcError as error:
            print(error.code(), error.details(), flush=True)
    time.sleep(0.5)

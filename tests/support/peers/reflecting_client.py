"""Calls one method of lvsmesh.v1.Control through gRPC reflection, and prints the result as JSON.

Arguments: agent address, CA certificate, certificate, key, method name, request as JSON.
"""

import json
import sys
from pathlib import Path

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory
from google.rpc import error_details_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpc_status import rpc_status

METADATA = [("lvsmesh-level", "10")]

agent, ca, certificate, key, call, message = sys.argv[1:]
files = [Path(file).read_bytes() for file in (ca, key, certificate)]
options = [("grpc.ssl_target_name_override", "lvsmesh")]
with grpc.secure_channel(agent, grpc.ssl_channel_credentials(*files), options) as channel:
    pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
    method = pool.FindServiceByName("lvsmesh.v1.Control").FindMethodByName(call)
    request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
    invoke = channel.unary_unary(
        f"/lvsmesh.v1.Control/{call}",
        request_serializer=request.SerializeToString,
        response_deserializer=response.FromString,
    )
    try:
        reply = invoke(json_format.ParseDict(json.loads(message), request()), timeout=60, metadata=METADATA)
        result = {"answer": json_format.MessageToDict(reply)}
    except grpc.RpcError as error:
        result = {"code": error.code().name, "message": error.details()}
        info, bad_request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
        status = rpc_status.from_call(error)
        for detail in status.details if status else []:
            if detail.Unpack(info):
                result["reason"] = info.reason
            if detail.Unpack(bad_request):
                result["fields"] = [violation.field for violation in bad_request.field_violations]
    print(json.dumps(result))

#!/usr/bin/env python3
"""whoami.py ADDRESS: prints the principal of the token in the variable TOKEN, or the status by which it is refused."""
import os
import sys

import grpc
from semel.v1 import security_pb2, security_pb2_grpc

service = security_pb2_grpc.AuthenticationServiceStub(grpc.insecure_channel(sys.argv[1]))
try:
    print(service.WhoAmI(security_pb2.WhoAmIRequest(), timeout=60, metadata=[("authorization", f"Bearer {os.environ['TOKEN']}")]).principal)
except grpc.RpcError as error:
    print(f"{error.code().name}: {error.details()}")

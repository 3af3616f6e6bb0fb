"""Narrows the role `app` during its scan, and prints how the scan ends."""

import json
import ssl
import sys
from http.client import HTTPSConnection
from pathlib import Path

import grpc
from ringfort.v1 import kv_pb2, kv_pb2_grpc

address, node, ca, app, root = sys.argv[1:]
credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes())
# A fixed window, so that the client does not buffer the whole stream.
options = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 65535)]
kv = kv_pb2_grpc.KVStub(grpc.secure_channel(address, credentials, options))
scan = kv.Scan(kv_pb2.ScanRequest(), metadata=(("authorization", app),), timeout=60)
next(iter(scan))

context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.load_verify_locations(ca)
http = HTTPSConnection(node, context=context)
role = json.dumps({"grants": [{"prefix": "app/1", "allow": ["read"]}]})
headers = {"Authorization": root, "Content-Type": "application/json"}
http.request("PUT", "/v1/auth/roles/app", role, headers)
assert http.getresponse().status == 200

try:
    print("OK after", len(list(scan)), "more pages")
except grpc.RpcError as error:
    print(error.code().name)

"""A receiver of OTLP that prints each span as JSON, and a gRPC client with a trace context.

receiver.py grpc|http PORT [CERTIFICATE KEY CA]
receiver.py put PORT TRACEPARENT

If the header `tenant` is `over-quota`, the receiver rejects all spans in a partial success.
"""

import gzip
import json
import ssl
import sys
import threading
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTracePartialSuccess,
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.common.v1.common_pb2 import KeyValue

PRINTING = threading.Lock()


def plain(attributes: Iterable[KeyValue]) -> dict[str, object]:
    return {one.key: one.value.ListFields()[0][1] for one in attributes}


def show(message: bytes, tenant: object) -> bytes:
    count = 0
    for of_resource in ExportTraceServiceRequest.FromString(message).resource_spans:
        for span in (span for scope in of_resource.scope_spans for span in scope.spans):
            line = {
                "trace": span.trace_id.hex(),
                "id": span.span_id.hex(),
                "parent": span.parent_span_id.hex(),
                "state": span.trace_state,
                "name": span.name,
                "start": span.start_time_unix_nano,
                "end": span.end_time_unix_nano,
                "error": span.status.message,
                "attributes": plain(span.attributes),
                "resource": plain(of_resource.resource.attributes),
                "tenant": tenant,
            }
            with PRINTING:
                print(json.dumps(line), flush=True)
            count += 1
    if tenant != "over-quota":
        return b""
    rejection = ExportTracePartialSuccess(rejected_spans=count, error_message="quota used up")
    return ExportTraceServiceResponse(partial_success=rejection).SerializeToString()


def serve_grpc(port: str, files: list[str]) -> None:
    def export(message: bytes, context: grpc.ServicerContext) -> bytes:
        return show(message, dict(context.invocation_metadata()).get("tenant"))

    service = "opentelemetry.proto.collector.trace.v1.TraceService"
    handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(export)
    methods = {"Export": handler}
    server = grpc.server(
        ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler(service, methods)]
    )
    if files:
        certificate, key, ca = (Path(file).read_bytes() for file in files)
        credentials = grpc.ssl_server_credentials(
            [(key, certificate)], ca, require_client_auth=True
        )
        server.add_secure_port(f"127.0.0.1:{port}", credentials)
    else:
        server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        answer = b""
        if self.path == "/v1/traces":
            answer = show(
                gzip.decompress(body) if self.headers["Content-Encoding"] else body,
                self.headers["tenant"],
            )
        self.send_response_only(200 if self.path == "/v1/traces" else 404)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


def serve_http(port: str, files: list[str]) -> None:
    server = ThreadingHTTPServer(("127.0.0.1", int(port)), Handler)
    if files:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(files[0], files[1])
        tls.load_verify_locations(files[2])
        tls.verify_mode = ssl.CERT_REQUIRED
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    print("listening", flush=True)
    server.serve_forever()


def put(port: str, traceparent: list[str]) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(
            "/ringfort.v1.KV/Put"
        )
        # A PutRequest with the key "k" and the value "v".
        call(b"\x0a\x01k\x12\x01v", timeout=30, metadata=(("traceparent", traceparent[0]),))


if __name__ == "__main__":
    {"grpc": serve_grpc, "http": serve_http, "put": put}[sys.argv[1]](sys.argv[2], sys.argv[3:])

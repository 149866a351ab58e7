"""A loopback proxy in front of a test's own API server, which can fail, lose or stall chosen requests."""

import http.client
import json
import ssl
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class FaultProxy(ThreadingHTTPServer):
    """Use it in a `with` block. `requests` records "METHOD path" of everything that it received."""

    def __init__(self, control_plane):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream_port = control_plane.port
        self.tls = ssl.create_default_context(cafile=control_plane.certificate)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests, self.faults, self.closed = [], [], threading.Event()
        self._lock = threading.Lock()

    def fail(self, text, fault, times=1):
        """Apply a fault to the next requests that contain `text`.

        A fault is an HTTP status, "stall" (headers, then silence), "expire" (a watch error 410), or "lose-answer".
        It can also be a function, which is called before the request is forwarded.
        """
        self.faults += [(text, fault)] * times

    def take_fault(self, request):
        with self._lock:
            self.requests.append(request)
            index = next((index for index, (text, _) in enumerate(self.faults) if text in request), None)
            return None if index is None else self.faults.pop(index)[1]

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *error):
        self.closed.set()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fault = self.server.take_fault(f"{self.command} {self.path}")
        if callable(fault):
            fault()
            fault = None
        with suppress(OSError, http.client.HTTPException):
            if fault == "stall":
                self.start_answer(200)
                self.server.closed.wait()
            elif fault == "expire":
                self.start_answer(200)
                self.wfile.write(json.dumps({"type": "ERROR", "object": {"code": 410, "message": "too old"}}).encode())
            elif isinstance(fault, int):
                self.start_answer(fault)
                # A careless gateway quotes the request in its answer.
                self.wfile.write(json.dumps({"message": f"injected for {self.headers['Authorization']}"}).encode())
            else:
                self.forward(body, answer=fault is None)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = respond

    def start_answer(self, status):
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "1")
        self.end_headers()

    def forward(self, body, answer):
        connection = http.client.HTTPSConnection("127.0.0.1", self.server.upstream_port, context=self.server.tls)
        with closing(connection):
            connection.request(self.command, self.path, body, dict(self.headers))
            with connection.getresponse() as response:
                if answer:
                    self.start_answer(response.status)
                    while chunk := response.read1():
                        self.wfile.write(chunk)

    def log_message(self, *arguments):
        pass

"""A mutating admission webhook on the loopback interface of a `ControlPlane`."""

import base64
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Webhook:
    """Records each admission request, and answers it with `review`. Use it in a `with` block.

    `review` takes the object, and returns a JSON patch, or the text of a refusal.
    """

    def __init__(self, control_plane, review):
        self.requests = []
        webhook = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                document = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                webhook.requests.append(document["request"])
                response = _response(review(document["request"]["object"])) | {"uid": document["request"]["uid"]}
                body = json.dumps(
                    {"apiVersion": document["apiVersion"], "kind": document["kind"], "response": response}
                )
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body.encode())

            def log_message(self, *arguments):
                pass

        self._certificate = control_plane.certificate
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(control_plane.certificate, control_plane.folder / "tls.key")
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *error):
        self._server.shutdown()
        self._server.server_close()

    def configuration(self, name, rule, **fields):
        """Return a MutatingWebhookConfiguration that sends the creations and updates of a rule here."""
        address = {
            "url": f"https://127.0.0.1:{self._server.server_port}/",
            "caBundle": base64.b64encode(self._certificate.read_bytes()).decode(),
        }
        webhook = {"name": f"{name}.example.com", "clientConfig": address, "admissionReviewVersions": ["v1"]}
        webhook |= {
            "sideEffects": "None",
            "rules": [{"apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], **rule}],
        }
        return {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "MutatingWebhookConfiguration",
            "metadata": {"name": name},
            "webhooks": [webhook | fields],
        }


def _response(result):
    if isinstance(result, str):
        return {"allowed": False, "status": {"message": result}}
    if not result:
        return {"allowed": True}
    return {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(result).encode()).decode()}

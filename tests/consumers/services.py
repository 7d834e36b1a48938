"""A local server that plays the identity provider, the API of a forge and the receiver of a sink."""

import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str, data: bytes = b"") -> bytes:
    command = ["openssl", *arguments]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


class Services(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.address}"
        openssl("genrsa", "-out", "provider.key", "2048")
        modulus = openssl("rsa", "-in", "provider.key", "-noout", "-modulus").decode().split("=")[1]
        key = {"kty": "RSA", "kid": "1", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}
        # The responses to GET requests, by path.
        self.documents: dict[str, Any] = {
            "/keys": {"keys": [key]},
            "/.well-known/openid-configuration": {
                "issuer": self.url,
                "authorization_endpoint": f"{self.url}/authorize",
                "token_endpoint": f"{self.url}/token",
                "jwks_uri": f"{self.url}/keys",
            },
        }
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def create_id_token(self, nonce: str) -> str:
        now = int(time.time())
        claims = {"iss": self.url, "aud": "tenon", "iat": now, "exp": now + 600, "nonce": nonce}
        claims |= {"sub": "ada", "email": "ada@example.com", "groups": ["staff"]}
        parts = [{"alg": "RS256", "kid": "1"}, claims]
        signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
        signature = openssl("dgst", "-sha256", "-sign", "provider.key", data=signed.encode())
        return f"{signed}.{encode(signature)}"


class Handler(BaseHTTPRequestHandler):
    server: Services

    def do_GET(self) -> None:
        document = self.server.documents.get(self.path.partition("?")[0])
        self.respond(404 if document is None else 200, document)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path != "/token":
            self.respond(201, {})
            return
        # The test uses the nonce as the authorization code.
        [nonce] = parse_qs(body.decode())["code"]
        self.respond(200, {"access_token": "a", "id_token": self.server.create_id_token(nonce)})

    def respond(self, status: int, document: Any) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass

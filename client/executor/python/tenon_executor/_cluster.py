"""The addresses and credentials with which an executor connects to a cluster."""

from __future__ import annotations

import hashlib
import os
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc

COORDINATOR_NAME = "coordinator.tenon.internal"
"""The host name in the certificate of every coordinator, regardless of its address."""
CONNECT_TIMEOUT = 2.0
"""The timeout for connecting to a coordinator, in seconds."""
OPTIONS = [
    # Detect within a few seconds that a coordinator no longer responds.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 2000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.enable_retries", 0),
]


@dataclass(frozen=True)
class Cluster:
    """The addresses of some or all coordinators of a cluster, and the credentials for them."""

    servers: Sequence[str]
    """URLs such as `https://host:port`, or `http://host:port` for a cluster without authentication."""
    token: str = field(default="", repr=False)
    """An API token. It also contains the fingerprint of the cluster's certificate authority."""
    authority: bytes = field(default=b"", repr=False)
    """The cluster's CA certificate in PEM format. Only needed without a token."""
    certificate: bytes = field(default=b"", repr=False)
    """A client certificate in PEM format."""
    key: bytes = field(default=b"", repr=False)
    """The private key of the client certificate in PEM format."""

    def __post_init__(self) -> None:
        if not self.servers:
            raise ValueError("no server is configured; set TENON_SERVER=https://host:7070")
        for server in self.servers:
            parts = urlsplit(server)
            if parts.scheme not in ("http", "https") or not parts.hostname or not parts.port:
                raise ValueError(
                    f"invalid server address {server}; use a URL such as https://host:7070"
                )
            if parts.scheme == "http" and (self.token or self.key):
                raise ValueError(f"{server}: a token or certificate requires an https:// address")

    @classmethod
    def from_environment(cls) -> Cluster:
        """Reads the environment variables TENON_SERVER, TENON_TOKEN and TENON_CA, like `tenon`."""
        texts = [it.strip().rstrip("/") for it in os.environ.get("TENON_SERVER", "").split(",")]
        authority = os.environ.get("TENON_CA", "")
        return cls(
            [it if "://" in it else f"http://{it}" for it in texts if it],
            token=os.environ.get("TENON_TOKEN", "").strip(),
            authority=Path(authority).read_bytes() if authority else b"",
        )

    def metadata(self) -> list[tuple[str, str]]:
        """Returns the gRPC header that contains the token."""
        return [("authorization", f"Bearer {self.token}")] if self.token else []

    def channel(self, url: str) -> Any:
        """Connects to a coordinator. The cluster's authority must have signed its certificate."""
        address = url.split("://", 1)[1]
        if url.startswith("http://"):
            return grpc.insecure_channel(address, options=OPTIONS)
        certificates = _fetch_certificates(url)
        authority = self.authority or self._find_authority(url, certificates)
        credentials = grpc.ssl_channel_credentials(
            authority, self.key or None, self.certificate or None
        )
        # A proxy has a certificate for its own name.
        is_node = COORDINATOR_NAME.encode() in certificates[0]
        options = (
            [*OPTIONS, ("grpc.ssl_target_name_override", COORDINATOR_NAME)] if is_node else OPTIONS
        )
        return grpc.secure_channel(address, credentials, options=options)

    def _find_authority(self, url: str, certificates: list[bytes]) -> bytes:
        fingerprint = self.token.rsplit("_", 1)[-1]
        for certificate in certificates:
            if fingerprint and hashlib.sha256(certificate).hexdigest() == fingerprint:
                return ssl.DER_cert_to_PEM_cert(certificate).encode()
        raise ConnectionError(f"{url} belongs to another cluster than the token")


def _fetch_certificates(url: str) -> list[bytes]:
    """Returns the certificate chain of a server, without verifying it or sending credentials."""
    parts = urlsplit(url)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((parts.hostname, parts.port or 443), CONNECT_TIMEOUT) as plain,
        context.wrap_socket(plain, server_hostname=COORDINATOR_NAME) as secure,
    ):
        # This method is only public in Python 3.13 and later.
        ssl_object: Any = secure if hasattr(secure, "get_unverified_chain") else secure._sslobj  # type: ignore[attr-defined]
        chain = ssl_object.get_unverified_chain()
        return [it if isinstance(it, bytes) else _der(it) for it in chain]


def _der(certificate: Any) -> bytes:
    import _ssl

    return bytes(certificate.public_bytes(_ssl.ENCODING_DER))

"""Creates the container image of a release in the OCI image layout, without a container engine."""

import gzip
import json
import subprocess
import tarfile
import tempfile
from pathlib import Path

from github import compute_digest

MEDIA_TYPE_PREFIX = "application/vnd.oci.image."
# The same settings as in deploy/Dockerfile.binary.
SETTINGS = {
    "Env": ["PATH=/", "HOME=/data", "TENON_STATE_DIR=/data"],
    "Volumes": {"/data": {}},
    "Entrypoint": ["/tenon"],
    "Cmd": ["--help"],
}


def create_archive(program, architecture, labels, commit_time, archive):
    """Writes an OCI archive with the image for one architecture, such as `amd64`."""
    with tempfile.TemporaryDirectory() as directory:
        root, layout = Path(directory, "root"), Path(directory, "layout")
        subprocess.run(["deploy/image-root.sh", program, root], check=True)
        layer = _pack(root, commit_time)
        platform = {"architecture": architecture, "os": "linux"}
        config = platform | {
            "config": SETTINGS | {"Labels": labels},
            "rootfs": {"type": "layers", "diff_ids": [compute_digest(layer)]},
        }
        compressed_layer = gzip.compress(layer, compresslevel=3, mtime=0)
        manifest = _add_document(
            layout,
            "manifest",
            config=_add_blob(layout, "config.v1+json", json.dumps(config).encode()),
            layers=[_add_blob(layout, "layer.v1.tar+gzip", compressed_layer)],
        )
        _write_entry_point(layout, manifest | {"platform": platform})
        archive.write_bytes(_pack(layout, commit_time))


def merge_archives(archives, layout):
    """Combines the images in OCI archives into one image for several architectures."""
    manifests = []
    for archive in archives:
        with tarfile.open(archive) as files:
            manifests += json.load(files.extractfile("./index.json"))["manifests"]
            for member in files:
                if member.isfile() and member.name.startswith("./blobs/"):
                    _write_blob(layout, files.extractfile(member).read())
    _write_entry_point(layout, _add_document(layout, "index", manifests=manifests))


def _pack(directory, modification_time):
    """Returns a tar archive that depends only on the names, modes and content of the files."""
    options = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
    command = ["tar", *options, f"--mtime=@{modification_time}", "-cf", "-", "-C", directory, "."]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout


def _write_blob(layout, content):
    digest = compute_digest(content)
    path = layout / "blobs" / digest.replace(":", "/")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return digest


def _add_blob(layout, media_type, content):
    """Stores a blob in the layout, and returns its descriptor."""
    digest = _write_blob(layout, content)
    return {"mediaType": MEDIA_TYPE_PREFIX + media_type, "digest": digest, "size": len(content)}


def _add_document(layout, kind, **fields):
    """Stores a manifest or an index in the layout, and returns its descriptor."""
    media_type = f"{kind}.v1+json"
    document = {"schemaVersion": 2, "mediaType": MEDIA_TYPE_PREFIX + media_type, **fields}
    return _add_blob(layout, media_type, json.dumps(document).encode())


def _write_entry_point(layout, descriptor):
    """Writes the files through which other programs find the image in the layout."""
    (layout / "oci-layout").write_text(json.dumps({"imageLayoutVersion": "1.0.0"}))
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [descriptor]}))

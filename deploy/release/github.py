"""A client for the parts of GitHub's REST API that manage releases and their assets."""

import hashlib
import http.client
import itertools
import json
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

# Seconds to wait before each retry of an operation that failed with a temporary error.
RETRY_DELAYS = (1, 5, 20, 60)
# Seconds for which a connection may be idle before the request fails.
REQUEST_TIMEOUT = 120
PAGE_SIZE = 100
TOKEN_HINT = (
    "the key github-token of the Secret tenon-release must contain a token "
    "that may write the contents of the repository"
)


class ReleaseError(Exception):
    """An error that ends the step, with a stable code and a hint for the user."""

    def __init__(self, code, message, hint):
        super().__init__(f"error[release/{code}]: {message}\n  hint: {hint}")


class TemporaryError(Exception):
    """A network error or server error after which a retry can succeed."""


def retry(operation):
    """Calls `operation` until it raises no temporary error, and returns its result.

    A failed request may still have had an effect. An operation that changes something must
    therefore begin by reading the current state.
    """
    for delay in RETRY_DELAYS:
        try:
            return operation()
        except TemporaryError as error:
            print(f"{error}; retrying in {delay} s")
            time.sleep(delay)
    try:
        return operation()
    except TemporaryError as error:
        hint = "run the pipeline again; it continues with the existing draft"
        raise ReleaseError("unavailable", error, hint) from None


def compute_digest(content):
    """Returns the SHA-256 digest in the notation of GitHub and of container images."""
    return "sha256:" + hashlib.sha256(content).hexdigest()


class GitHub:
    """The releases of one repository."""

    def __init__(self, api_url, repository, token):
        self._releases_url = f"{api_url.rstrip('/')}/repos/{repository}/releases"
        self._token = token

    def list_releases(self):
        """Returns all releases. Unlike a request for a tag, the list includes drafts."""
        return retry(lambda: self._list(self._releases_url))

    def find_release(self, tag):
        """Returns the release or the draft for a tag, or `None` if there is neither."""
        releases = [release for release in self.list_releases() if release["tag_name"] == tag]
        # GitHub allows several drafts for a tag. All tasks must select the same one.
        return min(releases, key=lambda release: (release["draft"], release["id"]), default=None)

    def ensure_release(self, fields):
        """Returns the release for the tag in `fields`. Creates a draft if there is no release."""
        return retry(
            lambda: self.find_release(fields["tag_name"])
            or self._send_json("POST", self._releases_url, {**fields, "draft": True})
        )

    def publish(self, release, is_latest):
        """Makes a draft public, and returns the updated release."""
        fields = {
            "tag_name": release["tag_name"],
            "draft": False,
            "make_latest": "true" if is_latest else "false",
        }
        return retry(lambda: self._send_json("PATCH", release["url"], fields))

    def list_assets(self, release):
        """Returns the assets of a release by their names, including incomplete uploads."""
        assets = retry(lambda: self._list(release["assets_url"]))
        return {asset["name"]: asset for asset in assets}

    def upload(self, release, path: Path):
        """Adds a file to a draft. Replaces an asset with the same name if its content differs."""
        content = path.read_bytes()
        # GitHub replaces the tilde in the name of a Debian package for a pre-release.
        name = path.name.replace("~", ".")
        url = release["upload_url"].split("{")[0] + "?" + urllib.parse.urlencode({"name": name})

        def replace_asset():
            if asset := self.list_assets(release).get(name):
                if asset["state"] == "uploaded" and asset.get("digest") == compute_digest(content):
                    print(f"{name} is already uploaded")
                    return
                self._send("DELETE", asset["url"])
            print(f"uploading {name} ({len(content):,} bytes)")
            self._send("POST", url, content, {"Content-Type": "application/octet-stream"})

        retry(replace_asset)

    def download(self, asset):
        """Returns the content of an asset, after comparing it with the asset's size and digest."""

        def read_asset():
            content = self._send("GET", asset["url"], None, {"Accept": "application/octet-stream"})
            is_same = asset.get("digest") in (None, compute_digest(content))
            if len(content) != asset["size"] or not is_same:
                raise TemporaryError(f"the download of {asset['name']} is damaged")
            return content

        return retry(read_asset)

    def _list(self, url):
        items = []
        for number in itertools.count(1):
            page = json.loads(self._send("GET", f"{url}?per_page={PAGE_SIZE}&page={number}"))
            items += page
            if len(page) < PAGE_SIZE:
                return items

    def _send_json(self, method, url, fields):
        body = json.dumps(fields).encode()
        return json.loads(self._send(method, url, body, {"Content-Type": "application/json"}))

    def _send(self, method, url, body=None, headers=None):
        defaults = {"Accept": "application/vnd.github+json", "X-GitHub-Api-Version": "2022-11-28"}
        request = urllib.request.Request(url, body, defaults | (headers or {}), method=method)
        # Downloads are redirected to a storage server, which must not receive the token.
        request.add_unredirected_header("Authorization", f"Bearer {self._token}")
        try:
            with urllib.request.urlopen(request, timeout=REQUEST_TIMEOUT) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            details = error.read(300).decode(errors="replace")
            message = f"{method} {url} failed with the status {error.code}: {details}"
            if error.code >= 500 or error.code == 429 or "Retry-After" in error.headers:
                raise TemporaryError(message) from None
            if error.code in (401, 403, 404):
                raise ReleaseError("access", message, TOKEN_HINT) from None
            hint = "check the draft on the releases page of the repository"
            raise ReleaseError("rejected", message, hint) from None
        except (OSError, http.client.HTTPException) as error:
            raise TemporaryError(f"{method} {url} failed: {error}") from None

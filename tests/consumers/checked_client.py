"""A client that is generated from the OpenAPI document, and checks each response against it."""

import importlib
import json
import re
import sys
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import jsonschema_rs
from cluster import TIMEOUT_SECONDS, Cluster
from openapi_python_client.cli import app as generator
from openapi_python_client.strings import snake_case

TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z")


def generate_client(document: Path) -> None:
    """Generates the package `tenon_api` in the current directory."""
    # Formatting the code would take longer than generating it.
    Path("generator.yaml").write_text("post_hooks: []")
    options = ["--meta=none", "--config=generator.yaml", "--output-path=tenon_api"]
    exit_code = generator(["generate", f"--path={document}", *options], standalone_mode=False)
    assert not exit_code, "cannot generate the client"
    sys.path.insert(0, str(Path.cwd()))


class CheckedClient:
    def __init__(self, cluster: Cluster, document: Path) -> None:
        self.cluster = cluster
        self.document = json.loads(document.read_text())
        self.operations = {
            operation["operationId"]: operation | {"method": method, "path": path}
            for path, methods in self.document["paths"].items()
            for method, operation in methods.items()
        }
        self.succeeded: set[str] = set()
        self.validators: dict[str, Any] = {}
        generate_client(document)
        self.generated = importlib.import_module("tenon_api").AuthenticatedClient(
            cluster.url, cluster.token, verify_ssl=cluster.tls, timeout=TIMEOUT_SECONDS
        )
        self.http: httpx.Client = self.generated.get_httpx_client()
        self.http.event_hooks["response"] = [self.remember]

    def remember(self, response: httpx.Response) -> None:
        self.response = response

    def __call__(self, name: str, *path: str, status: int | None = None, **arguments: Any) -> Any:
        """Calls an operation, which must succeed or have `status`. Returns the JSON or the text."""
        operation = self.operations[name]
        function = importlib.import_module(
            f"tenon_api.api.default.{snake_case(name)}"
        ).sync_detailed
        if "body" in arguments:
            schema = operation["requestBody"]["content"]["application/json"]["schema"]
            self.validate(schema, arguments["body"])
        types = typing.get_type_hints(function)
        typed = {key: convert(value, types[key]) for key, value in arguments.items()}
        parsed = function(*path, client=self.generated, **typed).parsed
        response = self.response
        if status is None:
            assert response.status_code < 400, (name, response.text)
            self.succeeded.add(name)
        else:
            assert response.status_code == status, (name, response.status_code, response.text)
        self.check_response(name, response)
        assert parsed is not None or not response.content, f"the client cannot read {name}"
        if hasattr(parsed, "to_dict"):
            assert parsed.to_dict().keys() == response.json().keys(), name
            return response.json()
        return parsed

    def check_response(self, name: str, response: httpx.Response) -> None:
        responses = self.operations[name]["responses"]
        key = str(response.status_code) if response.status_code < 400 else "default"
        described = self.resolve(responses[key])
        assert all(header in response.headers for header in described.get("headers", [])), name
        if "content" not in described:
            assert not response.content, name
            return
        media_type = response.headers["content-type"].partition(";")[0]
        content = described["content"]
        schema = (content.get(media_type) or content[media_type.split("/")[0] + "/*"])["schema"]
        if media_type == "application/json":
            self.validate(schema, response.json())
        elif media_type == "application/x-ndjson":
            model = self.find_model(schema["anyOf"][0])
            for line in map(json.loads, response.content.splitlines()):
                self.validate(schema, line)
                assert model.from_dict(line).to_dict().keys() == line.keys(), line

    def find_model(self, reference: dict[str, Any]) -> Any:
        name = reference["$ref"].rpartition("/")[2]
        return getattr(importlib.import_module("tenon_api.models"), name)

    def validate(self, schema: dict[str, Any], value: Any) -> None:
        key = json.dumps(schema)
        if key not in self.validators:
            root = schema | {"components": self.document["components"]}
            self.validators[key] = jsonschema_rs.Draft202012Validator(root, validate_formats=True)
        self.validators[key].validate(value)
        self.check_completeness(schema, value, key)

    def check_completeness(self, schema: dict[str, Any], value: Any, where: str) -> None:
        """Fails if a value has a key that the schema lacks, or a time without a format."""
        choices = list(self.alternatives(schema))
        if isinstance(value, str) and TIME.fullmatch(value):
            assert any(one.get("format") == "date-time" for one in choices), f"{where} is a time"
        elif isinstance(value, list):
            for items in (one["items"] for one in choices if "items" in one):
                for item in value:
                    self.check_completeness(items, item, where)
        elif isinstance(value, dict) and any("properties" in one for one in choices):
            for key, item in value.items():
                known = [
                    one["properties"][key] for one in choices if key in one.get("properties", [])
                ]
                is_open = any(one.get("additionalProperties") is True for one in choices)
                assert known or is_open, f"{where}.{key} is not documented"
                self.check_completeness({"anyOf": known}, item, f"{where}.{key}")

    def alternatives(self, schema: dict[str, Any]) -> Iterator[dict[str, Any]]:
        schema = self.resolve(schema)
        yield schema
        for alternative in schema.get("anyOf", []) + schema.get("oneOf", []):
            yield from self.alternatives(alternative)

    def resolve(self, part: dict[str, Any]) -> dict[str, Any]:
        if "$ref" not in part:
            return part
        _, _, section, name = part["$ref"].split("/")
        return dict(self.document["components"][section][name])


def convert(value: Any, hint: Any) -> Any:
    """Converts JSON to the generated model or enum that a parameter expects."""
    for choice in typing.get_args(hint) or [hint]:
        if hasattr(choice, "from_dict"):
            return choice.from_dict(value)
        if hasattr(choice, "__members__"):
            return choice(value)
    return value

"""Loads the events of a Tenon cluster into a DuckDB file, each of them exactly once.

The rows and the position in the stream are stored in one transaction, and each connection starts
at the stored position. The program can therefore be killed at any time.
"""

import argparse
import http.client
import itertools
import json
import os
import ssl
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import duckdb

# Log lines are most of the stream, and the views do not need them.
KINDS = "run-start,run-end,task-start,task-retry,task-lost,task-skip,task-end,step-end"
BATCH_EVENTS = 5000
BATCH_SECONDS = 1
# The cluster sends a heartbeat every 15 seconds, so a longer silence means a dead connection.
TIMEOUT_SECONDS = 45
TOKEN_ADVICE = (
    "TENON_TOKEN is missing, invalid or expired; "
    "set it to a token from `tenon tokens create duckdb --personal --role viewer`"
)


def connect(database: str) -> duckdb.DuckDBPyConnection:
    """Opens the database. Waits while another process, such as a query, has it open."""
    while True:
        try:
            return duckdb.connect(database)
        except duckdb.IOException as error:
            # DuckDB has no error type of its own for this case.
            if "Could not set lock" not in str(error):
                raise
            print(f"waiting for another process to close {database}", file=sys.stderr)
            time.sleep(1)


def store(database: str, lines: list[str], position: int) -> None:
    """Adds events and advances the position in one transaction."""
    with connect(database) as connection:
        connection.begin()
        if lines:
            connection.execute(
                """INSERT INTO events
                SELECT event->>'seq', event->>'kind', event->>'time', event->>'runId', event
                FROM (SELECT unnest(string_split(?, chr(10)))::JSON AS event)""",
                ["\n".join(lines)],
            )
        connection.execute("UPDATE stream_position SET seq = ?", [position])
        connection.commit()
    print(f"stored {len(lines)} events up to seq {position}", flush=True)


def load(database: str, server: str, follow: bool) -> None:
    """Stores the events after the stored position, until the stream ends."""
    with connect(database) as connection:
        [(stored,)] = connection.execute("SELECT seq FROM stream_position").fetchall()
    query = f"since={stored}&kind={KINDS}&follow={int(follow)}&heartbeat=true"
    request = urllib.request.Request(f"{server.rstrip('/')}/v1/events?{query}")
    if token := os.environ.get("TENON_TOKEN"):
        request.add_unredirected_header("Authorization", f"Bearer {token}")
    tls = ssl.create_default_context(cafile=os.environ.get("TENON_CA"))

    lines: list[str] = []
    position, store_at = stored, time.monotonic()
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS, context=tls) as stream:
        for line in stream:
            if not line.endswith(b"\n"):
                raise ConnectionError("the stream has ended in the middle of a line")
            event = json.loads(line)
            if event["kind"] == "stream-error":
                if event["error"]["code"] == "gone/events":
                    store(database, lines, position)
                    sys.exit(f"{server}: {json.dumps(event['error'])}")
                raise ConnectionError(event["error"]["message"])
            if event["kind"] != "stream-heartbeat":
                lines.append(line.decode().rstrip("\n"))
            # The numbers have gaps. After a restore from a backup, they jump far ahead.
            position = event["seq"]
            if position > stored and (len(lines) >= BATCH_EVENTS or time.monotonic() >= store_at):
                store(database, lines, position)
                lines, stored, store_at = [], position, time.monotonic() + BATCH_SECONDS
    if position > stored:
        store(database, lines, position)


def main() -> None:
    """Loads events from the first coordinator that responds."""
    parser = argparse.ArgumentParser(description="Loads the events of Tenon into DuckDB.")
    parser.add_argument("database", help="the DuckDB file; created if it does not exist")
    parser.add_argument("--follow", action="store_true", help="continue with new events")
    args = parser.parse_args()
    if not os.environ.get("TENON_SERVER"):
        parser.error("set TENON_SERVER to the URLs of the coordinators, separated by commas")
    servers = os.environ["TENON_SERVER"].split(",")
    with connect(args.database) as connection:
        connection.execute(Path(__file__).with_name("schema.sql").read_text())

    for server in itertools.cycle(servers) if args.follow else servers:
        try:
            load(args.database, server, args.follow)
            if not args.follow:
                return
        except urllib.error.HTTPError as error:
            # The response would suggest `tenon login`, whose session this program does not use.
            reason = TOKEN_ADVICE if error.code == 401 else error.read().decode(errors="replace")
            message = f"{server}: status {error.code}: {reason}"
            # A retry does not help if the token is invalid, or if the next events were deleted.
            if error.code < 500 and error.code != 429:
                sys.exit(message)
            print(message, file=sys.stderr)
        except (OSError, http.client.HTTPException) as error:
            print(f"{server}: {error}", file=sys.stderr)
        time.sleep(1)
    sys.exit("no coordinator has sent all events; run the command again to continue")


if __name__ == "__main__":
    main()

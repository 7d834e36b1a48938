#!/usr/bin/env python3
"""Records the Raft log and the events of a release. See tests/stored-formats/README.md."""

import argparse
import shutil
import struct
import subprocess
from pathlib import Path

import caching
import failures
import limits
import listeners
import origins
import scenarios
import workspaces
from cluster import start_cluster

# The scenarios for caches and origins add an agent for containers. They come last, because tasks
# then no longer run on the faster host backend.
SCENARIOS = [
    scenarios.conformance_cases,
    scenarios.cancellations,
    scenarios.custom_tasks,
    scenarios.reruns,
    scenarios.concurrency_groups,
    scenarios.quotas,
    scenarios.artifacts,
    scenarios.test_reports,
    failures.fail_fast,
    failures.kept_rows,
    failures.warnings,
    failures.missing_objects,
    workspaces.separate_workspaces,
    workspaces.several_agents,
    workspaces.nested_runs,
    limits.fixed_limits,
    limits.waiting_pods,
    limits.cluster_memory,
    scenarios.lost_agent,
    scenarios.caches,
    failures.allowed_hosts,
    caching.build_caches,
    caching.task_keys,
    origins.pushes_and_pull_requests,
    listeners.deliveries,
    caching.task_limits,
]

SEGMENT_HEADER_BYTES = 32
RECORD_HEADER = struct.Struct("<IIQI")
ENTRY_HEADER = struct.Struct("<BQQBI")
ENTRY_TAG = 1
SUBMISSION_MARKER = 0xFFFFFF01
OBJECTS_MARKER = 0xFFFFFF02


def run_zstd(data, *options):
    return subprocess.run(["zstd", *options], input=data, capture_output=True, check=True).stdout


def read_journal(folder):
    """Yields the records of a journal. The layout is described in libs/journal/src/frame.rs."""
    names = [path.name for path in folder.glob("0*")]
    assert names == [f"{1:020}.log"], f"the scenarios must fit into one segment of {folder}"
    segment = (folder / names[0]).read_bytes()
    offset = SEGMENT_HEADER_BYTES
    while offset + RECORD_HEADER.size <= len(segment):
        _, length, index, _ = RECORD_HEADER.unpack_from(segment, offset)
        if index == 0:
            # The rest of the file is preallocated.
            return
        offset += RECORD_HEADER.size + length
        yield segment[offset - length : offset]


def extract_raft_log(folder):
    """Yields the entries. The stored layout is described in libs/consensus/src/log/record.rs."""
    for record in read_journal(folder):
        if record[0] == ENTRY_TAG:
            _, index, term, entry_type, context_length = ENTRY_HEADER.unpack_from(record)
            assert entry_type == 0, "the test cannot replay membership changes"
            data = record[ENTRY_HEADER.size + context_length :]
            yield struct.pack("<QQQ", index, term, len(data)) + data


def extract_events(folder):
    """Yields the JSON text of each record. See coordinator/replica/src/event_log.rs."""
    for record in read_journal(folder):
        (head,) = struct.unpack_from("<I", record)
        if head == SUBMISSION_MARKER:
            content = run_zstd(record[20:], "-d")
            (length,) = struct.unpack_from("<Q", content)
            yield content[8 : 8 + length]
        elif head == OBJECTS_MARKER:
            yield b"[" + b",".join(run_zstd(record[20:], "-d").splitlines()) + b"]"
        else:
            yield record[4 : 4 + head]


def save_recording(data_dir, folder):
    files = {
        "raft-log.zst": b"".join(extract_raft_log(data_dir / "log")),
        "events.ndjson.zst": b"\n".join(extract_events(data_dir / "events")) + b"\n",
    }
    folder.mkdir()
    for name, content in files.items():
        size = (folder / name).write_bytes(run_zstd(content, "-19"))
        print(f"wrote {folder / name} ({size} bytes)")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("format", type=int, help="the number of the release's format")
    parser.add_argument("program", type=Path, help="the program tenon of the release")
    args = parser.parse_args()
    folder = Path(__file__).parent / str(args.format)
    if folder.exists():
        parser.error(f"{folder} exists, and the recording of a release must not change")
    for tool in ["busybox", "git", "zstd"]:
        if not shutil.which(tool):
            parser.error(f"the program {tool} is not installed")

    # The search submits many large runs, which must not become part of the recording.
    with start_cluster(args.program) as cluster:
        boundaries = limits.find_budget_boundaries(cluster)
    with start_cluster(args.program) as cluster:
        limits.budget_limits(cluster, boundaries)
        for scenario in SCENARIOS:
            print(f"recording {scenario.__name__}", flush=True)
            scenario(cluster)
        cluster.stop()
        save_recording(cluster.data_dir, folder)


if __name__ == "__main__":
    main()

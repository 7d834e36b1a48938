"""Generates the protobuf types of the package. With --check, only checks that they are current."""

import sys
import tempfile
from importlib.resources import files
from pathlib import Path

from grpc_tools import protoc

HERE = Path(__file__).resolve().parent
PROTO = HERE.parents[2] / "proto" / "tenon" / "executor" / "v1"
NAMES = ("executors_pb2.py", "executors_pb2.pyi")


def generate(into: Path) -> None:
    """Writes the generated files to a directory."""
    arguments = [
        "protoc",
        f"-Itenon_executor={PROTO}",
        f"-I{files('grpc_tools').joinpath('_proto')}",
        f"--python_out={into}",
        f"--pyi_out={into}",
        "tenon_executor/executors.proto",
    ]
    if protoc.main(arguments) != 0:
        sys.exit(f"the types of {PROTO} cannot be generated")


def main() -> None:
    """Generates the files, or compares them with the existing ones."""
    if "--check" not in sys.argv:
        generate(HERE)
        return
    with tempfile.TemporaryDirectory() as place:
        generate(Path(place))
        for name in NAMES:
            new = Path(place, "tenon_executor", name).read_text()
            if new != (HERE / "tenon_executor" / name).read_text():
                sys.exit(f"{name} differs from the .proto file; run `cargo xtask python --fix`")


if __name__ == "__main__":
    main()

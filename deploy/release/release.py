#!/usr/bin/env python3
"""The steps of the pipeline .tekton/release.yaml. Each command runs in the root of the repository.

A release stays a draft until all of its files are uploaded and its image is pushed. Every command
can be repeated, and no command changes a release that is already published.
"""

import argparse
import base64
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path

import image
from github import TOKEN_HINT, GitHub, ReleaseError, compute_digest

# Maps the name of an architecture in Debian and in images to its name in `uname -m`.
MACHINE_NAMES = {"amd64": "x86_64", "arm64": "aarch64"}
PACKAGE = tomllib.loads(Path("Cargo.toml").read_text())["workspace"]["package"]
VERSION = PACKAGE["version"]
TAG = f"v{VERSION}"
# The owner and the name of the repository on GitHub, such as `tenon-ci/tenon`.
REPOSITORY = "/".join(PACKAGE["repository"].split("/")[-2:])


def connect():
    token = os.environ.get("GITHUB_TOKEN", "").strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ReleaseError("access", "the GitHub token is empty or malformed", TOKEN_HINT)
    return GitHub(os.environ["GITHUB_API"], REPOSITORY, token)


def find_draft(github):
    """Returns the draft of this version. Ends the step successfully if it is already published."""
    release = github.find_release(TAG)
    if release is None:
        raise ReleaseError("no-draft", f"the draft of {TAG} was deleted", "run the pipeline again")
    if not release["draft"]:
        print(f"{TAG} is already published; nothing was changed")
        sys.exit(0)
    return release


def read_commit(placeholder):
    """Returns a property of the current commit, given as a placeholder of `git log --format`."""
    return subprocess.check_output(["git", "log", "-1", f"--format={placeholder}"], text=True).strip()


def name_archive(architecture, extension):
    return f"tenon-{VERSION}-linux-{MACHINE_NAMES[architecture]}.{extension}"


def list_packages(architecture):
    """Returns the names of the assets that the build for an architecture uploads."""
    debian_package = f"tenon_{VERSION.replace('-', '.')}_{architecture}.deb"
    return [name_archive(architecture, "tar.gz"), name_archive(architecture, "oci.tar"), debian_package]


def parse_stable_version(tag):
    """Returns the numbers of a tag such as `v1.2.3`, or `None` for pre-releases and other tags."""
    match = re.fullmatch(r"v(\d+)\.(\d+)\.(\d+)", tag)
    return tuple(map(int, match.groups())) if match else None


def is_latest(releases):
    """Returns whether this version is stable, and no published version is higher."""
    own = parse_stable_version(TAG)
    published = (parse_stable_version(other["tag_name"]) for other in releases if not other["draft"])
    return own is not None and all(version <= own for version in published if version)


def create_draft(args):
    """Checks the tag, and creates the draft unless the release exists."""
    if args.tag != TAG:
        message = f'the tag is "{args.tag}", but the version in Cargo.toml is {VERSION}'
        raise ReleaseError("version", message, f"use the tag {TAG}, or change the version")
    release = connect().ensure_release(
        {
            "tag_name": TAG,
            "target_commitish": read_commit("%H"),
            "name": f"Tenon {VERSION}",
            "prerelease": parse_stable_version(TAG) is None,
            "generate_release_notes": True,
        }
    )
    print(f"the draft of {TAG} is ready" if release["draft"] else f"{TAG} is already published")
    args.state_file.write_text("draft" if release["draft"] else "published")


def create_image(args):
    """Creates the image for one architecture from the program in the archive."""
    archive = args.directory / name_archive(args.architecture, "tar.gz")
    if not archive.exists():
        message = f"the build did not create {archive.name}"
        raise ReleaseError("architecture", message, f"run it on an {args.architecture} machine")
    labels = {
        "org.opencontainers.image.source": PACKAGE["repository"],
        "org.opencontainers.image.version": VERSION,
        "org.opencontainers.image.revision": read_commit("%H"),
    }
    output = args.directory / name_archive(args.architecture, "oci.tar")
    with tempfile.TemporaryDirectory() as directory, tarfile.open(archive) as files:
        program = Path(directory, "tenon")
        member = archive.name.removesuffix(".tar.gz") + "/bin/tenon"
        program.write_bytes(files.extractfile(member).read())
        image.create_archive(program, args.architecture, labels, read_commit("%ct"), output)
    print(output)


def upload_packages(args):
    """Uploads all files of a directory to the draft."""
    github = connect()
    release = find_draft(github)
    for path in sorted(args.directory.iterdir()):
        github.upload(release, path)


def assemble(args):
    """Adds the install script and the checksums to the draft, and prepares the image for its push.

    Writes the OCI layout `image`, the list `image-names` and the credentials `auth.json` to the
    directory. Writes nothing if the release is already published.
    """
    github = connect()
    release = find_draft(github)
    assets = github.list_assets(release)
    paths = []
    for name in (name for architecture in args.architectures for name in list_packages(architecture)):
        if assets.get(name, {}).get("state") != "uploaded":
            raise ReleaseError("incomplete", f"the draft lacks {name}", "run the pipeline again")
        print(f"downloading {name}")
        paths.append(args.directory / name)
        paths[-1].write_bytes(github.download(assets[name]))
    script = Path("deploy/install.sh")
    checksums = args.directory / "SHA256SUMS"
    checksums.write_text("".join(format_checksum(path) for path in [*paths, script]))
    github.upload(release, script)
    github.upload(release, checksums)

    archives = [path for path in paths if path.name.endswith(".oci.tar")]
    image.merge_archives(archives, args.directory / "image")
    name = args.image or f"ghcr.io/{REPOSITORY.lower()}"
    write_credentials(name.split("/")[0], args.directory / "auth.json")
    tags = [VERSION, "latest"] if is_latest(github.list_releases()) else [VERSION]
    (args.directory / "image-names").write_text("".join(f"{name}:{tag}\n" for tag in tags))


def format_checksum(path):
    """Returns the line for a file in the format of `sha256sum`."""
    return f"{compute_digest(path.read_bytes()).removeprefix('sha256:')}  {path.name}\n"


def write_credentials(registry, path):
    """Writes the credentials for skopeo to a file, so that they are not on its command line."""
    login = ":".join(os.environ[name].strip() for name in ("REGISTRY_USERNAME", "REGISTRY_PASSWORD"))
    path.touch(mode=0o600)
    path.write_text(json.dumps({"auths": {registry: {"auth": base64.b64encode(login.encode()).decode()}}}))


def publish(_args):
    """Makes the draft public."""
    github = connect()
    release = github.publish(find_draft(github), is_latest(github.list_releases()))
    print(f"published {release['html_url']}")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def add_command(name, function):
        command = commands.add_parser(name, help=function.__doc__.splitlines()[0])
        command.set_defaults(function=function)
        return command

    command = add_command("draft", create_draft)
    command.add_argument("tag")
    command.add_argument("state_file", type=Path)
    command = add_command("image", create_image)
    command.add_argument("directory", type=Path)
    command.add_argument("architecture", choices=MACHINE_NAMES)
    add_command("upload", upload_packages).add_argument("directory", type=Path)
    command = add_command("assemble", assemble)
    command.add_argument("directory", type=Path)
    command.add_argument("image")
    command.add_argument("architectures", nargs="+", choices=MACHINE_NAMES)
    add_command("publish", publish)
    return parser.parse_args()


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    arguments = parse_arguments()
    try:
        arguments.function(arguments)
    except ReleaseError as error:
        sys.exit(str(error))

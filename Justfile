# Short names for common developer tasks. `cargo xtask` lists all tasks with their options.

# List the commands of this file
default:
    @just --list

# Run the tests that need no root; --system runs the others, and words or --changed select some
test *words:
    cargo xtask test {{words}}

# Run verify, then all tests; requires root
ci:
    cargo xtask ci

# Check formatting, repository rules, dependencies and lints; --changed checks only changed crates
verify *options:
    cargo xtask verify {{options}}

# Format the code, apply lint fixes, and update the generated files in docs/
fix:
    cargo xtask fix

# Add the images of the tests, such as busybox, to this machine's Docker
images:
    cargo xtask images

# Run the example projects with realistic images, such as node/containers/user/cluster
journeys *names:
    cargo xtask journeys {{names}}

# Measure the values in docs/operate/performance.md
bench suite="local" *options:
    cargo xtask bench {{suite}} {{options}}

# Run the conformance cases and the parity tests on current versions of Docker and Podman
engines *kinds:
    cargo xtask engines {{kinds}}

# Run a cluster, and break its processes, Docker, disks and object store
chaos *options:
    cargo xtask chaos {{options}}

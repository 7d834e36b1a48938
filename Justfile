# Short names for common developer tasks. `cargo xtask` lists all tasks with their options.

# List the commands of this file
default:
    @just --list

# Run all tests, or the tests whose names contain one of the words; --changed tests only changed crates
test *words:
    cargo xtask test {{words}}

# Run verify, then test
ci:
    cargo xtask ci

# Check formatting, repository rules, dependencies and lints; --changed checks only changed crates
verify *options:
    cargo xtask verify {{options}}

# Format the code, apply lint fixes, and update the generated files in docs/
fix:
    cargo xtask fix

# Build the container images that the tests use
images:
    cargo xtask images

# Run the example projects with realistic images, such as node/containers/user/cluster
journeys *names:
    cargo xtask journeys {{names}}

# Measure the values in docs/operate/performance.md
bench suite="local" *options:
    cargo xtask bench {{suite}} {{options}}

# Run a cluster, and kill and disconnect its processes
chaos *options:
    cargo xtask chaos {{options}}

# shellcheck shell=sh
# Each part is a program. The dependency `probe` reads variables without declaring them to Cargo.

create() {
  mkdir -p src/bin tests vendor/probe/src
  echo /target > .gitignore
  cat > Cargo.toml <<'END'
[package]
name = "app"
version = "1.0.0"
edition = "2021"
[dependencies]
END
  echo 'fn main() {}' | tee src/bin/part_a.rs > src/bin/part_b.rs
  cat > build.rs <<'END'
fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=SOURCES={}", std::fs::read_dir("src/bin").unwrap().count());
}
END
  cat > tests/state.rs <<'END'
#[test]
fn state() {
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_part_a"));
    let mut parts = vec!["a", "b", "c", "z"];
    parts.retain(|part| program.with_file_name(format!("part_{part}")).exists());
    assert_eq!(parts.len().to_string(), env!("SOURCES"), "outdated programs or build script");
    let state = format!("parts={} {}", parts.join(","), probe::STATE);
    assert!(state == "parts=a,b dependency=yes image=plain param=plain", "state: {state}");
}
END
  sed s/app/probe/ Cargo.toml > vendor/probe/Cargo.toml
  echo 'pub const STATE: &str = concat!("dependency=yes ", env!("FLAVORS"));' > vendor/probe/src/lib.rs
  cat > vendor/probe/build.rs <<'END'
fn main() {
    let read = |name| std::env::var(name).unwrap_or("plain".into());
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=FLAVORS=image={} param={}", read("IMAGE_FLAVOR"), read("PARAM_FLAVOR"));
}
END
  if [ "$TOOL" = vendor ]; then
    mkdir .cargo
    printf '[source]\ncrates-io.replace-with = "own"\nown.directory = "vendor"\n' > .cargo/config.toml
    echo '{"files": {}}' > vendor/probe/.cargo-checksum.json
    echo 'probe = "1"' >> Cargo.toml
  elif [ "$TOOL" = git ]; then
    # Cargo downloads this crate, so its compiled files stay in the cache. The URL only exists in steps.
    echo 'probe.git = "file:///workspace/source/probe.git"' >> Cargo.toml
    git init --quiet --bare --template= probe.git
    publish_probe
    return
  else
    printf 'cfg-if = "1"\nprobe.path = "vendor/probe"\n' >> Cargo.toml
  fi
  cargo generate-lockfile
  [ "$TOOL" != github ] || install -D -m 644 /dev/stdin .github/workflows/ci.yml <<'END'
on: push
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
    - uses: Swatinem/rust-cache@v2
    - run: cargo test
END
}

publish_probe() (
  export GIT_DIR=probe.git GIT_WORK_TREE=vendor/probe
  git add --all
  git -c user.name=Test -c user.email=test@example.test commit --quiet --message Release
)

edit_add() { cp src/bin/part_a.rs src/bin/part_c.rs; }
edit_delete() { rm src/bin/part_b.rs; }
edit_rename() { mv src/bin/part_b.rs src/bin/part_z.rs; }
edit_dependency() { sed -i s/=yes/=no/ vendor/probe/src/lib.rs; [ "$TOOL" != git ] || publish_probe; }

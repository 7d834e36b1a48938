# shellcheck shell=sh
# Creates a Rust program with at least 100 dependencies. They are small, to keep the benchmark short.

mkdir src
echo /target > .gitignore
printf '[package]\nname = "app"\nversion = "1.0.0"\nedition = "2021"\n\n[dependencies]\n' > Cargo.toml
for crate in adler2@2 anstream@1 anyhow@1 arrayvec@0.7 atomic-waker@1 base64@0.22 bitflags@2 bumpalo@3 \
  byteorder@1 bytes@1 cfg-if@1 clap_lex@1 constant_time_eq@0.4 cpufeatures@0.2 crc32fast@1 crossbeam-utils@0.8 \
  dtoa@1 dyn-clone@1 either@1 errno@0.3 fastrand@2 filetime@0.2 fixedbitset@0.5 fnv@1 foldhash@0.1 \
  form_urlencoded@1 fs2@0.4 futures-channel@0.3 futures-io@0.3 futures-sink@0.3 futures-task@0.3 fxhash@0.2 \
  getrandom@0.2 heck@0.5 hex@0.4 home@0.5 http@1 http-body@1 httparse@1 httpdate@1 humantime@2 \
  iana-time-zone@0.1 indexmap@2 lazy_static@1 log@0.4 matchit@0.8 mime@0.3 mio@1 num-conv@0.2 once_cell@1 \
  opaque-debug@0.3 openssl-probe@0.2 parking_lot@0.12 pin-project-lite@0.2 powerfmt@0.2 rand_core@0.6 roff@1 \
  ryu@1 semver@1 serde_json@1 shlex@1 signal-hook-registry@1 slab@0.4 strsim@0.11 subtle@2 sync_wrapper@1 \
  thread_local@1 tower-layer@0.3 tower-service@0.3 tracing-core@0.1 typed-arena@2 unicode-ident@1 \
  unicode-width@0.2 untrusted@0.9 utf8_iter@1 uuid@1 walkdir@2 want@0.3 zeroize@1; do
  echo "${crate%@*} = \"${crate#*@}\"" >> Cargo.toml
done
cat > src/lib.rs <<'END'
pub fn describe(url: &str) -> anyhow::Result<String> {
    let url: http::Uri = url.parse()?;
    let version = semver::Version::parse(url.path().trim_start_matches("/v"))?;
    let query = form_urlencoded::parse(url.query().unwrap_or_default().as_bytes());
    let options: indexmap::IndexMap<_, _> = query.collect();
    let age = humantime::parse_duration(options.get("age").map_or("0s", |age| age))?;
    Ok(serde_json::json!({"age": age.as_secs(), "major": version.major}).to_string())
}

#[test]
fn describes_a_release() {
    assert_eq!(describe("/v2.1.0?age=1m").unwrap(), r#"{"age":60,"major":2}"#);
}
END
cat > src/main.rs <<'END'
fn main() -> anyhow::Result<()> {
    for url in std::env::args().skip(1) {
        anstream::println!("{}", app::describe(&url)?);
    }
    Ok(())
}
END
cargo generate-lockfile
cargo tree --prefix none --no-dedupe | grep -v '^app ' | sort -u > dependencies.txt

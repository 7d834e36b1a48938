//! Links unoptimised builds of `tenon` at a fixed address.
//!
//! Such a build contains 600,000 addresses, which the loader would otherwise relocate at each of the
//! thousands of starts in the tests. Optimised builds keep address space layout randomisation.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let has = |name, text| std::env::var(name).is_ok_and(|value| value.contains(text));
    let is_unoptimised = has("PROFILE", "debug") && has("OPT_LEVEL", "0");
    let is_dynamic = has("TARGET", "linux-gnu") && !has("CARGO_CFG_TARGET_FEATURE", "crt-static");
    if is_unoptimised && is_dynamic {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

//! Passes this crate's optimization level to `IS_OPTIMIZED`, because no `cfg` reports it.

fn main() {
    let level = std::env::var("OPT_LEVEL").expect("Cargo sets it");
    println!("cargo::rustc-env=NODE_OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}

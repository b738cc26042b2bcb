//! Passes on whether cargo makes a development build or a release build. Only a build script learns that.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=CODEQ_BUILD_PROFILE={}", std::env::var("PROFILE").expect("cargo sets it"));
}

//! The load generator.

use crate::process::{Codeq, ready, run};

/// Goal: nobody takes the figures of a development build for those of the product.
#[test]
fn a_development_build_is_named() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (_server, addr) = Codeq::serve(&folder.path().display().to_string(), &[]);
    ready(&addr);
    let end = run(&["bench", "--url", &format!("http://{addr}"), "--duration", "100ms", "--connections", "1"], &[]);
    let is_development = env!("CARGO_BIN_EXE_codeq").ends_with("/debug/codeq");
    for program in ["server", "load generator"] {
        assert_eq!(end.output.contains(&format!("the {program} is a development build")), is_development, "{end:?}");
    }
}

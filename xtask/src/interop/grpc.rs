//! Reads the server's definitions with grpcio's reflection client, and compiles the `.proto` files for Go and Java.

use std::fs;

use anyhow::Result;

use crate::docker::printed;
use crate::interop::setup::Setup;
use crate::programs::{install, start};
use crate::repository::root;

/// The files in `crates/proto/proto` that a release contains. The others are gRPC's standard services.
pub(crate) const PROTO_FILES: [&str; 2] = ["producer.proto", "worker.proto"];

const JAVA_RUNTIME: &str = "/usr/share/java/protobuf.jar";

const GO_MODULE: &str = "module example\n\ngo 1.27\n\nrequire google.golang.org/protobuf v1.36.12\n";

/// Checks the tools.
///
/// # Errors
/// Fails if a tool cannot be installed, or fails.
pub(super) fn check(setup: &Setup) -> Result<()> {
    let server = start(&setup.codeq, &setup.folder.within("reflection"), &[])?;
    printed(setup.client("reflection.py").arg(server.addr().to_string()))?;
    server.process.kill()?;
    println!("grpc: grpcio's reflection client reads the services");

    install(&[
        ("protoc --version", "protobuf-compiler"),
        ("test -f /usr/include/google/protobuf/timestamp.proto", "libprotobuf-dev"),
        ("command -v protoc-gen-go", "protoc-gen-go"),
        ("go version", "golang-go"),
        ("javac -version", "default-jdk-headless"),
        (&format!("test -f {JAVA_RUNTIME}"), "libprotobuf-java"),
    ])?;
    for language in ["go", "java"] {
        fs::create_dir(setup.path(language))?;
    }
    let mut protoc = setup.command("protoc");
    protoc.args(["--go_out=go", "--go_opt=module=codeq", "--java_out=java", "--proto_path"]);
    printed(protoc.arg(root().join("crates/proto/proto")).args(PROTO_FILES))?;
    fs::write(setup.path("go/go.mod"), GO_MODULE)?;
    printed(setup.command("go").args(["-C", "go", "build", "-mod=mod", "./producerpb", "./workerpb"]))?;
    let mut javac = setup.command("javac");
    javac.args(["-classpath", JAVA_RUNTIME, "-d", "classes"]);
    for package in ["producerpb", "workerpb"] {
        for file in fs::read_dir(setup.path(&format!("java/codeq/{package}")))? {
            javac.arg(file?.path());
        }
    }
    printed(&mut javac)?;
    println!("grpc: the .proto files compile for Go and Java");
    Ok(())
}

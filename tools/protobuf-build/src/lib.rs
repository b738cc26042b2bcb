//! Generates the message types of the `raft` crate without `protoc`.
//!
//! The build script of `raft-proto` calls the package `protobuf-build`, which runs `protoc` 3.x and has none for Apple
//! silicon or musl. `[patch]` in the workspace's manifest replaces that package by this one, which has only the calls
//! of that script.

use std::path::PathBuf;

use protobuf_codegen_pure::{Codegen, Customize};

/// Collects `.proto` files and generates their code into `$OUT_DIR/protos`.
#[derive(Debug, Default)]
pub struct Builder(Codegen);

impl Builder {
    /// Returns a builder without files.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Adds the files of `folder`.
    ///
    /// # Panics
    /// The folder cannot be read.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Builder {
        let entries = std::fs::read_dir(folder).expect("raft-proto has a folder of .proto files");
        self.0.inputs(entries.map(|entry| entry.expect("the folder can be read").path()));
        self
    }

    /// Adds folders in which imports are searched.
    pub fn includes(&mut self, folders: &[String]) -> &mut Builder {
        self.0.includes(folders);
        self
    }

    /// Does nothing, because the parser contains the standard imports.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes a module for each file, and a `mod.rs` that declares them.
    ///
    /// # Panics
    /// A file is invalid, or the code cannot be written.
    pub fn generate(&mut self) {
        let folder = PathBuf::from(std::env::var_os("OUT_DIR").expect("a build script calls this")).join("protos");
        std::fs::create_dir_all(&folder).expect("the build folder can be written");
        let options = Customize { gen_mod_rs: Some(true), ..Customize::default() };
        self.0.out_dir(folder).customize(options).run().expect("the .proto files of raft-proto are valid");
    }
}

//! `cargo xtask site`: builds the manual as a static site, with the reference of each SDK, and checks its links.
//!
//! Zensical renders the pages. `xtask/site/` has its settings, the pinned versions of the tools, and the programs that
//! adapt the Markdown and check the links. Everything is written to the build folder.

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::ci::bash;
use crate::programs::{PYTHON, install, target};
use crate::sdks::{install_languages, with_maven};

#[derive(Args)]
pub(crate) struct SiteArgs {
    /// Omit the references of the SDKs. Needs only Python.
    #[arg(long)]
    no_sdks: bool,
}

/// A name and its shell commands. They run in the root folder, with these folders in variables: `TARGET` is the build
/// folder, `CACHE` keeps the tools, `STAGE` holds the input of the generator, and `API` the references in HTML.
type Step = (&'static str, &'static str);

const TOOLS: Step = (
    "tools",
    r#"rm -rf "$STAGE"; mkdir -p "$API"
    [ -x "$CACHE/python/bin/pip" ] || python3 -m venv "$CACHE/python"
    "$CACHE/python/bin/pip" install --quiet --no-compile --disable-pip-version-check -r xtask/site/requirements.txt
    python3 -B -m unittest discover --quiet xtask/site"#,
);

const REFERENCES: &[Step] = &[
    (
        "pdoc",
        r#"PYTHONPATH=sdks/python/src "$CACHE/python/bin/python" -B xtask/site/python_api.py --no-show-source \
            --output-directory "$API/python" codeq codeq.routes codeq.testing codeq.opentelemetry"#,
    ),
    (
        "TypeDoc",
        r#"mkdir "$STAGE/node"
        cp -r xtask/site/package*.json sdks/typescript/{src,tsconfig.json} "$STAGE/node"; cd "$STAGE/node"
        npm ci --no-audit --no-fund --ignore-scripts
        node_modules/.bin/typedoc --name codeq --readme none --disableSources --excludeInternal --excludeExternals \
            --logLevel Error --out "$API/typescript" src/{index,testing,opentelemetry}.ts"#,
    ),
    ("go doc", r#"for package in . codeqtest codeqotel; do go -C "sdks/go/$package" doc -all; done > "$STAGE/go.txt""#),
    (
        "Javadoc",
        with_maven!(
            r#"mkdir "$STAGE/java"; cp -r sdks/java/{src,pom.xml} "$STAGE/java"; cd "$STAGE/java"
            maven --quiet --activate-profiles release javadoc:javadoc
            mv target/reports/apidocs "$API/java""#
        ),
    ),
    (
        "rustdoc",
        r#"rm -rf "$TARGET/doc"
        cargo doc --quiet --locked --no-deps --package codeq-client --target-dir "$TARGET"
        cp -r "$TARGET/doc" "$API/rust""#,
    ),
];

const PAGES: Step = (
    "pages",
    r#"python3 -B xtask/site/pages.py "$STAGE"
    (cd "$STAGE"; "$CACHE/python/bin/zensical" build)
    rm -rf "$TARGET/site"; mv "$STAGE/site" "$TARGET/site"; cp -r "$API" "$TARGET/site"
    python3 -B xtask/site/links.py "$TARGET/site""#,
);

/// Builds the site.
///
/// # Errors
/// Fails if a tool cannot be installed or fails, if the index lacks a page, or if a link is broken.
pub(crate) fn run(args: &SiteArgs) -> Result<()> {
    let references = if args.no_sdks {
        install(&[PYTHON])?;
        &[]
    } else {
        install_languages()?;
        REFERENCES
    };
    let target = std::path::absolute(target())?;
    let (cache, stage) = (target.join("site-tools"), target.join("site-stage"));
    let folders = [("TARGET", &target), ("CACHE", &cache), ("STAGE", &stage), ("API", &stage.join("api"))];
    for (name, commands) in [&[TOOLS], references, &[PAGES]].concat() {
        println!("site: {name}");
        let status = bash(commands).envs(folders).status().context("cannot run bash")?;
        ensure!(status.success(), "the step \"{name}\" failed; see the error above");
    }
    println!("to read it, run: python3 -m http.server --bind 127.0.0.1 --directory {}", target.join("site").display());
    Ok(())
}

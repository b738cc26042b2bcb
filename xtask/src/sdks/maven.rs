//! How steps call Maven.

/// A step with the command `maven`. Its repository keeps the downloads of earlier runs, but not their failures.
macro_rules! with_maven {
    ($script:literal) => {
        concat!(
            r#"maven() {
                mvn --batch-mode --no-transfer-progress --update-snapshots "-Dmaven.repo.local=$CACHE/maven" "$@"
            }
            "#,
            $script
        )
    };
}

pub(crate) use with_maven;

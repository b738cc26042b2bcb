//! Tests each `sslmode` against a PostgreSQL that accepts only TLS. It must be the last step.

use std::process::Command;

use anyhow::Result;
use harness::{Folder, printed};

use crate::relay::site::{Site, stop};

/// Goal: each mode accepts and refuses the servers that it does in libpq, and rows become tasks over TLS.
pub(super) fn modes(site: &mut Site) -> Result<()> {
    let folder = Folder::new("relay-certificates")?;
    for authority in ["ours", "other"] {
        let arguments = ["tls", "init", "--nodes", "db=localhost", "--clients", "reader", "--out", authority];
        printed(Command::new(&site.codeq).args(arguments).current_dir(&folder.0))?;
    }
    for (from, to) in [("db.https.crt", "server.crt"), ("db.https.key", "server.key"), ("ca.crt", "ca.crt")] {
        site.postgres.write(&format!("data/{to}"), &std::fs::read_to_string(folder.within("ours").join(from))?)?;
    }
    site.postgres.write("data/postgresql.auto.conf", "ssl = on\nssl_ca_file = 'ca.crt'\n")?;
    let rules = "hostssl all shop 127.0.0.1/32 scram-sha-256\nhostssl all reader 127.0.0.1/32 cert\n";
    site.postgres.write("data/pg_hba.conf", rules)?;
    site.postgres.restart()?;

    let file = |name: &str| folder.within(name).display().to_string();
    let (ours, other) = (file("ours/ca.crt"), file("other/ca.crt"));
    let url = site.postgres.url();
    // With `hostaddr`, the name is only compared with the certificate.
    let misnamed = format!("{}?hostaddr=127.0.0.1&", url.replace("127.0.0.1", "other.invalid"));
    let reader = url.replace("shop:", "reader:");
    let own = format!("sslcert={}&sslkey={}", file("ours/reader.crt"), file("ours/reader.key"));
    for (url, refusal) in [
        (format!("{url}?sslmode=disable"), Some("no encryption")),
        (url.clone(), None),
        (format!("{misnamed}sslmode=require&channel_binding=require"), None),
        (format!("{url}?sslmode=require&sslrootcert={other}"), Some("UnknownIssuer")),
        (format!("{misnamed}sslmode=verify-ca&sslrootcert={ours}"), None),
        (format!("{url}?sslmode=verify-ca&sslrootcert={other}"), Some("UnknownIssuer")),
        (format!("{misnamed}sslmode=verify-full&sslrootcert={ours}"), Some("not valid for name")),
        (format!("{url}?sslrootcert=system"), Some("certificate")),
        (format!("{reader}?sslmode=require"), Some("client certificate")),
        (format!("{reader}?sslmode=require&{own}"), None),
    ] {
        match refusal {
            Some(text) => site.expect(&url, &[], 1, text)?,
            None => site.expect(&url, &["--status"], 0, "lagSeconds")?,
        }
    }
    let relay = site.relay_at(&format!("{url}?sslmode=verify-full&sslrootcert={ours}"), &[])?;
    site.insert(r#"VALUES ('{"command": "encrypted", "payload": 1}')"#)?;
    site.wait_for_tasks("encrypted", [1])?;
    stop(relay)
}

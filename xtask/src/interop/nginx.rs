//! Runs nginx with `deploy/nginx/codeq.conf` in front of a server. Only addresses and paths are replaced.

use std::fs;
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use harness::{Process, eventually, free_addrs};

use crate::docker::printed;
use crate::interop::setup::{Setup, WAIT_MAX};
use crate::programs::{NGINX, install, start};
use crate::repository::root;

/// One process, which keeps all its files in the working folder.
const MAIN: &str = "daemon off; master_process off; pid nginx.pid; error_log stderr info; events {}
http {
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    include codeq.conf;
}
";

/// Checks the configuration.
///
/// # Errors
/// Fails if nginx does not start, or a request through it fails.
pub(super) fn check(setup: &Setup) -> Result<()> {
    install(&[NGINX])?;
    let server = start(&setup.codeq, &setup.folder.within("proxied"), &["--http-trusted-proxies", "127.0.0.1"])?;
    let address = free_addrs(1)?[0];
    let mut configuration = fs::read_to_string(root().join("deploy/nginx/codeq.conf"))?;
    for (example, own) in [
        ("127.0.0.1:8080", server.addr().to_string()),
        ("listen 443", format!("listen {address}")),
        ("/etc/nginx/codeq.pem", setup.path("own.pem")),
        ("/etc/nginx/codeq.key", setup.path("own.key")),
    ] {
        ensure!(configuration.contains(example), "codeq.conf does not contain {example}");
        configuration = configuration.replace(example, &own);
    }
    fs::write(setup.path("codeq.conf"), configuration)?;
    fs::write(setup.path("nginx.conf"), MAIN)?;
    let mut command = setup.command("/usr/sbin/nginx");
    command.args(["-e", "stderr", "-p", &setup.path(""), "-c", "nginx.conf"]);
    let nginx = Process::start(command, None)?;
    eventually(WAIT_MAX, || Ok(TcpStream::connect(address)?)).with_context(|| nginx.printed())?;
    let passed = printed(setup.client("proxied.py").args([&address.to_string(), "ca.pem"]));
    print!("{}", passed.with_context(|| format!("nginx has printed:\n{}", nginx.printed()))?);
    nginx.kill()?;
    server.process.kill()
}

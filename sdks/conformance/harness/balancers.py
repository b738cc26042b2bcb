"""HAProxy and nginx, as Debian installs them.

Everything that affects a request has its default. The configurations add only addresses, paths, a log, and a switch for the route.
"""

import shutil
import socket
import subprocess
from abc import ABC, abstractmethod
from pathlib import Path

from .expectations import expect, until
from .servers import LOOPBACK, free_ports, tail


class Balancer(ABC):
    """A reverse proxy in front of one address. It logs the status and the path of each request."""

    program: str

    def __init__(self, folder: Path, target: str) -> None:
        """Starts the process, with its files in `folder`, in front of the URL `target`."""
        path = shutil.which(self.program) or shutil.which(self.program, path="/usr/sbin")
        expect(path, f"cannot find the program {self.program}; install the package of that name")
        self._folder = folder
        self._port = free_ports(1)[0]
        self.url = f"http://{LOOPBACK}:{self._port}"
        self.log = folder / f"{self.program}.log"
        command = [str(path), *self._configure(target.removeprefix("http://"))]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    @abstractmethod
    def _configure(self, target: str) -> list[str]:
        """Writes the configuration, and returns the arguments of the program."""

    @abstractmethod
    def set_route(self, *, exists: bool) -> None:
        """Removes or restores the route. Without it, the proxy answers new requests with its own 404."""

    def wait_ready(self) -> None:
        """Waits until the proxy accepts connections."""

        def is_listening() -> bool:
            expect(self._process.poll() is None, f"{self.program} ended: {tail(self.log)}")
            with socket.socket() as connection:
                return connection.connect_ex((LOOPBACK, self._port)) == 0

        until(is_listening, f"{self.program} listens")

    def paths(self, status: int) -> set[str]:
        """Returns the paths of the requests that got `status`."""
        return {line.split()[-1] for line in self.log.read_text().splitlines() if line.startswith(f"{status} ")}

    def kill(self) -> None:
        """Ends the process with SIGKILL."""
        self._process.kill()
        self._process.wait()


class HAProxy(Balancer):
    """HAProxy with the time limits of Debian's configuration. It keeps a request open after its client has left."""

    program = "haproxy"

    def _configure(self, target: str) -> list[str]:
        # Without `maxconn`, HAProxy allocates a table for as many descriptors as the system allows.
        (self._folder / "haproxy.cfg").write_text(f"""
            global
                maxconn 400
                stats socket unix@admin level admin
            listen codeq
                bind {LOOPBACK}:{self._port}
                mode http
                timeout connect 5s
                timeout client 50s
                timeout server 50s
                log stdout format raw local0
                option dontlognull
                log-format "%ST %HPO"
                http-request deny deny_status 404 if {{ nbsrv(codeq) eq 0 }}
                server node {target}\n""")
        return ["-db", "-f", "haproxy.cfg"]

    def set_route(self, *, exists: bool) -> None:
        """Enables or disables the only server."""
        with socket.socket(socket.AF_UNIX) as admin:
            admin.connect(str(self._folder / "admin"))
            admin.sendall(f"{'enable' if exists else 'disable'} server codeq/node\n".encode())
            answer = admin.recv(1024).strip()
        expect(not answer, f"HAProxy refused the command: {answer!r}")


class Nginx(Balancer):
    """nginx in one process, with a plain `proxy_pass`."""

    program = "nginx"

    def _configure(self, target: str) -> list[str]:
        (self._folder / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid nginx.pid; events {{}}
            http {{
                log_format short "$status $uri"; access_log {self.log.name} short;
                client_body_temp_path body; proxy_temp_path proxy;
                fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
                server {{
                    listen {LOOPBACK}:{self._port};
                    if (-f "{self._folder}/no-route") {{ return 404; }}
                    location / {{ proxy_pass http://{target}; }}
                }}
            }}""")
        return ["-e", "stderr", "-p", str(self._folder), "-c", "nginx.conf"]

    def set_route(self, *, exists: bool) -> None:
        """Deletes or creates the file that nginx looks for at each request."""
        mark = self._folder / "no-route"
        if exists:
            mark.unlink()
        else:
            mark.touch()

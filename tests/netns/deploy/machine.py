"""An Ansible connection plugin for test machines. `$MACHINES/ADDRESS` contains the PID of a machine's init."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

from ansible.errors import AnsibleConnectionFailure
from ansible.plugins.connection import ConnectionBase

DOCUMENTATION = """
name: machine
short_description: Runs tasks with nsenter
extends_documentation_fragment: [connection_pipelining]
options:
  host:
    description: The machine's address or name.
    vars: [{name: inventory_hostname}, {name: ansible_host}]
"""


class Connection(ConnectionBase):
    transport = "machine"
    has_pipelining = True

    def _pid(self) -> str:
        try:
            return Path(os.environ["MACHINES"], socket.gethostbyname(self.get_option("host"))).read_text()
        except OSError as error:
            raise AnsibleConnectionFailure("the machine is down") from error

    def _connect(self) -> "Connection":
        return self

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        command = ["nsenter", "-m", "-u", "-i", "-n", "-p", "-r", "-w", "-t", self._pid(), "sh", "-c", cmd]
        environment = {"HOME": "/root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        result = subprocess.run(command, input=in_data or b"", capture_output=True, env=environment, check=False)
        return result.returncode, result.stdout, result.stderr

    def put_file(self, in_path: str, out_path: str) -> None:
        shutil.copyfile(in_path, f"/proc/{self._pid()}/root{out_path}")

    def fetch_file(self, in_path: str, out_path: str) -> None:
        shutil.copyfile(f"/proc/{self._pid()}/root{in_path}", out_path)

    def close(self) -> None:
        """There is nothing to close."""
